package lists

import "testing"

func TestListsCollectOnlyTheirOwnGarbage(t *testing.T) {
	const mib = 1 << 20
	start := heap{allocated: 1000 * mib}
	for name, test := range map[string]struct {
		now  heap
		want bool
	}{
		"a short list on a peer with old garbage": {heap{allocated: 1010 * mib, live: 60 * mib, objects: 200 * mib}, false},
		"a long list":                         {heap{allocated: 1040 * mib, live: 60 * mib, objects: 100 * mib}, true},
		"a long list just after a collection": {heap{allocated: 1500 * mib, live: 60 * mib, objects: 59 * mib}, false},
		"little garbage for a large store":    {heap{allocated: 1100 * mib, live: 1000 * mib, objects: 1100 * mib}, false},
		"a fifth of a large store":            {heap{allocated: 1201 * mib, live: 1000 * mib, objects: 1201 * mib}, true},
	} {
		if got := test.now.worthCollecting(start); got != test.want {
			t.Errorf("%s: collects %v, want %v", name, got, test.want)
		}
	}
}
