package controllers

import (
	"testing"

	"k8s.io/apimachinery/pkg/api/resource"
)

func TestQuotaRecountCountsNoObjectTwice(t *testing.T) {
	for name, c := range map[string]struct{ seen, before, now, want int64 }{
		"one pod was deleted":                    {seen: 2, before: 3, now: 3, want: 2},
		"a new pod is charged, and not seen yet": {seen: 2, before: 3, now: 4, want: 3},
		"three new pods are charged and seen":    {seen: 3, before: 1, now: 4, want: 4},
		"pods were created without a charge":     {seen: 5, before: 1, now: 2, want: 5},
	} {
		pods := func(n int64) resource.Quantity { return *resource.NewQuantity(n, resource.DecimalSI) }
		if got := recount(pods(c.seen), pods(c.now-c.before), pods(c.now)); got.Value() != c.want {
			t.Errorf("%s: %d are used, want %d", name, got.Value(), c.want)
		}
	}
}
