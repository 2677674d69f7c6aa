package sim

import (
	"fmt"
	"strconv"
	"strings"
	"time"
	"unicode"

	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/moment"
	"shoal/internal/spelling"
)

// SyntaxError gives the position and reason of an error in a scenario, and the expected syntax.
type SyntaxError struct {
	File         string // empty if the text is not from a file
	Line, Column int    // 1-based; column 0 means the whole line
	Reason       string
	Expected     string
	Meant        string // a spelling suggestion; may be empty
}

func (e *SyntaxError) Error() string {
	var b strings.Builder
	if e.File != "" {
		b.WriteString(e.File + ": ")
	}
	fmt.Fprintf(&b, "line %d", e.Line)
	if e.Column > 0 {
		fmt.Fprintf(&b, ", column %d", e.Column)
	}
	b.WriteString(": " + e.Reason)
	if e.Meant != "" {
		fmt.Fprintf(&b, " (did you mean %q?)", e.Meant)
	}
	return b.String() + "; expected: " + e.Expected
}

// word is a word of a line, with the column where it starts.
type word struct {
	text   string
	column int
}

// words splits a line at white space and drops its comment.
func words(line string) []word {
	text, _, _ := strings.Cut(line, "#")
	var all []word
	begin := -1
	for i, r := range text + " " {
		blank := unicode.IsSpace(r) // includes the non-breaking spaces of text copied from web pages
		switch {
		case !blank && begin < 0:
			begin = i
		case blank && begin >= 0:
			all = append(all, word{text[begin:i], len([]rune(text[:begin])) + 1})
			begin = -1
		}
	}
	return all
}

// reader consumes the words of one line, and keeps the first error.
type reader struct {
	file  string
	line  int
	words []word
	last  word // the word consumed last
	form  string
	err   *SyntaxError
}

func (r *reader) fail(format string, args ...any) {
	if r.err == nil {
		r.err = &SyntaxError{File: r.file, Line: r.line, Column: r.last.column, Reason: fmt.Sprintf(format, args...), Expected: r.form}
	}
}

// failMeant is like fail, and suggests the known word that is closest to got.
func (r *reader) failMeant(got string, known []string, format string, args ...any) {
	if r.err == nil {
		r.fail(format, args...)
		r.err.Meant = spelling.Nearest(got, known)
	}
}

// next returns the next word without consuming it, or "" at the end of the line.
func (r *reader) next() string {
	if len(r.words) == 0 {
		return ""
	}
	return r.words[0].text
}

func (r *reader) word() string {
	if len(r.words) == 0 {
		r.last.column += len([]rune(r.last.text)) + 1
		r.last.text = ""
		r.fail("the line ends too early")
		return ""
	}
	r.last = r.words[0]
	r.words = r.words[1:]
	return r.last.text
}

func (r *reader) keyword(want string) {
	if got := r.word(); got != want {
		r.fail("%q stands where %q belongs", got, want)
	}
}

// optional consumes the next word if it is want, and reports whether it was.
func (r *reader) optional(want string) bool {
	if r.next() != want {
		return false
	}
	r.word()
	return true
}

func (r *reader) number(least, most int) int {
	w := r.word()
	n, err := strconv.Atoi(w)
	if err != nil || n < least || n > most {
		r.fail("%q is not a whole number from %d to %d", w, least, most)
		return least
	}
	return n
}

// duration reads a duration that is not below least.
func (r *reader) duration(least time.Duration) time.Duration {
	w := r.word()
	magnitude, negative := strings.CutPrefix(w, "-") // a clock may jump back
	d, err := moment.Duration(magnitude)
	if negative {
		d = -d
	}
	switch {
	case err != nil:
		r.fail("%q is not a duration like 500ms, 30s or 1h30m", w)
	case d < least:
		r.fail("%s is less than %s", w, least)
	case d > longest:
		r.fail("%s is more than %s", w, longest)
	default:
		return d
	}
	return least
}

// rate reads a number, or a percentage.
func (r *reader) rate() float64 {
	w := r.word()
	number, percent := strings.CutSuffix(w, "%")
	f, err := strconv.ParseFloat(number, 64)
	if err != nil || f != f || f > 1e6 || f < -1e6 {
		r.fail("%q is not a number like 0.3 or 30%%", w)
		return 0
	}
	if percent {
		f /= 100
	}
	return f
}

func (r *reader) quantity() resource.Quantity {
	w := r.word()
	q, err := resource.ParseQuantity(w)
	if err != nil || q.Sign() < 0 {
		r.fail("%q is not a quantity like 250m or 1Gi", w)
	}
	return q
}

func (r *reader) end() error {
	if len(r.words) > 0 {
		rest := r.words
		r.word()
		texts := make([]string, len(rest))
		for i, w := range rest {
			texts[i] = w.text
		}
		r.fail("%q is too much", strings.Join(texts, " "))
	}
	if r.err != nil {
		return r.err
	}
	return nil
}
