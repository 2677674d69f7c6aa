package bootstrap

import (
	"slices"

	"shoal/mesh/membership"
)

// WithoutPodGroups names the members whose version does not support pod groups. Members that are down are included: any may later lead a shard.
func WithoutPodGroups(members []membership.Member) (names []string) {
	for _, m := range members {
		if m.Belongs() && !m.Tags.PodGroups {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}
