package compose

import (
	"cmp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// A deployed service may lack a pin that it would get today: the cluster has changed since, or the conversion did not know the nodes.
// A pin that only helps its pods to start waits for the next restart, because a changed pod would also run the project's Jobs again.
// No check depends on whether a service is deployed: what is refused for a new service is refused for a deployed one.

// keepsImage reports whether a service is deployed with its present image. A new image restarts the service anyway.
func (s *service) keepsImage() bool {
	return s.deployed != nil && slices.ContainsFunc(s.deployed.Spec.Containers, func(old corev1.Container) bool {
		return old.Image == s.container.Image
	})
}

// requirements returns what a workload, which may be nil, requires of a label of its nodes, or of all labels for "".
func (w *Workload) requirements(label string) (found []corev1.NodeSelectorRequirement) {
	if w == nil || w.Spec.Affinity == nil || w.Spec.Affinity.NodeAffinity == nil {
		return nil
	}
	required := cmp.Or(w.Spec.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution, &corev1.NodeSelector{})
	for _, term := range required.NodeSelectorTerms {
		for _, requirement := range term.MatchExpressions {
			if requirement.Key == label || label == "" {
				found = append(found, requirement)
			}
		}
	}
	return found
}

// pin returns the only node that may run a workload, or "". The workload may be nil.
func (w *Workload) pin() string {
	for _, requirement := range w.requirements(corev1.LabelHostname) {
		if requirement.Operator == corev1.NodeSelectorOpIn && len(requirement.Values) == 1 {
			return requirement.Values[0]
		}
	}
	return ""
}

// ignoresArchitecture reports whether a service runs its present image without being kept to the image's architectures.
func (s *service) ignoresArchitecture() bool {
	constraints := strings.Count(strings.Join(s.deploy.Placement.Constraints, " "), "node.platform.arch")
	return s.keepsImage() && len(s.deployed.requirements(corev1.LabelArchStable)) <= constraints
}

// hasHostPort reports whether a service is deployed with a port on one address, and x-shoal.host does not move it.
func (s *service) hasHostPort(port corev1.ContainerPort) bool {
	if s.deployed == nil || s.shoal.Host != "" && s.shoal.Host != s.deployed.pin() {
		return false
	}
	return slices.ContainsFunc(s.deployed.Spec.Containers, func(old corev1.Container) bool { return slices.Contains(old.Ports, port) })
}

// deployedUser returns the last workload of a service that mounts an entry of service.shared, or nil. It prefers the service itself.
func (c *converter) deployedUser(s *service, hostPath string) *Workload {
	mounts := func(w *Workload) bool {
		return w != nil && slices.ContainsFunc(w.Spec.Volumes, func(v corev1.Volume) bool {
			return v.HostPath != nil && hostPathPrefix+v.HostPath.Path == hostPath
		})
	}
	if mounts(s.deployed) {
		return s.deployed
	}
	for _, other := range c.services {
		if !other.global && mounts(other.deployed) && slices.Contains(other.shared, hostPath) {
			return other.deployed
		}
	}
	return nil
}

// whereabouts ends a warning with the nodes of a workload's pods.
func (w *Workload) whereabouts() string {
	if len(w.Nodes) == 0 {
		return ""
	}
	return ", at present " + strings.Join(slices.Sorted(slices.Values(w.Nodes)), " and ")
}
