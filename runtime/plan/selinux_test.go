package plan

import (
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
)

func TestSELinuxLabelIsCompleteOrAbsent(t *testing.T) {
	for options, want := range map[corev1.SELinuxOptions]string{
		{}:                                     "",
		{Level: "s0:c1,c2"}:                    "",
		{Type: "spc_t"}:                        "", // Compose's label:disable
		{Type: "container_t"}:                  "system_r:container_t:s0",
		{Role: "r", Type: "t", Level: "s0:c1"}: "r:t:s0:c1",
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{SecurityContext: &corev1.PodSecurityContext{SELinuxOptions: &options}}}
		if s, err := SecurityOf(pod, &corev1.Container{}, engine.Image{}, ""); err != nil || s.SELinux != want {
			t.Errorf("%+v: %q, %v", options, s.SELinux, err)
		}
	}
}
