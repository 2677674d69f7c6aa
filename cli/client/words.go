package client

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"shoal/internal/moment"
)

// Kong takes every word that begins with a dash for a flag. Users do not, who give a certificate in PEM as a value, or a remark that begins
// with one. The words are therefore gone through before it: what follows a flag that wants a value is that value, and so is what follows the
// name of a setting, unless it is a flag of the command.

// dashes marks, in the grammar, an argument that is users' text.
const dashes = "dashes"

// PlainWords returns the words of a command of ours as kong understands them. Its error names a flag whose value is missing.
func PlainWords(program *kong.Node, args []string) ([]string, error) {
	args, err := dockerWords(program, args)
	if err != nil {
		return nil, err
	}
	node, given := program, 0 // the command, and how many of its arguments
	var plain, texts []string
	for i := 0; i < len(args) && !node.Passthrough; i++ {
		word := args[i]
		if word == "--" {
			return slices.Concat(plain, []string{word}, texts, args[i+1:]), nil
		}
		if !strings.HasPrefix(word, "-") || word == "-" {
			if below := slices.IndexFunc(node.Children, func(n *kong.Node) bool { return n.Name == word }); given == 0 && below >= 0 {
				node = node.Children[below]
			} else {
				given++
			}
			plain = append(plain, word)
			continue
		}
		flag := flagNamed(node, word)
		switch {
		case flag == nil && given < len(node.Positional) && node.Positional[given].Tag.Has(dashes):
			texts = append(texts, word)
			given++
		case flag == nil || flag.IsBool() || !IsLongName(flag, word) &&
			word != "-"+string(flag.Short): // nothing follows it, or kong says what is wrong
			plain = append(plain, word)
		case i+1 == len(args) || flagNamed(node, args[i+1]) != nil:
			return nil, fmt.Errorf("%s needs a value: %s %s (see `%s --help`)", word, word, placeholder(flag), node.FullPath())
		default:
			i++
			plain = append(plain, "--"+flag.Name+"="+args[i])
		}
	}
	if node.Passthrough {
		return args, nil
	}
	if len(texts) > 0 {
		plain = slices.Concat(plain, []string{"--"}, texts)
	}
	return plain, nil
}

// placeholder lists the values of a flag that has only a few. kong would show the default, which is the one value that nobody needs to type.
func placeholder(flag *kong.Flag) string {
	if flag.Enum == "" {
		return flag.FormatPlaceHolder()
	}
	return strings.Join(slices.DeleteFunc(flag.EnumSlice(), func(value string) bool { return value == "" || value == flag.Default }), "|")
}

// flagNamed is the flag of a command that a word names, with or without a value; nil if it names none.
func flagNamed(node *kong.Node, word string) *kong.Flag {
	name, _, _ := strings.Cut(word, "=")
	groups := node.AllFlags(false)
	if node.DefaultCmd != nil {
		groups = append(groups, node.DefaultCmd.Flags)
	}
	for _, group := range groups {
		for _, flag := range group {
			long := IsLongName(flag, name) || flag.Tag.Negatable != "" && name == "--no-"+flag.Name
			if long || flag.Short != 0 && len(word) > 1 && strings.HasPrefix(word, "-"+string(flag.Short)) && !strings.HasPrefix(word, "--") {
				return flag
			}
		}
	}
	return nil
}

// values are the options that let the command line say, in our words, what a number and a duration look like.
func values() []kong.Option {
	options := []kong.Option{kong.TypeMapper(reflect.TypeFor[time.Duration](), kong.MapperFunc(durationValue))}
	for _, kind := range []reflect.Kind{reflect.Int, reflect.Int64, reflect.Uint64} {
		options = append(options, kong.KindMapper(kind, kong.MapperFunc(numberValue)))
	}
	return options
}

func durationValue(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("duration")
	if err != nil {
		return err
	}
	d, err := time.ParseDuration(withoutDays(token.String()))
	if err != nil {
		return fmt.Errorf("%q is no duration, such as 90s, 8h or 7d", token)
	}
	target.SetInt(int64(d))
	return nil
}

// withoutDays rewrites a duration such as 2d12h for time.ParseDuration. Any other text is returned unchanged.
func withoutDays(text string) string {
	if d, err := moment.Duration(text); err == nil {
		return d.String()
	}
	return text
}

// daysValue is a duration flag of kubectl that also accepts days.
type daysValue struct{ pflag.Value }

// Set implements pflag.Value.
func (v daysValue) Set(text string) error { return v.Value.Set(withoutDays(text)) }

// acceptDays lets every duration flag of a kubectl command and its subcommands accept days, as in `peer logs --since 2d`.
func acceptDays(command *cobra.Command) {
	command.Flags().VisitAll(func(flag *pflag.Flag) {
		if flag.Value.Type() == "duration" {
			flag.Value = daysValue{flag.Value}
		}
	})
	for _, below := range command.Commands() {
		acceptDays(below)
	}
}

func numberValue(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("number")
	if err != nil {
		return err
	}
	if target.CanUint() {
		n, err := strconv.ParseUint(token.String(), 10, target.Type().Bits())
		target.SetUint(n)
		return asNumber(token, err)
	}
	n, err := strconv.ParseInt(token.String(), 10, target.Type().Bits())
	target.SetInt(n)
	return asNumber(token, err)
}

func asNumber(token kong.Token, err error) error {
	switch {
	case errors.Is(err, strconv.ErrRange):
		return fmt.Errorf("%q is too large", token)
	case err != nil:
		return fmt.Errorf("%q is no number", token)
	}
	return nil
}
