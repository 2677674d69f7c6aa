package bootstrap

import (
	"slices"

	"shoal/mesh/membership"
)

// WithoutReleases names the members, also those that are down, whose version knows no releases. Such a peer would not guard release records, and
// as a leader it would neither judge a release nor follow the annotations that `peer up` writes.
func WithoutReleases(members []membership.Member) (names []string) {
	for _, m := range members {
		if m.Belongs() && !m.Tags.Releases {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}
