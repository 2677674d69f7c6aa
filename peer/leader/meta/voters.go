package meta

import (
	"context"
	"fmt"
	"time"

	"shoal/mesh/membership"
	"shoal/peer/wire/setting"
	"shoal/placement/shards"
)

// fiveVotersAfter is how long the cluster must suit five voters before it gets them. A far peer needs about a minute to be known as far.
const fiveVotersAfter = 5 * time.Minute

// chooseVoters stores five voters once the cluster suits them, unless a number is stored. The number is written and not derived, so that
// it survives the failure of a peer.
func (k *shardController) chooseVoters(ctx context.Context, peers []shards.Peer, now time.Time) error {
	stored, err := setting.StoredVoters(ctx, k.records)
	if err != nil {
		return err
	}
	if stored != 0 || !shards.SuitsFiveVoters(hostsOf(peers, membership.Far(k.members.Members()))) {
		k.suitsFiveSince = time.Time{}
		return nil
	}
	if k.suitsFiveSince.IsZero() {
		k.suitsFiveSince = now
	}
	if now.Sub(k.suitsFiveSince) < fiveVotersAfter {
		return nil
	}
	if err := setting.ChooseVoters(ctx, k.records, 5); err != nil {
		return fmt.Errorf("raise the number of voters: %w", err)
	}
	k.log.Info("each shard gets five voters, because the cluster has five nodes; to keep three: peer set voters 3")
	return nil
}

func hostsOf(peers []shards.Peer, far map[string]bool) (hosts []shards.Host) {
	for _, p := range peers {
		steady := p.Down.IsZero() && !p.Leaves && !p.Reboots
		hosts = append(hosts, shards.Host{Zone: p.Zone, Steady: steady, Witness: p.Weight == witnessWeight, Far: far[p.ID]})
	}
	return hosts
}
