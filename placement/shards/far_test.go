package shards

import (
	"fmt"
	"testing"
	"time"
)

func TestFarPeerLeadsOnlyInNeed(t *testing.T) {
	for _, test := range []struct {
		leaders string // of the shards 0, 1 and so on; c is far
		leave   [2]bool
		want    string
	}{
		{leaders: "cabc", want: "[{0 c a} {3 c b}]"},
		{leaders: "aabb", want: "[]"},
		{leaders: "ab", leave: [2]bool{true, false}, want: "[{0 a b}]"},
		{leaders: "ac", leave: [2]bool{true, true}, want: "[{0 a c}]"},
	} {
		peers := []Peer{{ID: "a", Weight: 1, Leaves: test.leave[0]}, {ID: "b", Weight: 1, Leaves: test.leave[1]}, {ID: "c", Weight: 1, Far: true}}
		voters := []Replica{{"a", true}, {"b", true}, {"c", true}}
		var current []Assignment
		for i, leader := range test.leaders {
			current = append(current, Assignment{Shard: uint64(i), Leader: string(leader), Replicas: voters})
		}
		if got := fmt.Sprint(PlanLeaders(peers, current, time.Unix(1000, 0))); got != test.want {
			t.Errorf("%+v: %s", test, got)
		}
	}
}
