package bootstrap

import (
	"slices"
	"testing"

	"shoal/mesh/membership"
)

func TestPeersWithoutReleasesAreNamed(t *testing.T) {
	names := WithoutReleases([]membership.Member{
		{Name: "new", Tags: membership.Tags{Releases: true}}, {Name: "old", Tags: membership.Tags{PodGroups: true}},
		{Name: "down", Status: membership.Failed}, {Name: "gone", Status: membership.Left},
	})
	if !slices.Equal(names, []string{"down", "old"}) {
		t.Errorf("named are %q", names)
	}
}

func TestPeersWithoutPreviewsAreNamed(t *testing.T) {
	names := WithoutPreviews([]membership.Member{
		{Name: "new", Tags: membership.Tags{Previews: true}}, {Name: "old", Tags: membership.Tags{Releases: true}},
		{Name: "down", Status: membership.Failed}, {Name: "gone", Status: membership.Left},
	})
	if !slices.Equal(names, []string{"down", "old"}) {
		t.Errorf("named are %q", names)
	}
}
