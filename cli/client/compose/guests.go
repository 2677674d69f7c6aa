package compose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/warning"
)

func (c *converter) isGuest(node string) bool {
	return slices.ContainsFunc(c.Cluster.Nodes, func(n Node) bool { return n.Name == node && n.Guest })
}

// convertForGuest adapts a service that must run on a node, if that node is a guest.
func (c *converter) convertForGuest(s *service, node string) {
	if !c.isGuest(node) {
		return
	}
	if c.Cluster.NoGuests != "" {
		c.refuse(s.key(""), "create the namespace if it is missing, and let it opt in, by default with the label shoal.io/guests=true",
			"%s is a guest, and %s", node, c.Cluster.NoGuests)
	}
	if s.deployed.pin() == node && s.keepsImage() && len(s.deployed.Spec.Tolerations) == 0 {
		c.warn(warning.Downtime, s.key(""), "until its image changes, the service's pod may be replaced while the guest %s is cut off", node)
	} else {
		// The pod can run nowhere else, so replacing it while the guest is cut off would only restart it.
		for _, taint := range []string{corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable} {
			s.pod.Spec.Tolerations = append(s.pod.Spec.Tolerations,
				corev1.Toleration{Key: taint, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute})
		}
	}
	if len(s.public) > 0 {
		c.warn(warning.Unavailable, s.key("ports"),
			"the guest %s does not serve these ports itself; a port with `mode: host` is open on the guest instead", node)
	}
	if len(s.container.EnvFrom)+len(s.container.Env) > 0 ||
		slices.ContainsFunc(s.pod.Spec.Volumes, func(v corev1.Volume) bool { return v.Secret != nil }) {
		c.warn(warning.Unavailable, s.key(""), "after a reboot, the guest %s starts the service only when it reaches the cluster: variables and "+
			"single files are Secrets, which a guest does not store", node)
	}
}
