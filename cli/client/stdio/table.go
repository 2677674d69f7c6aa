package stdio

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"unicode/utf8"

	"golang.org/x/term"
)

// Table fits the width of the terminal: what its last column has to say goes on below, as in `--help`.
type Table struct {
	width int // 0: without an end, as for a file or another program, where a row is a line
	rows  [][]string
}

// NewTable makes a table for a stream. The names of its columns are its first row.
func NewTable(out io.Writer, columns ...string) *Table {
	return &Table{width: Width(out), rows: [][]string{columns}}
}

// Width is how many columns a stream has, 0 if that does not matter. $COLUMNS says it, too:
// https://pubs.opengroup.org/onlinepubs/9799919799/basedefs/V1_chap08.html
func Width(out io.Writer) int {
	if columns, err := strconv.Atoi(os.Getenv("COLUMNS")); err == nil && columns > 0 {
		return columns
	}
	if file, ok := out.(*os.File); ok && term.IsTerminal(int(file.Fd())) {
		if width, _, err := term.GetSize(int(file.Fd())); err == nil {
			return width
		}
	}
	return 0
}

// Row adds a row.
func (t *Table) Row(cells ...string) { t.rows = append(t.rows, cells) }

// Len is the number of rows, without the heading.
func (t *Table) Len() int { return len(t.rows) - 1 }

const (
	// gap lies between two columns.
	gap = 3
	// leastText is the narrowest column that text can be read in. What has less room stands below its row, shifted by belowIndent.
	leastText   = 36
	belowIndent = 4
)

// Print writes the table.
func (t *Table) Print(out io.Writer) error {
	last := len(t.rows[0]) - 1
	starts, longest := t.starts(), 0
	for _, row := range t.rows {
		longest = max(longest, utf8.RuneCountInString(row[last]))
	}
	start := starts[last]
	narrow := t.width > 0 && start+longest > t.width
	below := narrow && t.width-start < leastText && longest > leastText
	if below {
		start = belowIndent
	}
	var text strings.Builder
	for n, row := range t.rows {
		at := 0
		for column, cell := range row[:last] {
			if cell == "" {
				continue
			}
			pad(&text, starts[column]-at)
			text.WriteString(cell)
			at = max(at, starts[column]) + utf8.RuneCountInString(cell)
		}
		lines := []string{row[last]}
		switch {
		case below && n == 0:
			lines = nil // the name of a column that is none
		case narrow:
			lines = wrap(row[last], t.width-start)
		}
		for i, line := range lines {
			if line == "" {
				continue
			}
			if i > 0 || below && at > 0 {
				text.WriteByte('\n')
				at = 0
			}
			pad(&text, start-at)
			text.WriteString(line)
		}
		text.WriteByte('\n')
	}
	_, err := fmt.Fprint(out, text.String())
	return err
}

// starts are where the columns begin.
func (t *Table) starts() []int {
	starts := make([]int, len(t.rows[0]))
	for column := 1; column < len(starts); column++ {
		widest := 0
		for _, row := range t.rows {
			widest = max(widest, utf8.RuneCountInString(row[column-1]))
		}
		starts[column] = starts[column-1] + widest + gap
	}
	return starts
}

func pad(text *strings.Builder, blanks int) { text.WriteString(strings.Repeat(" ", max(0, blanks))) }

// wrap cuts a text between words into lines of at most so many characters. A longer word has a line for itself.
func wrap(text string, width int) []string {
	var lines []string
	line := ""
	for word := range strings.FieldsSeq(text) {
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > width:
			lines = append(lines, line)
			line = word
		default:
			line += " " + word
		}
	}
	return append(lines, line)
}
