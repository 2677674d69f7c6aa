package pods_test

import (
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func TestSurvivedOOMKillIsReportedOnce(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		limited := newPod("limited")
		limited.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}
		expect := func(when string, want int) {
			t.Helper()
			after(time.Minute)
			if all, named := r.cluster.eventCount("Warning ProcessOOMKilled"), r.cluster.eventCount("limit of 64Mi"); all != want || named != want {
				t.Errorf("%s: %d events, of which %d name the limit; want %d", when, all, named, want)
			}
		}
		r.start(limited, newPod("unlimited"))
		expect("without a kill", 0)
		r.engine.OOMKills.Add(2)
		expect("after two kills", 1)
		r.stop()
		r.start(limited)
		expect("after a restart of the peer", 1)
		r.engine.OOMKills.Add(1)
		expect("after another kill", 2)
	})
}
