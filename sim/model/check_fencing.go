package model

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/containerd/fence"
)

// fencingCheck verifies what leaders rely on when they replace a StatefulSet pod: shortly after a machine's last successful lease renewal, the
// machine runs no such pod unless something else protects it. The identity checker sees only the consequences of a violation.
type fencingCheck struct{}

// fencingBound is the watchdog's timeout plus the interval between its checks.
const fencingBound = fence.KillAfter + 750*time.Millisecond

func (fencingCheck) check(m *Model) {
	for _, n := range m.nodes {
		if !n.up || n.paused || m.now-n.heartbeat <= fencingBound {
			continue
		}
		for _, uid := range n.podUIDs() {
			if c := n.pods[uid]; c.identity && c.running && !c.overdue && !m.protected(c.pod) {
				c.overdue = true
				m.violate(checkerFencing, "%s still runs %s/%s, %s after its lease was renewed last", n.name, c.pod.Namespace, c.pod.Name, m.now-n.heartbeat)
			}
		}
	}
}

// protected reports whether a pod may outlive its node's lease: it has a replicated or node-local volume, or it is never evicted from an
// unreachable node. It does not call package fencing, so that it notices if that rule is widened.
func (m *Model) protected(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Spec.Volumes, func(v corev1.Volume) bool {
		if v.PersistentVolumeClaim == nil {
			return false
		}
		_, volume := m.boundClaim(pod.Namespace, v.PersistentVolumeClaim.ClaimName)
		return volume != nil && volume.Spec.NodeAffinity != nil
	}) || slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool {
		return (t.Key == "" || t.Key == corev1.TaintNodeUnreachable) && t.Effect != corev1.TaintEffectNoSchedule && t.TolerationSeconds == nil
	})
}
