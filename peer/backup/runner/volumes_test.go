package runner

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/manifest"
)

func TestGroupsShareAPod(t *testing.T) {
	var bound []manifest.Bound
	for name := range strings.FieldsSeq("a b c d live off") {
		b := manifest.Bound{Item: backupplan.Item{Name: "ns/" + name, Kind: backupplan.Local, Node: "n"}, Live: name == "live"}
		if name == "off" {
			b.Outcome = backupplan.LeftOut
		}
		bound = append(bound, b)
	}
	var pods []corev1.Pod
	for _, claims := range []string{"a live off", "c b", "a b", "d"} {
		pod := corev1.Pod{Spec: corev1.PodSpec{NodeName: "n"}, ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", OwnerReferences: []metav1.OwnerReference{{UID: "set", Controller: new(true)}},
		}}
		for claim := range strings.FieldsSeq(claims) {
			source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
			pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: source})
		}
		pods = append(pods, pod)
	}
	var got []string
	for _, g := range groups(bound, pods) {
		var names []string
		for _, b := range g.volumes {
			names = append(names, b.Name)
		}
		got = append(got, fmt.Sprint(slices.Sorted(slices.Values(names)), slices.Contains(g.locks, "controller set")))
	}
	if want := []string{"[ns/a ns/b ns/c] true", "[ns/d] true", "[ns/live] false"}; !slices.Equal(got, want) {
		t.Errorf("the groups are %q, want %q", got, want)
	}
}

// A limit of 0 would mean a backup without a pause, and so without consistency.
func TestOrderHasThePauseLimit(t *testing.T) {
	for _, test := range []struct {
		setting, want time.Duration
		live          bool
	}{{want: 5 * time.Second}, {setting: time.Minute, want: time.Minute}, {setting: time.Minute, live: true}} {
		r := &run{Runner: &Runner{Now: time.Now}, settings: backupplan.Settings{MaxPause: test.setting}}
		volume := manifest.Bound{Live: test.live, Claim: &corev1.PersistentVolumeClaim{}, PV: &corev1.PersistentVolume{}}
		volume.PV.Spec.Local = &corev1.LocalVolumeSource{}
		if got := r.order([]manifest.Bound{volume}, &corev1.Node{}).Job.MaxPause; got != test.want {
			t.Errorf("%+v: the limit is %s", test, got)
		}
	}
}
