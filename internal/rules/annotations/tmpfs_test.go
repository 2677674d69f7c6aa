package annotations

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestTmpfsGivesNoMoreThanAnEmptyDir(t *testing.T) {
	pod := &corev1.Pod{Spec: corev1.PodSpec{Volumes: []corev1.Volume{
		{Name: "run", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}},
		{Name: "disk", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
	}}}
	for value, want := range map[string][]string{
		"run":                                  {},
		"run:mode=0700:uid=1000:gid=0:exec:ro": {"mode=0700", "uid=1000", "gid=0", "exec", "ro"},
		"run:suid":                             nil,
		"run:dev":                              nil,
		"run:bind":                             nil,
		"run:size=100%":                        nil,
		"run:mode=17777":                       nil,
		"run:mode=9":                           nil,
		"run:uid=-1":                           nil,
		"run:uid=010":                          nil,
		"run:ro:ro:ro:ro:ro:suid":              nil,
		"disk":                                 nil,
		"other":                                nil,
	} {
		pod.Annotations = map[string]string{Tmpfs: value}
		volumes, _ := TmpfsVolumes(pod.Annotations, &pod.Spec)
		if err := CheckTmpfs(pod); !reflect.DeepEqual(volumes["run"], want) || (err == nil) != (want != nil) || want == nil && len(volumes) > 0 {
			t.Errorf("%s gives %q (%v), want %q", value, volumes, err, want)
		}
	}
}
