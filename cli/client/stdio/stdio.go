// Package stdio has the streams of a command, and prints tables, paragraphs and questions on them.
package stdio

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/term"
)

// Streams are the standard streams of a command. Tests pass buffers.
type Streams struct {
	In       io.Reader
	Out, Err io.Writer
}

// IsTerminal reports whether a stream is a terminal.
func IsTerminal(stream any) bool {
	file, ok := stream.(*os.File)
	return ok && term.IsTerminal(int(file.Fd()))
}

// Confirm asks a question on Out, and returns an error unless the answer is yes. It reads no more than one line of In.
func (s Streams) Confirm(question string) error {
	fmt.Fprint(s.Out, question+" [y/N] ")
	var answer []byte
	for next := []byte{0}; ; answer = append(answer, next[0]) {
		_, err := io.ReadFull(s.In, next)
		if err != nil && len(answer) == 0 {
			return errors.New("no confirmation was given: use --yes to skip the question; nothing was changed")
		}
		if err != nil || next[0] == '\n' {
			break
		}
	}
	if word := strings.ToLower(strings.TrimSpace(string(answer))); word != "y" && word != "yes" {
		return errors.New("nothing was changed")
	}
	return nil
}

// ConfirmContext is Confirm that Ctrl-C ends. A read from the terminal cannot be cancelled; it ends with the process.
func (s Streams) ConfirmContext(ctx context.Context, question string) error {
	answer := make(chan error, 1)
	go func() { answer <- s.Confirm(question) }()
	select {
	case err := <-answer:
		return err
	case <-ctx.Done():
		return errors.New("interrupted; nothing was changed")
	}
}

// Dash is a table cell for a text that may be empty.
func Dash(text string) string {
	if text == "" {
		return "-"
	}
	return text
}

// Plain escapes control characters, so that text from a cluster or a host cannot control the terminal.
func Plain(text string) string {
	var out strings.Builder
	for _, r := range text {
		if r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)) {
			out.WriteString(strings.Trim(strconv.QuoteRuneToASCII(r), "'"))
		} else {
			out.WriteRune(r)
		}
	}
	return out.String()
}

// Paragraph prints a text of the cluster's with a margin, in lines that fit the terminal. An empty one is left out.
func Paragraph(out io.Writer, margin, text string) {
	lines := []string{Plain(text)}
	if width := Width(out) - len(margin); width > leastText {
		lines = wrap(lines[0], width)
	}
	for _, line := range lines {
		if line != "" {
			fmt.Fprintln(out, margin+line)
		}
	}
}

// PrintJSON prints an indented document.
func PrintJSON(out io.Writer, value any) error {
	encoder := json.NewEncoder(out)
	encoder.SetIndent("", "  ")
	return encoder.Encode(value)
}

// Lines returns a function that prints a peer's progress reports.
func Lines(out io.Writer) func(string) {
	return func(line string) { fmt.Fprintln(out, Plain(line)) }
}
