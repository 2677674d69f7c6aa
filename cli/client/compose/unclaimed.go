package compose

import (
	"fmt"
	"slices"
	"strings"

	"shoal/internal/rules/composepod"
)

// findUnclaimed finds the replicas that `peer scale` or an autoscaler has added beyond the claims, and that the file now counts. The user
// expects their files to stay, but their successors start on empty claims.
func (c *converter) findUnclaimed() {
	c.result.Unclaimed = map[string][]Finding{}
	for _, s := range c.services {
		if s.deployed == nil || len(s.replicaClaims) == 0 {
			continue
		}
		for _, mount := range s.container.VolumeMounts {
			target := mount.MountPath
			if _, source := mountAt(&s.pod.Spec, target); composepod.FirstReplicaClaim(source) == "" || mount.ReadOnly {
				continue
			}
			pods := s.deployed.unclaimedAt(target)
			if len(pods) == 0 || s.GetScale() <= len(s.deployed.Replicas)-len(pods) {
				continue
			}
			c.result.Unclaimed[s.workload] = append(c.result.Unclaimed[s.workload], Finding{
				Key:     s.key("volumes"),
				Message: fmt.Sprintf("what the service wrote to %s has no claim in %s, so the restart deletes it", target, strings.Join(pods, ", ")),
				Remedy:  fmt.Sprintf("first save it with `peer compose cp %s:%s DESTINATION`, %s", s.Name, target, fromEachPod),
			})
		}
	}
}

// unclaimedAt names the replicas that were given no claim for a target.
func (w *Workload) unclaimedAt(target string) (pods []string) {
	for _, pod := range w.Replicas {
		if _, source := mountAt(&pod.Spec, target); composepod.FirstReplicaClaim(source) != "" {
			pods = append(pods, pod.Name)
		}
	}
	slices.Sort(pods)
	return pods
}
