// Package spelling suggests corrections for mistyped words.
package spelling

import "strings"

// longest is how many letters a word may have that is compared.
const longest = 64

// Nearest is the known word that differs from another in the fewest letters, "" if none differs in few enough. Letter case does not count.
func Nearest(got string, known []string) string {
	got = strings.ToLower(got)
	best, least := "", max(1, len(got)/3)
	for _, k := range known {
		if max(len(got)-len(k), len(k)-len(got)) > least {
			continue
		}
		if d := distance(got, k); d <= least && (best == "" || d < least) {
			best, least = k, d
		}
	}
	return best
}

// distance is how many letters must be put in, taken out or changed, or neighbours exchanged, to make one word of the other.
func distance(a, b string) int {
	if len(a) > longest || len(b) > longest {
		return longest
	}
	var rows [longest + 1][longest + 1]uint8 // on the stack: users choose how many words are compared
	for i := range rows {
		rows[i][0] = uint8(i)
		rows[0][i] = uint8(i)
	}
	for i := 1; i <= len(a); i++ {
		for j := 1; j <= len(b); j++ {
			change := uint8(1)
			if a[i-1] == b[j-1] {
				change = 0
			}
			rows[i][j] = min(rows[i-1][j]+1, rows[i][j-1]+1, rows[i-1][j-1]+change)
			if i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1] {
				rows[i][j] = min(rows[i][j], rows[i-2][j-2]+1)
			}
		}
	}
	return int(rows[len(a)][len(b)])
}
