package plan

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/runtime/engine"
)

func TestUserNameAnnotation(t *testing.T) {
	nonRoot := corev1.PodSecurityContext{RunAsNonRoot: new(true)}
	for _, c := range []struct {
		value, container string
		context          corev1.PodSecurityContext
		want, failure    string
	}{
		{value: "www-data:staff", container: "app", want: "www-data:staff"},
		{value: "www-data", container: "init"},
		{value: "www-data,init=root", container: "init", want: "root"},
		{value: "root", container: "app", context: corev1.PodSecurityContext{RunAsUser: new(int64(1000))}},
		{value: "1000", container: "app", context: nonRoot, want: "1000"},
		// The image's user is not root, and must not vouch for the annotation's.
		{value: "root", container: "app", context: nonRoot, failure: "cannot verify"},
		{value: "0:1000", container: "app", context: nonRoot, failure: "as root"},
		{value: "a:b:c", container: "app", failure: annotations.User},
	} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{SecurityContext: &c.context, Containers: []corev1.Container{{Name: "app"}}}}
		pod.Annotations = map[string]string{annotations.User: c.value}
		s, err := SecurityOf(pod, &corev1.Container{Name: c.container}, engine.Image{User: "65532"}, "")
		if (err == nil) != (c.failure == "") || err == nil && s.UserName != c.want || err != nil && !strings.Contains(err.Error(), c.failure) {
			t.Errorf("%+v: got %q, %v", c, s.UserName, err)
		}
	}
}
