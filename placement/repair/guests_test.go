package repair

import (
	"slices"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
)

func TestGuestsLosePodsThatOptOut(t *testing.T) {
	namespace := func(value string) *corev1.Namespace {
		return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default", Labels: map[string]string{"shoal.io/guests": value}}}
	}
	none, _ := guest.ParseNamespaces(guest.NoNamespaces)
	label := func(f *fixture, name string) {
		node := makeNode(name, "a", f.Now)
		node.Labels[guest.Label] = "true"
		f.Put(node)
	}
	for name, change := range map[string]func(*fixture){
		"label":   func(f *fixture) { f.Put(namespace("false")) },
		"setting": func(f *fixture) { f.View.LearnGuestNamespaces(none) },
	} {
		f := newFixture(t, 2, sameZone)
		label(f, "n0")
		f.Put(makePod("on-guest", "n0", forever, ofStatefulSet))
		f.Put(makePod("on-trusted", "n1"))
		want := func(after time.Duration, actions ...string) {
			t.Helper()
			if done, _ := f.pass(after); !slices.Equal(done, actions) {
				t.Errorf("%s: %v, want %v", name, done, actions)
			}
		}
		want(time.Minute) // the namespace has not arrived yet
		f.Put(namespace("true"))
		want(time.Minute)
		change(f)
		f.Put(makePod("new", "n0", func(p *corev1.Pod) { p.CreationTimestamp = metav1.NewTime(f.Now) }))
		want(time.Second, "delete on-guest")
		want(guestGrace, "delete new")
		label(f, "n1")
		want(time.Second, "delete on-trusted")
		want(time.Second)
	}
}
