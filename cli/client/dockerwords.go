package client

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/alecthomas/kong"

	"shoal/cli/client/composecmd"
	"shoal/internal/warning"
)

// Tags of the grammar of `peer compose`; package composecmd explains them.
const (
	tagShadow  = "shadow"
	tagIgnored = "ignored"
	tagRefused = "refused"
	// tagLast is on an argument after which nothing is a flag.
	tagLast = "last"
)

const composeVerb = "compose"

// dockerWords rewrites a command line of `peer compose` so that kong reads it as Docker does: short flags become long ones, and the words after
// the service of exec and run become arguments. Other command lines stay as they are.
func dockerWords(program *kong.Node, args []string) ([]string, error) {
	node, words := program, []string{}
	for i := 0; i < len(args); i++ {
		word := args[i]
		if word == "--" {
			return append(words, args[i:]...), nil
		}
		if strings.HasPrefix(word, "-") && word != "-" {
			long, lacksValue := longFlags(node, word)
			words = append(words, long...)
			if lacksValue && i+1 < len(args) {
				i++
				words = append(words, args[i])
			}
			continue
		}
		words = append(words, word)
		switch below := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return n.Name == word }); {
		case node == program && word != composeVerb:
			return args, nil
		case below >= 0:
			node = node.Children[below]
		case node.Name == composeVerb && composecmd.Replacements[word] != "":
			return nil, fmt.Errorf("`compose %s` has no meaning here: %s", word, composecmd.Replacements[word])
		case len(node.Positional) > 0 && node.Positional[0].Tag.Has(tagLast):
			rest := args[i+1:]
			if len(rest) > 0 && rest[0] == "--" { // as kubectl needs
				rest = rest[1:]
			}
			return slices.Concat(words, []string{"--"}, rest), nil
		}
	}
	if node == program {
		return args, nil
	}
	return words, nil
}

// longFlags spells out a word such as -it or -n5. lacksValue is true if the next word is the value of the last flag.
func longFlags(node *kong.Node, word string) (long []string, lacksValue bool) {
	if strings.HasPrefix(word, "--") {
		flag := flagNamed(node, word)
		return []string{word}, flag != nil && !flag.IsBool() && !strings.Contains(word, "=")
	}
	for i := 1; i < len(word); i++ {
		letter, rest := word[i:i+1], word[i+1:]
		flag := flagNamed(node, "-"+letter)
		if own := slices.IndexFunc(node.Flags, func(f *kong.Flag) bool { return f.Tag.Get(tagShadow) == letter }); own >= 0 {
			flag = node.Flags[own]
		}
		switch {
		case flag == nil: // kong reports it
			return append(long, "-"+letter), false
		case rest != "" && (!flag.IsBool() || rest[0] == '='):
			return append(long, "--"+flag.Name+"="+strings.TrimPrefix(rest, "=")), false
		}
		long = append(long, "--"+flag.Name)
		lacksValue = !flag.IsBool()
	}
	return long, lacksValue
}

// nameMeaningless warns of each of Docker's flags that has no effect, and refuses those without which the result would be wrong.
func nameMeaningless(command *kong.Context, warnings io.Writer) (err error) {
	for _, step := range command.Path {
		if step.Flag == nil || step.Flag.IsBool() && !step.Flag.Target.Bool() {
			continue
		}
		text := func(tag string) string {
			return fmt.Sprintf("--%s has no meaning here: %s", step.Flag.Name, strings.ReplaceAll(step.Flag.Tag.Get(tag), "'", "`"))
		}
		if step.Flag.Tag.Has(tagIgnored) {
			warning.Ignored.Printf(warnings, "%s", text(tagIgnored))
		}
		if step.Flag.Tag.Has(tagRefused) {
			err = errors.Join(err, errors.New(text(tagRefused)+"; nothing was changed"))
		}
	}
	return err
}

// Report prints the error of a command line, and returns the process's exit code: 1, or that of a command in a container.
func Report(out io.Writer, err error) (code int) {
	exit, exited := errors.AsType[*composecmd.ExitError](err)
	if !exited || exit.Cause != nil {
		fmt.Fprintln(out, "peer: "+err.Error())
	}
	if exited {
		return exit.Code
	}
	return 1
}
