package client

import (
	"cmp"
	"context"
	"embed"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
	kubectl "k8s.io/kubectl/pkg/cmd"

	"shoal/cli/client/stdio"
	"shoal/internal/manual"
	"shoal/internal/spelling"
)

const (
	// allTopics is the argument that lists the manual's pages.
	allTopics = manual.ContentsTopic
	// widestText keeps the manual's lines readable on a wide terminal.
	widestText = 100
	// mostMatches is how many sections a search prints.
	mostMatches = 12
)

// helpCommand is `peer help`.
type helpCommand struct {
	Words []string `arg:"" optional:"" name:"word" help:"A command, a topic with an optional section, or words to search for."`
}

// Run prints a command's help, a part of the manual, or the sections that contain the words. A name that is both a command and a topic gets both.
func (h *helpCommand) Run(ctx context.Context, program *Program, parsed *kong.Context, std stdio.Streams) error {
	words := strings.Fields(strings.Join(h.Words, " "))
	commandHelp := func() error { return program.Run(ctx, slices.Concat(words, []string{"--help"}), std) }
	switch {
	case len(words) == 0:
		return commandHelp()
	case slices.Equal(words, []string{allTopics}):
		return printTopics(std.Out, program.pages())
	}
	ref := manual.ParseRef(words[0])
	if len(words) > 1 {
		ref.Section = manual.Anchor(strings.Join(words[1:], " "), nil)
	}
	excerpt, err := manual.Open(program.pages(), ref)
	if err != nil && !errors.Is(err, manual.ErrNotFound) {
		return err
	}
	command := subcommand(parsed.Model.Node, words[0])
	switch {
	case excerpt == nil && !isCommandPath(program.pages(), command, words):
		found, err := search(std.Out, program.pages(), words)
		switch {
		case err != nil:
			return err
		case !found && command == nil:
			return notInManual(program.pages(), ref, words)
		case !found:
			return commandHelp()
		case command != nil:
			fmt.Fprintf(std.Out, "For the command, run `peer %s --help`.\n", command.Name)
		}
		return nil
	case excerpt == nil:
		return commandHelp()
	case command != nil && (len(words) == 1 || subcommand(command, words[1]) != nil):
		if err := commandHelp(); err != nil {
			return err
		}
		fmt.Fprintln(std.Out)
	}
	return printExcerpt(std.Out, excerpt)
}

// isCommandPath reports whether the words name a command or a subcommand. A question may also begin with a command: "restore database".
func isCommandPath(pages fs.FS, command *kong.Node, words []string) bool {
	switch {
	case command == nil:
		return false
	case len(words) == 1 || subcommand(command, words[1]) != nil:
		return true
	case slices.ContainsFunc(KubectlVerbs, func(verb KubectlVerb) bool { return verb.Name == command.Name }):
		_, rest, err := kubectl.NewKubectlCommand(kubectl.KubectlOptions{}).Find(words[:2])
		return command.Name == anyKubectl || err == nil && len(rest) == 0
	}
	// The client's grammar lacks the subcommands that run on a node, but the reference has them.
	_, err := manual.Open(pages, manual.Ref{Topic: "cli", Section: manual.Anchor("peer "+words[0]+" "+words[1], nil)})
	return err == nil
}

// pages returns the manual, which is empty if the binary has none.
func (p *Program) pages() fs.FS {
	if p.Manual == nil {
		return embed.FS{}
	}
	return p.Manual
}

func printExcerpt(out io.Writer, excerpt *manual.Excerpt) error {
	_, err := io.WriteString(out, excerpt.Text(min(cmp.Or(stdio.Width(out), widestText), widestText)))
	return err
}

// printTopics lists the pages, with a table for each layer of the manual.
func printTopics(out io.Writer, pages fs.FS) error {
	layers, err := manual.Layers(pages)
	if err != nil {
		return err
	}
	for _, layer := range layers {
		table := stdio.NewTable(out, strings.ToUpper(layer.Title), "TITLE")
		for _, topic := range layer.Topics {
			page, err := manual.Open(pages, manual.Ref{Topic: topic})
			if err != nil {
				return err
			}
			table.Row(topic, page.Title)
		}
		if err := table.Print(out); err != nil {
			return err
		}
		fmt.Fprintln(out)
	}
	_, err = fmt.Fprintln(out, "Read a page with `peer help TOPIC`, or search all pages with `peer help WORD`.")
	return err
}

// search prints the sections that match the words best, and reports whether there are any.
func search(out io.Writer, pages fs.FS, words []string) (bool, error) {
	index, err := manual.NewIndex(pages)
	if err != nil {
		return false, err
	}
	query := strings.Join(words, " ")
	found := index.Search(query)
	if len(found) == 0 {
		return false, nil
	}
	fmt.Fprintf(out, "Sections of the manual about %q, the best match first:\n", query)
	for _, heading := range found[:min(len(found), mostMatches)] {
		fmt.Fprintln(out, "  "+heading.Ref.Command())
	}
	if len(found) > mostMatches {
		fmt.Fprintf(out, "There are %d more: add a word to refine the search.\n", len(found)-mostMatches)
	}
	return true, nil
}

// notInManual returns an error that names what may have been meant.
func notInManual(pages fs.FS, ref manual.Ref, words []string) error {
	if page, err := manual.Open(pages, manual.Ref{Topic: ref.Topic}); err == nil {
		var sections []string
		for _, heading := range page.Headings() {
			sections = append(sections, heading.Ref.Command())
		}
		return fmt.Errorf("the topic %s has no section %q; it has:\n  %s", ref.Topic, ref.Section, strings.Join(sections, "\n  "))
	}
	topics, err := manual.Topics(pages)
	if err != nil {
		return err
	}
	if meant := spelling.Nearest(ref.Topic, topics); meant != "" {
		return fmt.Errorf("there is no command or topic %q (did you mean %q?)", words[0], meant)
	}
	return fmt.Errorf("no command, topic or text of the manual matches %q: `peer help topics` lists the pages", strings.Join(words, " "))
}
