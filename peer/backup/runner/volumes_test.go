package runner

import (
	"fmt"
	"slices"
	"strings"
	"testing"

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
