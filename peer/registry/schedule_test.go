package registry

import (
	"testing"
	"time"
)

func TestScheduleWaitsOutRestarts(t *testing.T) {
	var s schedule
	start := time.Unix(1000, 0)
	for _, step := range []struct {
		at          time.Duration
		cluster     string
		urgent      bool
		due, isWell bool
	}{
		{at: 0, cluster: "a b"},
		{at: 30 * time.Second, cluster: "a b", due: true, isWell: true},
		{at: time.Minute, cluster: "a"},
		{at: 80 * time.Second, cluster: "a b"},
		{at: 100 * time.Second, cluster: "a b"},
		{at: 110 * time.Second, cluster: "a b", due: true},
		{at: 135 * time.Second, cluster: "a b"},
		{at: 140 * time.Second, cluster: "a b", due: true, isWell: true},
		{at: 150 * time.Second, cluster: "a b", urgent: true, due: true, isWell: true},
		{at: 740 * time.Second, cluster: "a b"},
		{at: 750 * time.Second, cluster: "a", due: true}, // a flapping host does not stop the regular rounds
	} {
		if got := s.due(start.Add(step.at), step.cluster, step.urgent); got != step.due {
			t.Fatalf("after %s: due is %v", step.at, got)
		}
		if step.due {
			s.done(start.Add(step.at), step.isWell)
		}
	}
}
