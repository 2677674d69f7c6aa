package reload

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"shoal/internal/saferegexp"
)

// maxEntries bounds the names and patterns of one annotation.
const maxEntries = 1000

// split returns the first entries of a list, and an error if there are more.
func split(value string) (entries []string, err error) {
	for entry := range strings.FieldsFuncSeq(value, func(r rune) bool { return r == ',' || r <= ' ' }) {
		if len(entries) == maxEntries {
			return entries, fmt.Errorf("only the first %d entries count", maxEntries)
		}
		entries = append(entries, entry)
	}
	return entries, nil
}

// names are the entries of a reload annotation. Most are plain names, which need no regular expression.
type names struct {
	plain    []string
	patterns []*regexp.Regexp
}

// newPatternBudget is for all patterns of one workload. They are compiled again at each change of a ConfigMap or Secret in its namespace.
func newPatternBudget() *saferegexp.Budget {
	return &saferegexp.Budget{Size: saferegexp.MaxSize, Of: "a workload"}
}

// maxInvalid bounds the invalid patterns that are reported.
const maxInvalid = 10

// readNames returns the valid part of a value, and the problems of the rest.
func readNames(value string, budget *saferegexp.Budget) (n names, problems []string) {
	entries, err := split(value)
	if err != nil {
		problems = append(problems, err.Error())
	}
	for _, entry := range entries {
		if strings.Trim(entry, "abcdefghijklmnopqrstuvwxyz0123456789-.") == "" {
			n.plain = append(n.plain, entry)
			continue
		}
		switch err := budget.Spend(entry); {
		case err == nil:
			n.patterns = append(n.patterns, saferegexp.MustCompile(entry, saferegexp.Whole))
		case len(problems) >= maxInvalid:
		case errors.Is(err, saferegexp.ErrTooLarge):
			problems = append(problems, fmt.Sprintf("%.60q is ignored: %v", entry, err))
		default:
			problems = append(problems, fmt.Sprintf("%.60q is neither a name nor a regular expression", entry))
		}
	}
	return n, problems
}

func (n names) empty() bool { return len(n.plain)+len(n.patterns) == 0 }

func (n names) match(name string) bool {
	return slices.ContainsFunc(n.plain, func(entry string) bool { return matchesPlain(entry, name) }) ||
		slices.ContainsFunc(n.patterns, func(re *regexp.Regexp) bool { return re.MatchString(name) })
}

// matchesPlain lets a dot match any character, because Reloader takes every entry for a regular expression.
func matchesPlain(entry, name string) bool {
	if len(entry) != len(name) {
		return false
	}
	for i := range len(entry) {
		if entry[i] != name[i] && entry[i] != '.' {
			return false
		}
	}
	return true
}
