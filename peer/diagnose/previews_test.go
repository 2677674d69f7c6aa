package diagnose

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/preview"
	"shoal/peer/state/feed"
)

func TestPreviewsAreSilenced(t *testing.T) {
	c := cluster{}
	for name, left := range map[string]time.Duration{"live": time.Hour, "expired": -time.Hour, "shop": time.Hour} {
		meta := metav1.ObjectMeta{Name: name, Annotations: map[string]string{preview.ExpiresAnnotation: now.Add(left).Format(time.RFC3339)}}
		if name != "shop" {
			meta.Labels = map[string]string{preview.ParentLabel: "shop"}
		}
		c[feed.Namespaces+name] = &corev1.Namespace{ObjectMeta: meta}
		add(c, kindService, name, "lost", &corev1.Service{Spec: corev1.ServiceSpec{Selector: map[string]string{"app": "none"}}})
	}
	problems := c.snapshot().Problems()
	if len(problems) != 3 {
		t.Fatalf("the problems are %v", problems)
	}
	for _, problem := range problems {
		if silenced := !problem.SilencedUntil.IsZero(); silenced != (problem.Namespace == "live") {
			t.Errorf("%s is silenced until %v", problem.Summary, problem.SilencedUntil)
		}
	}
}
