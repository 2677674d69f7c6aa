package dataplane

import (
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/visitors"
	"shoal/mesh/membership"
)

// TestProxyHealth asks as a load balancer does: clients are sent elsewhere from a node whose rules are old, and from one that is about to go.
func TestProxyHealth(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h ProxyHealth
		check := func(when string, healthz, livez int) {
			t.Helper()
			for path, want := range map[string]int{"/healthz": healthz, "/livez": livez} {
				answer := httptest.NewRecorder()
				h.Handler().ServeHTTP(answer, httptest.NewRequest("GET", path, nil))
				if answer.Code != want {
					t.Errorf("%s: %s answers %d, want %d: %s", when, path, answer.Code, want, answer.Body)
				}
			}
		}
		check("at the start", 200, 200)
		h.setBehind(true)
		time.Sleep(maxBehind - time.Second)
		h.setBehind(true) // tried again
		check("when the kernel has refused something for less than a minute", 200, 200)
		time.Sleep(time.Second)
		check("when it still does", 503, 503)
		h.setBehind(false)
		check("when it has taken everything", 200, 200)
		node := &corev1.Node{Spec: corev1.NodeSpec{Taints: []corev1.Taint{{Key: "ToBeDeletedByClusterAutoscaler"}}}}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		h.setNode(node, false)
		check("when the autoscaler is about to remove the node", 503, 200)
		node.Spec.Taints = nil
		h.setNode(node, false)
		check("when it has thought better of it", 200, 200)
		h.setCutOff(true)
		check("when it is cut off", 503, 200)
		h.setCutOff(false)
		node.Spec.Unschedulable = true
		h.setNode(node, false)
		check("under a plain cordon", 200, 200)
		node.Annotations = map[string]string{visitors.WithdrawnAnnotation: ""}
		h.setNode(node, false)
		check("before a reboot", 503, 200)
		node.Annotations = nil
		h.setNode(node, true)
		check("when the node is gone", 503, 200)
	})
}

func TestOnlyAMinorityIsCutOff(t *testing.T) {
	self := membership.Member{Status: membership.Alive}
	failed := membership.Member{Name: "failed", Status: membership.Failed}
	restarting := membership.Member{Name: "restarting", Status: membership.Failed}
	guest := membership.Member{Name: "failed", Status: membership.Failed, Guest: true}
	for name, c := range map[string]struct {
		members []membership.Member
		want    bool
	}{
		"one of three":        {[]membership.Member{self, failed, failed}, true},
		"one of two":          {[]membership.Member{self, failed}, false},
		"a restart":           {[]membership.Member{self, failed, restarting}, false},
		"guests do not count": {[]membership.Member{self, guest, guest}, false},
	} {
		if isMinority(c.members, map[string]bool{"failed": true}) != c.want {
			t.Errorf("%s: want %t", name, c.want)
		}
	}
}
