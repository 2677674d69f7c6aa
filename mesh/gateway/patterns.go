package gateway

import (
	"regexp"

	"shoal/internal/saferegexp"
	"shoal/mesh/gateway/table"
)

// patterns compiles each regular expression of a table once, however many hosts and listeners repeat it.
type patterns struct {
	compiled map[patternKey]*regexp.Regexp
	literals map[table.Path]int
}

type patternKey struct {
	text string
	mode saferegexp.Mode
}

func newPatterns() *patterns {
	return &patterns{compiled: map[patternKey]*regexp.Regexp{}, literals: map[table.Path]int{}}
}

// compile expects an expression that passed the table's checks.
func (p *patterns) compile(text string, mode saferegexp.Mode) *regexp.Regexp {
	key := patternKey{text, mode}
	if p.compiled[key] == nil {
		p.compiled[key] = saferegexp.MustCompile(text, mode)
	}
	return p.compiled[key]
}

// literalLength is the length of a path's literal prefix.
func (p *patterns) literalLength(path table.Path) int {
	if p.literals[path] == 0 {
		p.literals[path] = len(path.LiteralPrefix())
	}
	return p.literals[path]
}
