package compose

import (
	"slices"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
)

// warnOfLiveDeliveries names the services whose old pods still run when a new pod delivers changed files to their claim.
func (c *converter) warnOfLiveDeliveries() {
	for _, s := range c.services {
		if s.deployed == nil || s.job || s.GetScale() == 0 {
			continue
		}
		for _, mount := range s.container.VolumeMounts {
			delivers := func(other *service) bool {
				return (other != s || c.whyRecreate(s) == "") && other.deliversChangeTo(mount)
			}
			old, source := mountAt(&s.deployed.Spec, mount.MountPath)
			if source.PersistentVolumeClaim != nil && old.Name == mount.Name && slices.ContainsFunc(c.services, delivers) {
				c.warn(warning.Downtime, s.key("volumes"), "the changed files take effect at %s in the running pods at once, so a mistake in them "+
					"breaks those pods too until the rollback; mount code with :ro, apart from what the service writes", mount.MountPath)
			}
		}
	}
}

// deliversChangeTo reports whether the service's next pod delivers files to a mount of a claim that its deployed pods have not delivered.
func (s *service) deliversChangeTo(mount corev1.VolumeMount) bool {
	if s.deployed == nil || s.GetScale() == 0 {
		return false
	}
	return slices.ContainsFunc(s.rules, func(rule annotations.SyncRule) bool {
		overlaps := rule.Volume == mount.Name && (within(rule.Path, mount.SubPath) || within(mount.SubPath, rule.Path))
		// The name of a volume has the hash of its source.
		return overlaps && rule.From != "" && volumeNamed(&s.deployed.Spec, rule.From).Name == ""
	})
}
