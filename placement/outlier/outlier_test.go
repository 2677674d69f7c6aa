package outlier

import (
	"fmt"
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
	dead = symptom(health.TunnelDown, health.Critical)
	slow = symptom(health.DiskSlow, health.Serious)
)

// cluster has the full peers a, b and c, and the guests x, y and z.
type cluster struct {
	*world.World
	t     *testing.T
	judge Judge
	off   bool
	unfit map[string]string
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{World: world.New(), t: t}
	for _, name := range strings.Fields("a b c x y z") {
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
		judged := c.judge.Look(c.View, all, !c.off, c.Now)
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
	if c.expect(int(forgiveAfter/time.Second), healthy, ""); len(c.judge.nodes) > 0 {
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
	if flap("a"); len(c.unfit) != 1 || c.unfit["a"] == "" {
		t.Errorf("one node flaps, and unfit are %v", c.unfit)
	}
	if flap("b"); len(c.unfit) != 0 {
		t.Errorf("most nodes flap, and unfit are %v", c.unfit)
	}
}
