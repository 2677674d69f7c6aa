package e2e

import (
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"shoal/internal/testkit/doctest"
	upgrades "shoal/peer/maintenance/upgrade"
)

// TestReleasedCommandLines checks that today's peer takes what the last release teaches. Its help teaches commands, flags, variables of the
// environment and arguments, and the examples of its manual teach commands and flags. A name that is listed only as an alias may go.
func TestReleasedCommandLines(t *testing.T) {
	t.Parallel()
	today, released := map[string]command{}, map[string]command{}
	learn(t, tools.peer, today)
	learn(t, peerOf(t, lastRelease), released)
	t.Run("help", func(t *testing.T) { checkHelp(t, released, today) })
	t.Run("manual", func(t *testing.T) { checkManual(t, today) })
}

// TestReleasedFormats checks that the last release accepts today's binary as its upgrade: it compares formats by name.
func TestReleasedFormats(t *testing.T) {
	t.Parallel()
	formats := func(t *testing.T, peer string) upgrades.Formats {
		out, err := exec.CommandContext(t.Context(), peer, "version", "-o", "json").Output()
		must(t, err)
		var version struct{ Formats upgrades.Formats }
		must(t, json.Unmarshal(out, &version))
		if len(version.Formats) == 0 {
			t.Fatalf("%s lists no formats: %s", peer, out)
		}
		return version.Formats
	}
	today, released := formats(t, tools.peer), formats(t, peerOf(t, lastRelease))
	for name := range released {
		if _, known := today[name]; !known {
			t.Errorf("the format %q is gone", name)
		}
	}
	if err := today.Follows(released); err != nil {
		t.Errorf("today's binary cannot follow: %v", err)
	}
}

func checkHelp(t *testing.T, released, today map[string]command) {
	if len(released) < 50 || !released["join"].takes["--token="] || !released["token create"].takes["-q"] || !released["status"].takes["$SHOAL_DATA_DIR"] {
		t.Fatalf("the released help was not understood: %v", released)
	}
	for _, name := range slices.Sorted(maps.Keys(released)) {
		before := released[name]
		now, exists := today[name]
		if !exists {
			t.Errorf("peer %s is gone", name)
			continue
		}
		for _, taken := range slices.Sorted(maps.Keys(before.takes)) {
			if !now.takes[taken] && !takesHiddenFlag(t, name, taken) {
				t.Errorf("peer %s does not take %s any more", name, taken)
			}
		}
		if now.least > before.least || now.most < before.most {
			t.Errorf("peer %s took %d to %d arguments and takes %d to %d", name, before.least, before.most, now.least, now.most)
		}
	}
}

// checkManual looks up the command and the long flags of each example in the manual of the last release.
func checkManual(t *testing.T, today map[string]command) {
	manual := t.TempDir()
	must(t, run("..", "bash", "-o", "pipefail", "-c", `git archive "$0" README.md docs | tar -x -C "$1"`, lastRelease, manual))
	checked := 0
	for _, page := range doctest.Pages(t, os.DirFS(manual)) {
		for _, line := range page.Code {
			words := doctest.Words(line.Text)
			if len(words) < 2 || words[0] != "peer" || strings.HasPrefix(words[1], "-") {
				continue
			}
			checked++
			name, rest := commandIn(words[1:], today)
			if name == "" || today[name].isGroup && len(rest) > 0 && !strings.HasPrefix(rest[0], "-") {
				t.Errorf("%s: the command of `%s` is gone", line.At, strings.TrimSpace(line.Text))
				continue
			}
			for _, flag := range today[name].unlisted(rest) {
				if !takesHiddenFlag(t, name, flag) && !takesHiddenFlag(t, name, flag+"=") {
					t.Errorf("%s: peer %s does not take %s any more", line.At, name, flag)
				}
			}
		}
	}
	if checked < 200 {
		t.Errorf("only %d examples were found", checked)
	}
}

// commandIn splits the words of a command line after the longest command that they begin with.
func commandIn(words []string, commands map[string]command) (name string, rest []string) {
	for n := len(words); n > 0; n-- {
		name = strings.Join(words[:n], " ")
		if _, exists := commands[name]; exists {
			return name, words[n:]
		}
	}
	return "", words
}

// unlisted returns the long flags among the words that the command's help does not list.
func (c command) unlisted(words []string) (flags []string) {
	for _, word := range words {
		if word == "--" || c.takes == nil {
			break
		}
		if flag, _, _ := strings.Cut(word, "="); strings.HasPrefix(flag, "--") && !c.takes[flag] && !c.takes[flag+"="] {
			flags = append(flags, flag)
		}
	}
	return flags
}

// takesHiddenFlag reports whether today's peer parses a flag that its help no longer lists. An unknown flag is an error, even with --help.
func takesHiddenFlag(t *testing.T, command, flag string) bool {
	if strings.HasSuffix(flag, "=") {
		flag += "0"
	}
	return strings.HasPrefix(flag, "--") &&
		exec.CommandContext(t.Context(), tools.peer, append(strings.Fields(command), flag, "--help")...).Run() == nil
}

// command is what the help of one says.
type command struct {
	takes       map[string]bool // flags, with an equals sign if they have a value, and variables of the environment; nil for kubectl's verbs
	least, most int             // arguments
	isGroup     bool            // it has commands below it
}

var (
	helpFlag     = regexp.MustCompile(`^ {2,6}(?:(-\w), +)?--(\[no-\])?([\w-]+)(=?)`) // a wrapped description is indented further
	helpVariable = regexp.MustCompile(`\$SHOAL_\w+`)
	helpCommand  = regexp.MustCompile(`^  ([a-z][a-z-]*(?: [a-z][a-z-]*)*)(?:  |$)`)
	helpArgument = regexp.MustCompile(`(\[?)<[\w-]+>( \.\.\.)?`)
)

// learn reads the help of a command, and of those below it. The path is empty for the program itself.
func learn(t *testing.T, peer string, into map[string]command, path ...string) {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), peer, append(path, "--help")...).Output()
	if err != nil {
		t.Fatalf("%s %v --help: %v", peer, path, err)
	}
	c := command{takes: map[string]bool{}}
	usage, rest, _ := strings.Cut(string(out), "\n\n")
	usage = strings.Replace(usage, "<command>", "", 1)
	for _, argument := range helpArgument.FindAllStringSubmatch(usage, -1) {
		if argument[1] == "" {
			c.least++
		}
		c.most++
		if argument[2] != "" {
			c.most = 1000
		}
	}
	for _, variable := range helpVariable.FindAllString(rest, -1) {
		c.takes[variable] = true
	}
	section := ""
	for line := range strings.Lines(rest) {
		line = strings.TrimRight(line, "\n")
		if line != "" && line[0] != ' ' {
			section, _, _ = strings.Cut(line, " ")
			continue
		}
		if flag := helpFlag.FindStringSubmatch(line); section == "Flags:" && flag != nil {
			c.takes["--"+flag[3]+flag[4]] = true
			if flag[1] != "" {
				c.takes[flag[1]] = true
			}
			if flag[2] != "" {
				c.takes["--no-"+flag[3]] = true
			}
		}
		below := helpCommand.FindStringSubmatch(line)
		switch {
		case below == nil:
		case section == "Kubernetes": // kubectl's verbs are what they are
			into[below[1]] = command{}
		case section == "Commands:" || len(path) == 0 && section != "Flags:": // the top-level commands are in groups
			c.isGroup = true
			learn(t, peer, into, strings.Fields(below[1])...)
		}
	}
	into[strings.Join(path, " ")] = c
}
