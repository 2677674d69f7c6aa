package annotations

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestSeedVolumeKinds(t *testing.T) {
	for name, c := range map[string]struct {
		source corev1.VolumeSource
		seeds  bool
	}{
		"a claim":           {corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{}}, true},
		"an emptyDir":       {corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, true},
		"a read-only claim": {corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ReadOnly: true}}, false},
		"a host path":       {corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{}}, false},
	} {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{Seed: "data"}}}
		pod.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: c.source}, {Name: "other", VolumeSource: c.source}}
		if err := CheckSeed(pod); Seeds(pod, "data") != c.seeds || Seeds(pod, "other") || (err == nil) != c.seeds {
			t.Errorf("%s: seeded is %t, the warning %v", name, Seeds(pod, "data"), err)
		}
	}
	set := &appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{Seed: "data"}}}
	set.Spec.VolumeClaimTemplates = []corev1.PersistentVolumeClaim{{ObjectMeta: metav1.ObjectMeta{Name: "data"}}}
	if err := CheckSeed(set); err == nil || !strings.Contains(err.Error(), "move it") {
		t.Errorf("on the workload: %v", err)
	}
	set.Spec.Template.Annotations = set.Annotations
	if err := CheckSeed(set); err != nil {
		t.Errorf("a claim template: %v", err)
	}
}
