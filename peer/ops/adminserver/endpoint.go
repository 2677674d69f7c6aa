package adminserver

import (
	"context"

	"shoal/consensus"
	"shoal/peer/health/problems"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/configure"
)

// describeAPIAddress fills in the API address and its holders, and returns the problem of an address without a holder.
func (s State) describeAPIAddress(ctx context.Context, out *adminapi.Status) []string {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	e, err := s.Records.APIEndpoint(ctx, consensus.Local)
	if err != nil || !e.Address.IsValid() {
		return nil // the shards report an unreadable store
	}
	out.APIAddress, out.APIHolders = e.Address.String(), configure.APIHolders(e.Address.Addr(), s.Members.Members())
	if len(out.APIHolders) == 0 {
		return []string{problems.NoAPIHolder.Say(e.Address.Addr())}
	}
	return nil
}
