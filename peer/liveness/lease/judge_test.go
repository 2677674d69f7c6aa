package lease

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
	"shoal/placement"
	"shoal/placement/repair"
)

// court is a judge with its nodes. Every verdict is in the view at the next look.
type court struct {
	judge   Judge
	view    *placement.View
	now     time.Time
	renewed map[string]time.Time
	failed  map[string]bool
	marked  map[string]time.Time
}

// newCourt has full peers p00, p01… and guests g00, g01…, none of which has renewed yet.
func newCourt(peers, guests int) *court {
	now := time.Date(2026, 6, 1, 12, 0, 0, 0, time.UTC)
	c := &court{
		judge: NewJudge(now, repair.Defaults()), view: placement.NewView(), now: now,
		renewed: map[string]time.Time{}, marked: map[string]time.Time{},
	}
	for i := range peers + guests {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("p%02d", i)}}
		if i >= peers {
			node.ObjectMeta = metav1.ObjectMeta{Name: fmt.Sprintf("g%02d", i-peers), Labels: map[string]string{guest.Label: "true"}}
		}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		c.view.Upsert(node)
	}
	return c
}

// run looks at the nodes for a time. The nodes whose names have one of the prefixes are silent.
func (c *court) run(d time.Duration, silent ...string) {
	for end := c.now.Add(d); c.now.Before(end); {
		c.now = c.now.Add(JudgeInterval)
		for _, node := range c.view.Nodes() {
			if !slices.ContainsFunc(silent, func(prefix string) bool { return strings.HasPrefix(node.Name, prefix) }) {
				c.renewed[node.Name] = c.now
			}
		}
		for _, change := range c.judge.Look(c.view, maps.Clone(c.renewed), nil, c.failed, c.now, c.now).Changes {
			c.view.Upsert(change.Object)
			if change.Verb == placement.UpdateStatus {
				c.marked[change.Object.GetName()] = c.now
			}
		}
	}
}

// wantMarked checks that exactly these nodes were marked, at that time after begun or at one of the next two looks.
func (c *court) wantMarked(t *testing.T, begun time.Time, after time.Duration, nodes ...string) {
	t.Helper()
	if got := slices.Sorted(maps.Keys(c.marked)); !slices.Equal(got, nodes) {
		t.Errorf("marked are %v, want %v", got, nodes)
	}
	for node, at := range c.marked {
		if late := at.Sub(begun) - after; late < 0 || late > 2*JudgeInterval {
			t.Errorf("%s was marked after %s, want %s", node, at.Sub(begun), after)
		}
	}
}

func TestJudgeMarksOneOrTwoDeadNodesAtOnce(t *testing.T) {
	for _, dead := range [][]string{{"p01"}, {"p01", "p02"}} {
		c := newCourt(5, 0)
		c.run(time.Second)
		begun := c.now
		c.run(time.Minute, dead...)
		c.wantMarked(t, begun, deadlines.Lost, dead...)
	}
}

func TestJudgeDiscountsItsOwnPause(t *testing.T) {
	for _, seconds := range []time.Duration{1, 3, 7, 15, 40} {
		for _, peers := range []int{1, 2, 3} {
			c := newCourt(peers, 0)
			c.run(time.Second)
			c.now = c.now.Add(seconds * time.Second)
			c.run(HeardWithin, "p") // the nodes take this long to be heard again
			c.run(time.Minute)
			c.wantMarked(t, c.now, 0)
		}
	}
}

// A judge that is paused again and again still finds a dead node, once it has listened for as long as a lease lasts.
func TestJudgeAddsUpItsListeningTime(t *testing.T) {
	c := newCourt(3, 0)
	c.run(time.Second)
	for listened := time.Duration(0); listened < 3*pauseMemory; listened += 2 * JudgeInterval {
		if _, marked := c.marked["p01"]; marked != (listened >= deadlines.Lost) {
			t.Fatalf("after listening for %s, the dead node is marked: %t", listened, marked)
		}
		c.now = c.now.Add(2 * time.Second)
		c.run(2*JudgeInterval, "p01")
	}
}

func TestJudgeMarksManySilentNodesLaterAndTogether(t *testing.T) {
	c := newCourt(5, 0)
	c.run(time.Second)
	begun := c.now
	c.run(time.Minute, "p02", "p03", "p04")
	c.wantMarked(t, begun, HeardWithin+basePatience+3*patiencePerNode, "p02", "p03", "p04")
}

func TestJudgeWaitsWhileSilentNodesReturn(t *testing.T) {
	c := newCourt(3, 40)
	c.run(time.Second)
	silent := []string{"g0", "g1", "g2", "g3"}
	for ; len(silent) > 0; silent = silent[1:] {
		c.run(4*time.Second, silent...)
	}
	c.run(time.Minute)
	c.wantMarked(t, c.now, 0)
}

func TestJudgePatienceIsBounded(t *testing.T) {
	c := newCourt(3, 21)
	c.run(time.Second)
	begun := c.now
	for c.marked["g20"].IsZero() && c.now.Sub(begun) < time.Minute { // the others are silent by turns, so some always return
		c.run(1600*time.Millisecond, "g0", "g20")
		c.run(1600*time.Millisecond, "g1", "g20")
	}
	c.wantMarked(t, begun, HeardWithin+MaxPatience, "g20")
}

func TestGuestsDelayNoVerdictOnAFullPeer(t *testing.T) {
	c := newCourt(3, 100)
	c.run(time.Second)
	begun := c.now
	c.run(5*time.Second, "g", "p01")
	c.wantMarked(t, begun, deadlines.Lost, "p01")
}

// The hosts were overloaded, and gossip has declared most of them failed when the leader died.
func TestNewJudgeTrustsGossipOnlyForAFew(t *testing.T) {
	c := newCourt(30, 0)
	c.failed = map[string]bool{}
	for _, node := range c.view.Nodes()[2:] {
		c.failed[node.Name] = true
	}
	c.run(4400*time.Millisecond, slices.Collect(maps.Keys(c.failed))...)
	begun := c.now
	c.run(time.Minute, "p02")
	c.wantMarked(t, begun, basePatience+2*JudgeInterval, "p02")

	c = newCourt(3, 0)
	c.failed = map[string]bool{"p02": true}
	begun = c.now
	c.run(time.Minute, "p02")
	c.wantMarked(t, begun, HeardWithin, "p02")
}

func TestHeardNodeIsSparedEvictionsForABoundedTime(t *testing.T) {
	c := newCourt(3, 0)
	want := func(when string, evicts bool) {
		t.Helper()
		node, _ := c.view.Node("p01")
		if !node.Lost() || placement.HasTaint(node.Object, corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute) != evicts ||
			!placement.HasTaint(node.Object, corev1.TaintNodeUnreachable, corev1.TaintEffectNoSchedule) {
			t.Errorf("%s: lost %t, taints %v", when, node.Lost(), node.Object.Spec.Taints)
		}
		if !c.judge.Look(c.view, maps.Clone(c.renewed), nil, nil, c.now, c.now).Lost["p01"] {
			t.Errorf("%s: the lease is granted before the store shows the node as reachable", when)
		}
	}
	c.run(time.Second)
	c.run(4*time.Second, "p01")
	want("silent", true)
	c.run(JudgeInterval)
	want("heard", false)
	c.run(deadlines.Lost, "p01")
	want("silent again", true)
	c.run(JudgeInterval)
	want("heard again", false)

	c.judge = NewJudge(c.now, repair.Defaults())
	c.run(JudgeInterval, "p01")
	want("not heard by a new leader", true)
	c.run(JudgeInterval)
	want("heard by the new leader", false)
	c.run(repair.Reprieve)
	want("heard, but never ready", true)
}

// A failed node has just been granted a lease. It must get the whole lease to fence its pods, and no reprieve for its renewals.
func TestFailedNodeLosesItsLeaseLikeAnIsolatedOne(t *testing.T) {
	c := newCourt(3, 0)
	c.run(5 * time.Second)
	node, _ := c.view.Node("p01")
	failed := node.Object.DeepCopy()
	nodehealth.Verdict{State: nodehealth.Fenced}.Apply(failed, c.now)
	c.view.Upsert(failed)
	begun := c.now
	if lost := c.judge.Look(c.view, maps.Clone(c.renewed), nil, nil, c.now, c.now).Lost; len(lost) != 1 || !lost["p01"] {
		t.Errorf("refused are the renewals of %v", lost)
	}
	c.run(10 * time.Second)
	c.wantMarked(t, begun, deadlines.Lost, "p01")
	if !placement.HasTaint(node.Object, corev1.TaintNodeUnreachable, corev1.TaintEffectNoExecute) {
		t.Errorf("the taints are %v", node.Object.Spec.Taints)
	}
}
