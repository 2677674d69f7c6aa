package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/warning"
)

// A deployed service may lack a pin that it would get today, or fail a check: the cluster has changed since, or the conversion did not know
// the nodes. Such a service is neither refused nor restarted. It gets a warning.

// refuseNew refuses a key, or warns if the cluster already runs what the key asks for.
func (c *converter) refuseNew(isDeployed bool, key, remedy, format string, args ...any) {
	if isDeployed {
		c.warn(warning.Unavailable, key, "%s; %s", fmt.Sprintf(format, args...), remedy)
	} else {
		c.refuse(key, remedy, format, args...)
	}
}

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

// hasArchitectures reports whether a service is deployed for exactly some architectures.
func (s *service) hasArchitectures(wanted []string) bool {
	return slices.ContainsFunc(s.deployed.requirements(corev1.LabelArchStable), func(r corev1.NodeSelectorRequirement) bool {
		return r.Operator == corev1.NodeSelectorOpIn && slices.Equal(r.Values, wanted)
	})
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

// hasPublicPort reports whether a service is deployed with a port on every node.
func (c *converter) hasPublicPort(s *service, port corev1.ServicePort) bool {
	old := c.namespaceService(s.name + publicSuffix)
	return old != nil && old.Labels[ProjectLabel] == c.release && slices.ContainsFunc(old.Spec.Ports, func(other corev1.ServicePort) bool {
		return other.Port == port.Port && other.Protocol == port.Protocol
	})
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
