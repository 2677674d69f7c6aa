package annotations

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

func TestCheckAllPorts(t *testing.T) {
	for _, c := range []struct {
		value string
		spec  corev1.ServiceSpec
		want  string
	}{
		{"true", corev1.ServiceSpec{}, ""},
		{"false", corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone}, ""},
		{"on", corev1.ServiceSpec{}, "unknown value"},
		{"true", corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone}, "no effect"},
		{"true", corev1.ServiceSpec{SessionAffinity: corev1.ServiceAffinityClientIP}, "sessionAffinity"},
	} {
		err := CheckAllPorts(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{AllPorts: c.value}}, Spec: c.spec})
		if (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
