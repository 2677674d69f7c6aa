package plan

import (
	"math"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// A grace period that overflows a time.Duration must not kill the container at once.
func TestGracePeriodDoesNotOverflow(t *testing.T) {
	for _, n := range []int64{1e10, math.MaxInt64} {
		pod := &corev1.Pod{Spec: corev1.PodSpec{TerminationGracePeriodSeconds: new(n)}}
		probe := &corev1.Probe{TerminationGracePeriodSeconds: new(n)}
		deleted := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{DeletionTimestamp: new(metav1.Now()), DeletionGracePeriodSeconds: new(n)}}
		for _, grace := range []time.Duration{podGrace(pod), graceOf(pod, probe), podGrace(deleted)} {
			if grace < 365*24*time.Hour {
				t.Errorf("%d seconds are %s", n, grace)
			}
		}
	}
}
