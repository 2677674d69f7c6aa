package stdio

import (
	"strings"
	"testing"
	"unicode/utf8"
)

// TestTable: no row is wider than the terminal unless a word is, and what has no terminal gets a line for each row.
func TestTable(t *testing.T) {
	build := func(width int) *Table {
		g := NewTable(&strings.Builder{}, "SETTING", "VALUE", "MEANING")
		g.width = width
		g.Row("voters", "3", "Replicas of each shard that vote, where there are peers enough: 3 or 5.")
		g.Row("backup-key", "off", "")
		g.Row("", "", "→ a remedy")
		return g
	}
	for _, test := range []struct {
		width int
		want  string
	}{
		{0, `
SETTING      VALUE   MEANING
voters       3       Replicas of each shard that vote, where there are peers enough: 3 or 5.
backup-key   off
                     → a remedy
`},
		{60, `
SETTING      VALUE   MEANING
voters       3       Replicas of each shard that vote, where
                     there are peers enough: 3 or 5.
backup-key   off
                     → a remedy
`},
		{50, `
SETTING      VALUE
voters       3
    Replicas of each shard that vote, where there
    are peers enough: 3 or 5.
backup-key   off
    → a remedy
`},
	} {
		var out strings.Builder
		if err := build(test.width).Print(&out); err != nil {
			t.Fatal(err)
		}
		if "\n"+out.String() != test.want {
			t.Errorf("%d columns:\n%s\nnot\n%s", test.width, out.String(), test.want)
		}
	}
	for width := 24; width < 120; width++ {
		var out strings.Builder
		if err := build(width).Print(&out); err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(out.String()) {
			if line = strings.TrimRight(line, "\n"); utf8.RuneCountInString(line) > max(width, len("SETTING      VALUE")) ||
				strings.HasSuffix(line, " ") {
				t.Errorf("in %d columns there is %q", width, line)
			}
		}
	}
}
