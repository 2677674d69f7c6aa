package pool

import (
	"maps"
	"net/netip"
)

// convertReleased converts the allocations of 0.6 and earlier, which read no annotations. An owner keeps such an address, although its
// annotation may request another one.
//
// That is no step of package migrations, because it needs the claims of all shards, and must precede the first plan.
func convertReleased(taken map[netip.Addr]Allocation, claims map[Owner]Claim) map[netip.Addr]Allocation {
	converted := maps.Clone(taken)
	for address, allocation := range taken {
		if !allocation.Checked && allocation.Owner != (Owner{}) {
			allocation.Checked = true
			allocation.Ignored = claims[allocation.Owner].Wish
			converted[address] = allocation
		}
	}
	return converted
}
