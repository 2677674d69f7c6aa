package outlier

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	health "shoal/internal/rules/nodehealth"
	"shoal/placement/internal/world"
)

type reports = map[string]health.Report

func symptom(cause health.Cause, level health.Level) health.Report {
	return health.Report{Symptoms: map[health.Cause]health.Level{cause: level}}
}

var (
	dead   = symptom(health.TunnelDown, health.Critical)
	slow   = symptom(health.DiskSlow, health.Serious)
	closed = symptom(health.PodStartsFail, health.Serious)
)

// cluster has the full peers a, b and c, and the guests x, y and z.
type cluster struct {
	*world.World
	t     *testing.T
	judge Judge
	off   bool
	voter string // the only one
	unfit map[string]string
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{World: world.New(), t: t}
	for name := range strings.FieldsSeq("a b c x y z") {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		if name >= "x" {
			node.Labels = map[string]string{guest.Label: "true"}
		}
		c.Put(node)
	}
	return c
}

// expect judges for some seconds, and compares the stored verdicts.
func (c *cluster) expect(seconds int, all reports, want string) {
	c.t.Helper()
	for range seconds {
		c.Now = c.Now.Add(Interval)
		judged := c.judge.Look(c.View, all, Options{Act: !c.off, IsOnlyVoter: func(n *corev1.Node) bool { return n.Name == c.voter }}, c.Now)
		c.unfit = judged.Unfit
		for _, change := range judged.Changes {
			c.View.Upsert(change.Object)
		}
	}
	var got []string
	for _, node := range c.View.Nodes() {
		v := health.Of(node.Object)
		if v != (health.Verdict{}) {
			got = append(got, fmt.Sprintf("%s:%s:%s", node.Name, v.State, v.Cause))
		}
		if v.State != "" && c.unfit[node.Name] == "" {
			c.t.Errorf("%s is %s, and may lead", node.Name, v.State)
		}
	}
	if strings.Join(got, " ") != want {
		c.t.Errorf("verdicts %q, want %q", got, want)
	}
}

func TestOnlyOutliersAreActedOn(t *testing.T) {
	for name, c := range map[string]struct {
		reports reports
		want    string
	}{
		"failed":                  {reports{"a": dead, "b": {}, "c": {}}, "a:fenced:TunnelDown"},
		"degraded":                {reports{"a": slow, "b": {}, "c": {}}, "a:degraded:DiskSlow"},
		"a warning":               {reports{"a": symptom(health.DiskSlow, health.Warning), "b": {}, "c": {}}, "a::DiskSlow"},
		"a singleton stays":       {reports{"a": {Symptoms: dead.Symptoms, Singletons: true}, "b": {}}, "a:failed:TunnelDown"},
		"all hosts":               {reports{"a": dead, "b": dead, "c": dead}, "a::TunnelDown b::TunnelDown c::TunnelDown"},
		"others are a bit better": {reports{"a": slow, "b": symptom(health.DiskSlow, health.Trace), "c": {}}, "a::DiskSlow"},
		"no other record":         {reports{"a": dead}, "a::TunnelDown"},
		"an unknown cause":        {reports{"a": symptom("Newer", health.Critical), "b": {}, "c": {}}, ""},
		"two causes":              {reports{"a": slow, "b": dead, "c": {}}, "a:degraded:DiskSlow b:fenced:TunnelDown"},
		"a third fails at most": {
			reports{"a": dead, "b": symptom(health.DiskFailed, health.Critical), "c": {}}, "a:fenced:TunnelDown b:degraded:DiskFailed",
		},
		"failing starts have their own limit": {
			reports{"a": slow, "b": closed, "c": {}}, "a:degraded:DiskSlow b:degraded:PodStartsFail",
		},
		"one node stays": {
			reports{"a": slow, "b": closed, "c": dead}, "a:degraded:DiskSlow b::PodStartsFail c:fenced:TunnelDown",
		},
		"a guest":                 {reports{"a": {}, "x": dead}, "x:fenced:TunnelDown"},
		"guests cause no verdict": {reports{"a": dead, "x": {}, "y": {}, "z": {}}, "a::TunnelDown"},
		"guests prevent none":     {reports{"a": slow, "b": {}, "x": slow, "y": slow}, "a:degraded:DiskSlow x::DiskSlow y::DiskSlow"},
	} {
		t.Run(name, func(t *testing.T) { newCluster(t).expect(10, c.reports, c.want) })
	}
}

var (
	healthy = reports{"a": {}, "b": {}, "c": {}}
	oneDead = reports{"a": dead, "b": {}, "c": {}}
)

func TestQuietTimeDoublesWithEachRelapse(t *testing.T) {
	c := newCluster(t)
	for _, quiet := range []int{30, 60, 120, 240, 240} {
		c.expect(5, oneDead, "a:fenced:TunnelDown")
		c.expect(quiet-1, healthy, "a:recovering:")
		c.expect(1, healthy, "")
	}
	c.expect(int(forgiveAfter/time.Second), healthy, "")
	if len(c.judge.nodes) > 0 {
		t.Errorf("the judge still remembers %v", c.judge.nodes)
	}
}

func TestLastToRecoverIsNoOutlier(t *testing.T) {
	c := newCluster(t)
	c.expect(5, reports{"a": dead, "b": dead, "c": dead}, "a::TunnelDown b::TunnelDown c::TunnelDown")
	c.expect(20, oneDead, "a::TunnelDown")
	c.expect(20, oneDead, "a:fenced:TunnelDown")
}

func TestVerdictOutlastsItsLeaderButNotTheSetting(t *testing.T) {
	c := newCluster(t)
	c.expect(5, oneDead, "a:fenced:TunnelDown")
	c.judge = Judge{}
	c.expect(2, nil, "a:fenced:TunnelDown")
	c.expect(5, oneDead, "a:fenced:TunnelDown")
	c.off = true
	c.expect(1, oneDead, "a::TunnelDown")
}

func TestSilentNodeKeepsItsCauseForTheQuietTime(t *testing.T) {
	c := newCluster(t)
	c.expect(20, oneDead, "a:fenced:TunnelDown")
	c.expect(29, reports{"b": {}, "c": {}}, "a:recovering:TunnelDown")
	c.expect(1, reports{"b": {}, "c": {}}, "")
}

func TestFlappingNodeLeadsNothing(t *testing.T) {
	c := newCluster(t)
	flap := func(name string) {
		for range flapLosses {
			for _, ready := range []corev1.ConditionStatus{corev1.ConditionUnknown, corev1.ConditionTrue} {
				status := corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}
				c.View.Upsert(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: status})
				c.expect(7, healthy, "")
			}
		}
	}
	flap("a")
	if len(c.unfit) != 1 || c.unfit["a"] == "" {
		t.Errorf("one node flaps, and unfit are %v", c.unfit)
	}
	flap("b")
	if len(c.unfit) != 0 {
		t.Errorf("most nodes flap, and unfit are %v", c.unfit)
	}
}

func (c *cluster) verdict(name string) health.Verdict {
	node, _ := c.View.Node(name)
	return health.Of(node.Object)
}

func (c *cluster) expectHold(name string, want health.Hold) {
	c.t.Helper()
	if got := c.verdict(name).Hold; got != want {
		c.t.Errorf("the hold on %s is %q, want %q", name, got, want)
	}
}

var lossy = symptom(health.PacketLoss, health.Serious)

func TestHarmfulFaultDisplacesAMilderOne(t *testing.T) {
	c := newCluster(t)
	c.expect(10, reports{"a": slow, "b": {}, "c": {}}, "a:degraded:DiskSlow")
	both := reports{"a": slow, "b": {}, "c": lossy}
	c.expect(1, both, "a:recovering:DiskSlow c:degraded:PacketLoss")
	c.expect(40, both, "a::DiskSlow c:degraded:PacketLoss")
	c.expectHold("a", health.HoldLimit)
}

func TestEquallyHarmfulFaultWaits(t *testing.T) {
	c := newCluster(t)
	c.expect(10, reports{"a": {}, "b": {}, "c": lossy}, "c:degraded:PacketLoss")
	c.expect(10, reports{"a": symptom(health.GatewayUnresponsive, health.Serious), "b": {}, "c": lossy},
		"a::GatewayUnresponsive c:degraded:PacketLoss")
}

func TestEffectsOfCausesAddUp(t *testing.T) {
	c := newCluster(t)
	sick := health.Report{Symptoms: map[health.Cause]health.Level{health.DiskSlow: health.Serious, health.GatewayUnresponsive: health.Serious}}
	c.expect(10, reports{"a": sick, "b": {}, "c": {}}, "a:degraded:DiskSlow")
	if v := c.verdict("a"); !v.ShedsVolumes() || !v.ShedsClients() || v.ShedsEndpoints() {
		t.Errorf("the verdict is %+v", v)
	}
}

func TestHoldsGiveTheTrueReason(t *testing.T) {
	noDescriptors := symptom(health.NoFileDescriptors, health.Critical)
	noDisk := symptom(health.DiskFailed, health.Critical)
	silence := symptom(health.TunnelDown, health.Warning)
	for hold, test := range map[health.Hold]struct {
		reports reports
		want    string
	}{
		health.HoldOff:       {oneDead, "a::TunnelDown"},
		health.HoldMild:      {reports{"a": silence, "b": {}, "c": {}}, "a::TunnelDown"},
		health.HoldPair:      {reports{"a": silence, "b": {}}, "a::TunnelDown"},
		health.HoldAlone:     {reports{"a": slow}, "a::DiskSlow"},
		health.HoldCommon:    {reports{"a": slow, "b": slow, "c": {}}, "a::DiskSlow b::DiskSlow"},
		health.HoldLimit:     {reports{"a": noDisk, "b": dead, "c": {}}, "a:degraded:DiskFailed b:fenced:TunnelDown"},
		health.HoldOnlyVoter: {reports{"a": noDescriptors, "b": {}}, "a:degraded:NoFileDescriptors"},
		health.HoldNetwork:   {reports{"a": noDescriptors, "b": symptom(health.TunnelDown, health.Trace), "c": {}}, "a:degraded:NoFileDescriptors"},
	} {
		t.Run(string(hold), func(t *testing.T) {
			c := newCluster(t)
			c.off = hold == health.HoldOff
			if hold == health.HoldOnlyVoter {
				c.voter = "a"
			}
			if hold == health.HoldPair {
				for name := range strings.FieldsSeq("c x y z") {
					c.setReady(name, corev1.ConditionUnknown)
				}
			}
			c.expect(10, test.reports, test.want)
			c.expectHold("a", hold)
		})
	}
}

func (c *cluster) setReady(name string, ready corev1.ConditionStatus) {
	stored, _ := c.View.Node(name)
	node := stored.Object.DeepCopy()
	node.Status.Conditions = slices.DeleteFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == corev1.NodeReady })
	node.Status.Conditions = append(node.Status.Conditions, corev1.NodeCondition{Type: corev1.NodeReady, Status: ready})
	c.View.Upsert(node)
}

func TestOnlyNodeOfAServiceKeepsItsVisitors(t *testing.T) {
	c := newCluster(t)
	sole := health.Report{Symptoms: dead.Symptoms, Workload: health.Workload{Sole: true}}
	c.expect(10, reports{"a": sole, "b": {}, "c": {}}, "a:failed:TunnelDown")
	if v := c.verdict("a"); v.ShedsClients() || !v.ShedsEndpoints() {
		t.Errorf("the verdict is %+v", v)
	}
	c.expect(1, oneDead, "a:fenced:TunnelDown")

	sole.Symptoms = map[health.Cause]health.Level{health.TunnelDown: health.Critical, health.DiskStalled: health.Critical}
	newCluster(t).expect(10, reports{"a": sole, "b": {}, "c": {}}, "a:fenced:DiskStalled")
}

func TestWorkingNodeReturnsBesideALossyOneThatKeepsItsVisitors(t *testing.T) {
	c := newCluster(t)
	noDescriptors := symptom(health.NoFileDescriptors, health.Critical)
	c.expect(10, reports{"a": noDescriptors, "b": {}, "c": {}}, "a:fenced:NoFileDescriptors")
	c.expect(5, reports{"a": noDescriptors, "b": symptom(health.PacketLoss, health.Warning), "c": {}}, "a:fenced:NoFileDescriptors b::PacketLoss")
	c.expect(5, reports{"a": noDescriptors, "b": lossy, "c": {}}, "a:fenced:NoFileDescriptors b:degraded:PacketLoss")
	sole := health.Report{Symptoms: lossy.Symptoms, Workload: health.Workload{Sole: true}}
	c.expect(5, reports{"a": noDescriptors, "b": sole, "c": {}}, "a:degraded:NoFileDescriptors b:degraded:PacketLoss")
}

func TestSymptomThatFollowsPodsIsOnlyReported(t *testing.T) {
	moved := func() (*cluster, health.Report) {
		c := newCluster(t)
		c.expect(10, reports{"a": lossy, "b": {}, "c": {}}, "a:degraded:PacketLoss")
		return c, health.Report{Symptoms: lossy.Symptoms, Workload: health.Workload{NewestPod: c.Now.Unix()}}
	}
	c, withPod := moved()
	followed := reports{"a": {}, "b": withPod, "c": {}}
	c.expect(60, followed, "b::PacketLoss")
	c.expectHold("b", health.HoldFollowed)
	c.judge = Judge{}
	c.expect(600, followed, "b::PacketLoss")
	c.expect(60, healthy, "")
	c.expect(10, followed, "b::PacketLoss")
	c.expect(1, reports{"a": {}, "b": lossy, "c": {}}, "b:degraded:PacketLoss") // the pod is gone, and the symptom is not

	c, withPod = moved()
	c.expect(int(followsWithin/time.Second), healthy, "")
	c.expect(10, reports{"a": {}, "b": withPod, "c": {}}, "b:degraded:PacketLoss")
}

func TestFencingIsNoFlapping(t *testing.T) {
	c := newCluster(t)
	for range flapLosses {
		c.expect(5, oneDead, "a:fenced:TunnelDown")
		c.setReady("a", corev1.ConditionUnknown)
		c.expect(5, oneDead, "a:fenced:TunnelDown")
		c.expect(1, healthy, "a:recovering:")
		c.setReady("a", corev1.ConditionTrue)
	}
	if c.judge.nodes["a"].flaps() {
		t.Error("the node counts as flapping")
	}
}
