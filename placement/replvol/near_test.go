package replvol

import (
	"fmt"
	"testing"
)

func TestNearReplicas(t *testing.T) {
	for name, test := range map[string]struct {
		copies []string
		others Rank
		free   int64
		want   string
	}{
		"a new replica stays in the zone": {[]string{"a"}, Suitable, 100, "[[a b]]"},
		"a far replica moves":             {[]string{"a", "far"}, Suitable, 100, "[[a b]]"},
		"also that of a pinned pod":       {[]string{"a", "far"}, Unsuitable, 100, "[[a b]]"},
		"a far replica rather than none":  {[]string{"a"}, Suitable, 1, "[[a far]]"},
	} {
		ranks := map[string]Rank{"a": Suitable, "b": test.others, "far": test.others.Far()}
		c := cluster{
			hosts: []Host{{ID: "a", Zone: "vps"}, {ID: "b", Zone: "vps", Free: test.free}, {ID: "far", Zone: "home", Free: 100}},
			volumes: []Volume{{
				Name: "data", Size: 10, Want: 2, UsedOn: "a", Copies: inSyncOn(test.copies...), Near: true,
				Rank: func(host string) Rank { return ranks[host] },
			}},
		}
		if got := fmt.Sprint(c.settle(t)); got != test.want {
			t.Errorf("%s: %s", name, got)
		}
	}
}
