package adminserver

import (
	"context"
	"strings"
	"time"

	"shoal/consensus"
	"shoal/internal/diskspace"
	"shoal/mesh/membership"
	"shoal/peer/health/alerts"
	"shoal/peer/host/datadir"
	"shoal/peer/ops/adminapi"
)

// alive says by peer ID whether gossip reaches a peer.
func (s State) alive() map[string]bool {
	alive := map[string]bool{s.Self.ID: true}
	for _, member := range s.Members.Members() {
		alive[member.PeerID] = alive[member.PeerID] || member.Status == membership.Alive
	}
	return alive
}

// votes counts the voters of the shards with a replica here. Other shards are reported by their own peers, unless most of those are down.
func (s State) votes(alive map[string]bool) (shards []alerts.Shard) {
	for _, status := range s.Host.Status() {
		shard := describeShard(status, alive, s.NameOf)
		if voters, missing := len(shard.Voters), len(shard.Missing); status.Members != nil || voters > 0 && 2*missing >= voters {
			shards = append(shards, alerts.Shard{ID: shard.Shard, Voters: voters, Alive: voters - missing, Term: status.Term})
		}
	}
	return shards
}

// Scraped is Metrics and, on the notifying peer, the problems of the cluster's objects: the other peers need not hold all objects.
func (s State) Scraped(ctx context.Context) alerts.Metrics {
	f := s.Metrics(ctx)
	if err := s.Volumes().AddIO(ctx, f.Volumes); err != nil {
		f.Partial = true
	}
	if s.notifies() {
		list, partial := s.candidates(ctx, nil)
		f.Partial = f.Partial || partial
		f.Objects = alerts.Lasting(list)
	}
	return f
}

// ownProblems are the lines of this peer's status that have no alert of their own, by topic.
func (s State) ownProblems() map[string]string {
	lines := map[string][]string{}
	var shards []adminapi.ShardStatus
	for _, status := range s.Host.Status() { // only the state of the local replicas: quorum has its own alerts
		shard := describeShard(status, nil, s.NameOf)
		shards = append(shards, adminapi.ShardStatus{Shard: shard.Shard, Leader: s.Self.ID, Quarantine: shard.Quarantine, Trouble: shard.Trouble})
	}
	lines["replicas"] = shardProblems(shards, s.NameOf)
	if serving, err := s.serving(); err == nil {
		lines["firewall"], lines["authentication"] = []string{s.Firewall.Recent()}, serving.API.AccessProblems()
		lines["CIDRs"] = s.recentCollisions()
		lines["registry"] = serving.registryProblems()
		lines["pod starts"] = s.stuckStarts()
	}
	found := map[string]string{}
	for topic, lines := range lines {
		if line := strings.Join(lines, "; "); line != "" {
			found[topic] = line
		}
	}
	return found
}

// Metrics are what this peer knows by itself. No other peer is asked.
func (s State) Metrics(ctx context.Context) alerts.Metrics {
	f := alerts.Metrics{Host: s.Self.Name, DiskFills: s.disk.Fills(), Peers: map[string]bool{}, Certificates: map[string]time.Time{
		"peer": s.Self.Certificate().Leaf.NotAfter, "ca": s.Self.Cluster().CA.NotAfter,
	}}
	alive := s.alive()
	f.Shards, f.Problems = s.votes(alive), s.ownProblems()
	f.Syncs = alerts.Syncs(s.Host.Syncs())
	f.Outages = map[string]alerts.Outages{}
	for node, outages := range s.Outages() {
		f.Outages[node] = alerts.Outages(outages)
	}
	f.Overloaded = s.Members.Overloaded()
	onRecord, err := s.Records.Peers(ctx)
	f.Partial = err != nil
	for id, record := range onRecord {
		f.Peers[record.Name] = alive[id]
	}
	f.Vouched, _ = s.Records.Vouched(ctx) // without them, only the advice differs
	if ahead, known := s.Clock.Ahead(); known {
		f.ClockAhead = &ahead
	}
	if free, size, err := datadir.Dir(s.DataDir).Room(); err == nil {
		f.DiskFree, f.DiskSize = free, size
		f.DiskBasis = uint64(diskspace.Basis(int64(size)))
	}
	s.Backups().Measure(ctx, &f)
	if serving, err := s.serving(); err == nil {
		f.Sites = serving.Edge.Sites()
		f.Pods, _ = serving.Node.Pods()
		f.DiskAlert = uint64(serving.Node.DiskMarks().Alert)
	}
	if why := s.undelivered.Load(); why != nil {
		f.Undelivered = *why
	}
	f.Volumes = s.Volumes().Metrics(s.Host.Leads(consensus.MetaShard))
	f.Folders = len(s.dirProblems())
	return f
}
