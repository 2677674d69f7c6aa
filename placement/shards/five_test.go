package shards

import (
	"strings"
	"testing"
)

func TestSuitsFiveVoters(t *testing.T) {
	// Each word is a host's zone. A suffix says that the host is down (-), a witness (w) or far (f).
	for hosts, want := range map[string]bool{
		"a a a a":        false,
		"a a a a a":      true,
		"a a a a a-":     false,
		"a a a a a a-":   true,
		"a a a a aw":     false,
		"a a a a af":     false,
		"a a a b b":      true,
		"a a b b c":      true,
		"a b b b c":      false,
		"a b b b c d":    true,
		"a a a a b cw":   false,
		"a a a b b cw":   true,
		"a b b b b b c-": false,
	} {
		var list []Host
		for word := range strings.FieldsSeq(hosts) {
			list = append(list, Host{Zone: word[:1], Steady: word[1:] != "-", Witness: word[1:] == "w", Far: word[1:] == "f"})
		}
		if got := SuitsFiveVoters(list); got != want {
			t.Errorf("%s: got %t", hosts, got)
		}
	}
}
