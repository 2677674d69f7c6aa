package cli

import (
	"context"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client"
	"shoal/internal/rules/protocol"
	"shoal/internal/sleep"
	"shoal/peer/maintenance/upgrade"
	"shoal/peer/wire/adminapi"
)

// observe gets the cluster's state from the local peer. It waits while that peer restarts.
func (r *rollingUpgrade) observe(ctx context.Context) (upgrade.Cluster, error) {
	var status *adminapi.Status
	err := sleep.Retry(ctx, sleep.Retries{Every: time.Second, Timeout: reconnectGrace}, func() (err error) {
		status, err = r.client.Status(ctx)
		return err
	})
	switch {
	case ctx.Err() != nil:
		return upgrade.Cluster{}, errInterrupted
	case err != nil:
		return upgrade.Cluster{}, fmt.Errorf("this host's peer has not responded for %s: %w; run the same command again when it is back",
			reconnectGrace, err)
	}
	return r.inspect(ctx, status), nil
}

// inspect completes a status with each host's report on its binary. On a guest, the only host is that guest.
func (r *rollingUpgrade) inspect(ctx context.Context, status *adminapi.Status) upgrade.Cluster {
	if r.onGuest {
		status.Peers = status.Guests
	}
	cluster := clusterOf(status)
	r.askHosts(ctx, cluster.Hosts)
	return cluster
}

// askHosts sets Running for each live host that lacks it.
func (r *rollingUpgrade) askHosts(ctx context.Context, hosts []upgrade.Host) {
	var requests errgroup.Group
	requests.SetLimit(32)
	for i := range hosts {
		if host := &hosts[i]; host.Alive && host.Running == nil {
			requests.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, digestTimeout)
				defer cancel()
				running, err := r.client.Program(ctx, host.ID)
				if err == nil {
					host.Running = running
				}
				return err
			})
		}
	}
	_ = requests.Wait() // a host that does not respond has no Running
}

// digestTimeout bounds a peer's response about its binary. For the first one the peer hashes the binary, which takes long on a slow or busy host.
const digestTimeout = 90 * time.Second

// refuseOld returns an error if a member is too old to run beside the new binary. That includes guests, and hosts that are down.
func (r *rollingUpgrade) refuseOld(ctx context.Context, status *adminapi.Status) error {
	members := slices.DeleteFunc(slices.Concat(status.Peers, status.Guests), adminapi.PeerStatus.Gone)
	declared := r.nodeLevels(ctx)
	levels := protocol.Peers{}
	for _, peer := range members {
		levels[peer.Name] = protocol.Of(peer.Level, peer.Version)
		// For 0.7: its status has no levels, and only a Node tells that a build between two releases is older.
		if level, found := declared[peer.Name]; found && peer.Level == 0 {
			levels[peer.Name] = min(levels[peer.Name], level)
		}
	}
	newest := protocol.Current // a binary for another architecture cannot be asked for its level
	if i := slices.IndexFunc(r.programs, func(p upgrade.Program) bool { return p.Level != 0 }); i >= 0 {
		newest = r.programs[i].Level
	}
	err := levels.RefuseBeside(newest)
	if err == nil {
		return nil
	}
	err = fmt.Errorf("%w. `peer help upgrades skip-a-release` has the steps", err)
	for _, peer := range members {
		if peer.State != "alive" && levels[peer.Name]+1 < newest {
			return fmt.Errorf("%w. If %s is down for good, keep its disk and run `peer delete node %[2]s`", err, peer.Name)
		}
	}
	return err
}

// nodeLevels returns the levels that the Nodes declare. It returns none if they cannot be read, as on a guest or a witness.
func (r *rollingUpgrade) nodeLevels(ctx context.Context) protocol.Peers {
	api, err := r.api()
	if err != nil {
		return nil
	}
	nodes, err := api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}
	return protocol.OfNodes(nodes.Items)
}

func guestsOf(status *adminapi.Status) []upgrade.Host {
	return clusterOf(&adminapi.Status{Peers: status.Guests}).Hosts
}

// clusterOf converts a peer's status to the input of the upgrade plan.
func clusterOf(status *adminapi.Status) upgrade.Cluster {
	var cluster upgrade.Cluster
	names := map[string]string{}
	for _, peer := range status.Peers {
		names[peer.PeerID] = peer.Name
		if peer.Gone() {
			continue
		}
		host := upgrade.Host{
			ID: peer.PeerID, Name: peer.Name, Here: peer.PeerID == status.PeerID, Alive: peer.State == "alive", Version: peer.Version,
			CannotVote: peer.CannotVote,
		}
		if peer.Maintenance != nil {
			host.Maintenance = peer.Maintenance.Kind
		}
		cluster.Hosts = append(cluster.Hosts, host)
	}
	for _, shard := range status.Shards {
		s := upgrade.Shard{Number: shard.Shard, Leader: shard.Leader, Voters: shard.Voters, Missing: shard.Missing}
		if shard.Trouble != "" || shard.Quarantine != "" || len(shard.Quarantined) > 0 || len(shard.Moves) > 0 {
			shard.Missing, shard.Lost = nil, false // the plan evaluates missing voters itself
			s.Trouble = "is not settled: " + client.ShardState(names, shard)
		}
		cluster.Shards = append(cluster.Shards, s)
	}
	return cluster
}
