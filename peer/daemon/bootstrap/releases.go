package bootstrap

import (
	"slices"

	"shoal/mesh/membership"
)

// WithoutReleases names the members, including those that are down, whose version does not support releases. Such a peer would not protect
// release records, and as a leader it would neither judge a release nor act on the annotations that `peer up` writes.
func WithoutReleases(members []membership.Member) (names []string) {
	for _, m := range members {
		if m.Belongs() && !m.Tags.Releases {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}

// WithoutPreviews names the members, including those that are down, whose version does not support previews. The API of such a peer would not
// confine a preview, and as the meta leader the peer would not delete one.
func WithoutPreviews(members []membership.Member) (names []string) {
	for _, m := range members {
		if m.Belongs() && !m.Tags.Previews {
			names = append(names, m.Name)
		}
	}
	slices.Sort(names)
	return names
}
