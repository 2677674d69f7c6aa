package detour

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	health "shoal/internal/rules/nodehealth"
	"shoal/placement/internal/world"
)

type reports = map[string]health.Report

func down(others ...string) health.Report {
	report := health.Report{Links: map[string]health.LinkFault{}}
	for _, other := range others {
		report.Links[other] = health.LinkDown
	}
	return report
}

// TestPlan takes the nodes a to d through a series of records. A node reports nothing wrong unless a step says otherwise.
func TestPlan(t *testing.T) {
	w := world.New()
	for name := range strings.FieldsSeq("a b c d") {
		w.Put(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}})
	}
	dead := health.Report{Symptoms: map[health.Cause]health.Level{health.TunnelDown: health.Serious}}
	for _, step := range []struct {
		what           string
		reports        reports
		silent, relays string
		off            bool
		want           string
	}{
		{what: "healthy"},
		{what: "the other end may be dead", reports: reports{"a": down("b")}, silent: "b"},
		{what: "the other end's whole tunnel is dead", reports: reports{"a": down("b"), "b": dead}},
		{what: "nonsense from a guest", reports: reports{"a": {Links: map[string]health.LinkFault{"a": "Down", "b": "?", "nobody": "Down"}}}},
		{what: "one way", reports: reports{"a": down("b")}, relays: "a b d", want: "a-b:d"},
		{what: "both ways, and a further relay", reports: reports{"a": down("b"), "b": down("a")}, want: "a-b:d b-a:d"},
		{what: "a new leader has no records yet", silent: "a b c d", want: "a-b:d b-a:d"},
		{what: "the relay's own link fails", reports: reports{"a": down("b"), "d": down("b")}, want: "a-b:c d-b:c"},
		{what: "two nodes are left", reports: reports{"a": down("b")}, relays: "a b", want: "a-b:NoRelay"},
		{what: "the setting is off", reports: reports{"a": down("b")}, off: true, want: "a-b:SettingOff"},
		{what: "a black hole", reports: reports{"a": {Links: map[string]health.LinkFault{"b": health.LinkDropsLarge}}}, want: "a-b:"},
		{what: "repaired"},
	} {
		in := Input{View: w.View, Reports: reports{}, Act: !step.off, Now: w.Now}
		in.Relays = func() []string { return strings.Fields(cmp.Or(step.relays, "a b c d")) }
		for name := range strings.FieldsSeq("a b c d") {
			if !strings.Contains(step.silent, name) {
				in.Reports[name] = step.reports[name]
			}
		}
		for _, change := range Plan(in) {
			w.View.Upsert(change.Object)
		}
		var got []string
		for _, n := range w.View.Nodes() {
			for _, link := range health.LinksOf(n.Object) {
				got = append(got, fmt.Sprintf("%s-%s:%s%s", n.Name, link.Node, link.Via, link.Held))
			}
		}
		if strings.Join(got, " ") != step.want {
			t.Errorf("%s: the links are %v, want %s", step.what, got, step.want)
		}
		in.Now = in.Now.Add(time.Minute)
		if again := Plan(in); len(again) > 0 {
			t.Errorf("%s: a second plan has %d changes", step.what, len(again))
		}
	}
}
