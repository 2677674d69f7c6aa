package node

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
	"shoal/runtime/capacity"
	"shoal/runtime/engine"
)

// feederObjects are a feeder's objects, or with *failure its error.
func feederObjects(failure *error) engine.Objects {
	return engine.Objects{
		ConfigMap: func(_ context.Context, _, name string) (*corev1.ConfigMap, error) {
			if name == "optional" && *failure == nil {
				return nil, apierrors.NewNotFound(corev1.Resource("configmaps"), name)
			}
			return &corev1.ConfigMap{Data: map[string]string{"of": name}}, *failure
		},
		Secret: func(context.Context, string, string) (*corev1.Secret, error) {
			return &corev1.Secret{Type: "confidential"}, *failure
		},
		PersistentVolumeClaim: func(context.Context, string, string) (*corev1.PersistentVolumeClaim, error) {
			return &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pvc-1"}}, *failure
		},
		PersistentVolume: func(context.Context, string) (*corev1.PersistentVolume, error) {
			return &corev1.PersistentVolume{}, *failure
		},
	}
}

func TestLastReadServesWithoutAFeederAndAfterAReboot(t *testing.T) {
	ctx, file, log := t.Context(), filepath.Join(t.TempDir(), "node", "objects.json"), slog.New(slog.DiscardHandler)
	named := func(name string) corev1.LocalObjectReference { return corev1.LocalObjectReference{Name: name} }
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "till"}, Spec: corev1.PodSpec{
		Volumes: []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}}},
		Containers: []corev1.Container{{EnvFrom: []corev1.EnvFromSource{
			{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: named("settings")}},
			{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: named("optional")}},
			{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: named("password")}},
		}}},
	}}
	// readable lists what can be read, or is known to be missing.
	readable := func(o engine.Objects) string {
		var names []string
		note := func(name string, err error) {
			if err == nil || name == "optional" && apierrors.IsNotFound(err) {
				names = append(names, name)
			}
		}
		for _, name := range []string{"settings", "optional", "unused"} {
			got, err := o.ConfigMap(ctx, "shop", name)
			note(name, err)
			if err == nil && got.Data["of"] != name {
				t.Errorf("ConfigMap %s is %v", name, got)
			}
		}
		_, err := o.Secret(ctx, "shop", "password")
		note("password", err)
		_, err = o.PersistentVolumeClaim(ctx, "shop", "till-data")
		note("claim", err)
		_, err = o.PersistentVolume(ctx, "pvc-1")
		note("volume", err)
		return strings.Join(names, " ")
	}
	expect := func(when string, o engine.Objects, want string) {
		t.Helper()
		if got := readable(o); got != want {
			t.Errorf("%s: %q is readable, want %q", when, got, want)
		}
	}
	var failure error
	running := openLastRead(file, log)
	objects := running.behind(feederObjects(&failure))
	expect("connected", objects, "settings optional unused password claim volume")
	if err := running.keepOnly([]*corev1.Pod{pod}); err != nil {
		t.Fatal(err)
	}
	failure = apierrors.NewForbidden(corev1.Resource("secrets"), "password", errors.New("no pod uses it"))
	expect("forbidden", objects, "")
	failure = errNoFeeder
	expect("cut off", objects, "settings optional password claim volume")
	expect("rebooted", openLastRead(file, log).behind(feederObjects(&failure)), "settings optional claim volume")
	if text, err := os.ReadFile(file); err != nil || strings.Contains(string(text), "confidential") {
		t.Errorf("on disk: %s, %v", text, err)
	}
	if err := running.keepOnly(nil); err != nil {
		t.Fatal(err)
	}
	expect("without the pod", objects, "")
	if err := os.WriteFile(file, []byte(`{"configmaps/shop/sett`), 0o600); err != nil {
		t.Fatal(err)
	}
	expect("with a damaged file", openLastRead(file, log).behind(feederObjects(&failure)), "")
}

// stubbornFeeder registers a Node without its annotations.
type stubbornFeeder struct{ sent []*corev1.Node }

func (*stubbornFeeder) Connected() bool { return true }

func (f *stubbornFeeder) Post(_ context.Context, _ string, body, answer any) error {
	sent := body.(*corev1.Node)
	f.sent = append(f.sent, sent)
	*answer.(*corev1.Node) = corev1.Node{ObjectMeta: metav1.ObjectMeta{UID: "1", Labels: sent.Labels}}
	return nil
}

func TestGuestRegistersOnlyAfterAChange(t *testing.T) {
	var g guestStatus
	feeder, stored := &stubbornFeeder{}, &corev1.Node{}
	want := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"a": "1"}, Annotations: map[string]string{"ignored": "1"}}}
	for _, step := range []struct {
		name   string
		change func()
		calls  int
	}{
		{"at first", func() {}, 1},
		{"unchanged", func() { want.Status.Images = []corev1.ContainerImage{{}} }, 1},
		{"another MTU", func() { g.mtu.Store(1400) }, 2},
		{"a label was removed", func() { stored = &corev1.Node{ObjectMeta: metav1.ObjectMeta{UID: "1"}} }, 3},
		{"the Node was deleted", func() { stored = &corev1.Node{} }, 4},
		{"unchanged again", func() {}, 4},
		{"a problem", func() { g.topics.Store(new("clock")) }, 5},
		{"the problem is over", func() { g.topics.Store(new("")) }, 6},
		{"unchanged at last", func() {}, 6},
	} {
		step.change()
		var err error
		if stored, err = g.register(t.Context(), feeder, stored, want); err != nil || len(feeder.sent) != step.calls {
			t.Fatalf("%s: %d calls, %v; want %d", step.name, len(feeder.sent), err, step.calls)
		}
	}
	if got := feeder.sent[3].Annotations[records.MTUAnnotation]; got != "1400" {
		t.Errorf("the MTU is %q", got)
	}
}

func TestRestartedGuestKeepsItsProblemsUntilItHasChecked(t *testing.T) {
	var g guestStatus
	feeder := &stubbornFeeder{}
	stored := &corev1.Node{ObjectMeta: metav1.ObjectMeta{UID: "1", Annotations: map[string]string{records.ProblemsAnnotation: "clock"}}}
	published := func() string {
		if _, err := g.register(t.Context(), feeder, stored, &corev1.Node{}); err != nil {
			t.Fatal(err)
		}
		return feeder.sent[len(feeder.sent)-1].Annotations[records.ProblemsAnnotation]
	}
	if got := published(); got != "clock" {
		t.Errorf("before the first check, the guest publishes %q", got)
	}
	g.topics.Store(new(""))
	if got := published(); got != "" {
		t.Errorf("after a check without findings, the guest publishes %q", got)
	}
}

func TestGuestBacksOffAndReportsALastingRefusal(t *testing.T) {
	var g guestStatus
	refused, first := errors.New("refused"), 200*time.Millisecond
	if wait := g.note(refused, first); wait != first || g.problem.Load() != nil {
		t.Errorf("one failure: waits %s, problem %v", wait, g.problem.Load())
	}
	var wait time.Duration
	for range 10 {
		wait = g.note(refused, first)
	}
	if wait != statusInterval || g.problem.Load() == nil {
		t.Errorf("many failures: waits %s, problem %v", wait, g.problem.Load())
	}
	g.note(nil, statusInterval)
	if g.problem.Load() != nil || g.note(refused, first) != first {
		t.Error("a success does not clear the problem and the pause")
	}
}

func TestGuestTellsALeaderOfOtherShardsPods(t *testing.T) {
	b := newBindings("shop")
	b.note(1, &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "bound"}, Spec: corev1.PodSpec{NodeName: "shop"}}, false)
	b.noteMirrorShard("tools", 2)
	held := []capacity.Reservation{{PodUID: "bound"}, {PodUID: "static", Namespace: "tools"}, {PodUID: "granted"}}
	foreign := func(shard uint64, asked ...capacity.Reservation) (uids []types.UID) {
		for _, reservation := range b.foreign(noderpc.ReserveRequest{Shard: shard, Reservations: asked}, held) {
			uids = append(uids, reservation.PodUID)
		}
		return uids
	}
	if got := foreign(2, held[2]); !slices.Equal(got, []types.UID{"bound"}) {
		t.Errorf("for shard 2: %v", got)
	}
	if got := foreign(1); !slices.Equal(got, []types.UID{"static", "granted"}) {
		t.Errorf("for shard 1: %v", got)
	}
}
