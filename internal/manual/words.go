package manual

import (
	"regexp"
	"slices"
	"strings"

	"github.com/kljensen/snowball/english"
)

var (
	// wordPattern also matches a compound, such as evict-after or shoal.io/login.
	wordPattern = regexp.MustCompile(`[\pL\pN]+(?:[-_./][\pL\pN]+)*`)
	// nodeStems are the stems of the words that readers and the manual use for a node.
	nodeStems = []string{"host", "machin", "server"}
	// meaningfulStopWords are stop words in English, but commands and states in the manual.
	meaningfulStopWords = []string{"up", "down", "off"}
)

// splitWords returns the words of a text in lower case. A compound is followed by its parts.
func splitWords(text string) []string {
	var words []string
	for _, word := range wordPattern.FindAllString(strings.ToLower(text), -1) {
		words = append(words, word)
		if parts := strings.FieldsFunc(word, func(r rune) bool { return strings.ContainsRune("-_./", r) }); len(parts) > 1 {
			words = append(words, parts...)
		}
	}
	return words
}

// stem returns the term under which the index lists a word.
func stem(word string) string {
	term := english.Stem(word, true)
	switch {
	case slices.Contains(nodeStems, term):
		return "node"
	case term == "ad" && strings.HasPrefix(word, "add"): // the library stems "added" and "adding" as "ad", but "add" as itself
		return "add"
	}
	return term
}

// queryTerms returns the distinct terms of a query. Stop words count only in a query that has no other words.
func queryTerms(query string) []string {
	words := splitWords(query)
	terms := slices.DeleteFunc(slices.Clone(words), func(word string) bool {
		return english.IsStopWord(word) && !slices.Contains(meaningfulStopWords, word)
	})
	if len(terms) == 0 {
		terms = words
	}
	for i, word := range terms {
		terms[i] = stem(word)
	}
	slices.Sort(terms)
	return slices.Compact(terms)
}
