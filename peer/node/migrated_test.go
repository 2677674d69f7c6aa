package node

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/localvolume"
)

func TestLeftoversOfMigrations(t *testing.T) {
	target := &corev1.PersistentVolume{Status: corev1.PersistentVolumeStatus{Phase: corev1.VolumeBound}}
	target.Annotations = map[string]string{localvolume.MigratedFrom: "source,elsewhere,rebound"}
	m := migrations{}
	for _, step := range []struct {
		label string
		gone  bool
		want  string
	}{{"true", false, "[]"}, {"", false, "[source]"}, {"", true, "[]"}} {
		target.Labels = map[string]string{localvolume.MigrationLabel: step.label}
		m.follow(target, step.gone)
		if got := m.leftovers(func(name string) bool { return name != "elsewhere" }, boundVolumes{"rebound": {}}); fmt.Sprint(got) != step.want {
			t.Errorf("%+v: %v", step, got)
		}
	}
}
