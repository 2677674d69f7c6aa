package doctest

import (
	"slices"
	"testing"
)

func TestAnchorsAreGitHubs(t *testing.T) {
	p := readPage("a.md", "# Back up and restore\n```\n# no heading\n```\n## `peer sim`: what if?\n## Open\n## Open\n")
	if want := []string{"back-up-and-restore", "peer-sim-what-if", "open", "open-1"}; !slices.Equal(p.Anchors, want) {
		t.Errorf("anchors are %q, not %q", p.Anchors, want)
	}
}
