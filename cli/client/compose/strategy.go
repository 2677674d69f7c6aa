package compose

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"shoal/internal/warning"
)

// The values of deploy.update_config.order.
const (
	startFirst = "start-first"
	stopFirst  = "stop-first"
)

// useVolume records a volume that ties the old and the new pod of a rolling update to one node.
func (s *service) useVolume(name string, readOnly bool) {
	s.volume = name
	s.useStorage(name, readOnly)
}

// useStorage records persistent storage that the old and the new pod of a rolling update would both have, on whichever nodes they run.
func (s *service) useStorage(name string, readOnly bool) {
	if !readOnly {
		s.written = name
	}
}

// whyRecreate says why the old pods of a service stop before a new one starts; "" if the service rolls.
//
// `order: start-first` is no consent to a second writer, because files carry it by habit, also for databases.
func (c *converter) whyRecreate(s *service) string {
	single := s.GetScale() <= 1
	switch {
	case s.exclusive != "":
		return s.exclusive
	case !ptr.Deref(s.shoal.Rolling, true):
		return extension + ".rolling is false"
	case single && s.written != "" && s.shoal.Rolling == nil:
		return "it writes to " + s.written + "; if two pods may do that at once, set `x-shoal: {rolling: true}`"
	case single && s.volume != "" && (s.update().Order == stopFirst || s.deploy.Placement.MaxReplicas == 1):
		return "its deploy section allows no second pod"
	case single && s.avoidsSurge():
		return "a second pod may not fit on the node of " + s.volume
	}
	return ""
}

// allowsSecondWriter reports whether `rolling: true` lets the only replica write beside its successor. That applies to drains too.
func (c *converter) allowsSecondWriter(s *service) bool {
	return s.GetScale() <= 1 && s.written != "" && c.whyRecreate(s) == ""
}

// mayBeOnlyWorker reports whether the only replica of a rolling service stops first unless it listens. Only its node knows that, because files
// omit the ports that other services use.
func (c *converter) mayBeOnlyWorker(s *service) bool {
	asksToRoll := s.shoal.Rolling != nil || s.update().Order == startFirst
	return s.GetScale() <= 1 && len(s.Ports)+len(s.open) == 0 && !s.hasURL() && !asksToRoll && c.whyRecreate(s) == ""
}

// avoidsSurge reports whether a further pod needs capacity on the one node that has the volume, and the file has not asked for such a pod.
func (s *service) avoidsSurge() bool {
	requests := s.container.Resources.Requests
	reserves := !requests.Cpu().IsZero() || !requests.Memory().IsZero()
	return s.volume != "" && reserves && s.update().Order != startFirst && s.shoal.Rolling == nil
}

func (c *converter) strategy(s *service) appsv1.DeploymentStrategy {
	order := s.update().Order
	if reason := c.whyRecreate(s); reason != "" {
		if ptr.Deref(s.shoal.Rolling, false) {
			c.warn(warning.Downtime, s.key(extension+".rolling"), "ignored: the old pod stops first, because %s", reason)
		} else if order == startFirst {
			c.warn(warning.Downtime, s.key("deploy.update_config.order"), "ignored: the old pod stops first, because %s", reason)
		}
		return appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	}
	// The old pod serves until the new one is ready. The Service changes only now, after the hash in the names of the Jobs: another strategy
	// must not run them again.
	if service, found := c.added["Service/"+s.name].Object.(*corev1.Service); found && s.GetScale() == 1 {
		service.Spec.PublishNotReadyAddresses = false
	}
	rolling := &appsv1.RollingUpdateDeployment{MaxSurge: s.step(), MaxUnavailable: new(intstr.FromInt32(0))}
	if order == stopFirst || s.deploy.Placement.MaxReplicas == 1 || s.avoidsSurge() {
		rolling.MaxSurge, rolling.MaxUnavailable = rolling.MaxUnavailable, rolling.MaxSurge
	} else if len(s.replicaClaims) > 0 { // a new pod needs the claims of an old one, and the file has not accepted that all stop at once
		rolling.MaxSurge, rolling.MaxUnavailable = rolling.MaxUnavailable, new(intstr.FromInt32(1))
	}
	return appsv1.DeploymentStrategy{Type: appsv1.RollingUpdateDeploymentStrategyType, RollingUpdate: rolling}
}

// hasOneNode reports whether something ties the old and the new pods of a service together.
func (s *service) hasOneNode() bool { return cmp.Or(s.exclusive, s.volume) != "" }
