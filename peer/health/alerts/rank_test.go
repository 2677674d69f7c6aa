package alerts

import (
	"fmt"
	"slices"
	"testing"
)

func degradedPod(name string) Condition {
	return New(WorkloadDegraded, Object{Kind: "Pod", Namespace: "shop", Name: name})
}

func TestRankAllocatesNothingPerComparison(t *testing.T) {
	const pods = 10_000
	var conditions []Condition
	for i := range pods {
		conditions = append(conditions, degradedPod(fmt.Sprint("web-", i*7919%pods)))
	}
	if each := testing.AllocsPerRun(1, func() { Rank(conditions) }) / pods; each > 3 {
		t.Errorf("%.1f allocations per condition, want at most 3", each)
	}
}

func TestRankKeepsTheLaterDuplicateAndItsInput(t *testing.T) {
	node := Unreachable("a")
	db := degradedPod("db")
	db.CausedBy = node.Key()
	web := degradedPod("web")
	web.CausedBy = db.Key()
	input := []Condition{degradedPod("web"), web, db, node}
	before := slices.Clone(input)

	web.CausedBy = node.Key()
	if got, want := Rank(input), []Condition{node, db, web}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if !slices.Equal(input, before) {
		t.Errorf("the input changed to %v", input)
	}
}
