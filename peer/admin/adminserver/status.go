package adminserver

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/internal/rules/nodehealth"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/health/alerts"
	"shoal/peer/health/problems"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/setting"
)

const (
	// statusTimeout bounds one call to another peer for a status.
	statusTimeout = time.Second
	// wholeTimeout bounds all calls for a status, so that it is returned even if no other peer responds.
	wholeTimeout = 3 * time.Second
)

// State serves this peer's view of the cluster.
type State struct {
	*Peer
	Firewall *Firewall
}

// inspect finds the peers, the shards, the error lines and the conditions, and returns the peers that did not report their conditions. The
// notifier uses it too, so it sees every error line. All requests run at once, including the further ones in more.
func (s State) inspect(ctx context.Context, more ...func(context.Context, *adminapi.Status)) (out *adminapi.Status, silent map[string]bool) {
	out = &adminapi.Status{
		ClusterID: s.Self.Cluster().ID, PeerID: s.Self.ID, Name: s.Self.Name, Version: s.Version,
		Address: s.Endpoint.String(), Started: s.Started,
	}
	var api, stored []problems.Line
	var nodes []*corev1.Node
	var all sync.WaitGroup
	for _, collect := range append([]func(context.Context, *adminapi.Status){
		s.describePeers,
		func(ctx context.Context, out *adminapi.Status) { out.Shards = s.shards(ctx) },
		func(ctx context.Context, out *adminapi.Status) { out.Conditions, silent = s.conditions(ctx) },
		func(ctx context.Context, out *adminapi.Status) {
			api = s.apiErrors(ctx)
			out.Ready = len(api) == 0 && (!s.Witness || replicasBusy(ctx, s.Host) == "")
		},
		func(ctx context.Context, _ *adminapi.Status) { stored = s.recordErrors(ctx) },
		func(ctx context.Context, _ *adminapi.Status) { nodes = s.localNodes(ctx) },
	}, more...) {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, wholeTimeout)
			defer cancel()
			collect(ctx, out)
		})
	}
	all.Wait()
	var own nodehealth.Report
	if serving, err := s.serving(); err == nil {
		own = *serving.Node.Health().Report()
	}
	noteMissingVotes(out, nodes, own)
	out.Ready = out.Ready && !slices.ContainsFunc(out.Shards, func(shard adminapi.ShardStatus) bool { return shard.Lost })
	lines := slices.Concat(shardProblems(out.Shards, out.Name, s.NameOf), peerProblems(out), guestProblems(unfencedGuests(out.Guests, nodes)),
		s.hostErrors(true), api, stored, failedNodeProblems(out, nodes), brakeProblems(nodes), pathProblems(out),
		tooOldProblems(s.Roster.Members()))
	out.Problems = problems.Texts(lines)
	out.Conditions = alerts.WithLines(out.Conditions, append(lines, reportedByGuests(out.Guests, nodes)...))
	return out, silent
}

// Status returns this peer's view of the cluster. It needs no quorum.
func (s State) Status(ctx context.Context) (*adminapi.Status, error) {
	var backupNotes []string
	var storedVoters int
	out, silent := s.inspect(ctx,
		s.describeStore,
		func(ctx context.Context, out *adminapi.Status) {
			if settings, err := s.settings(ctx); err == nil {
				out.Settings = settings
				storedVoters, _ = setting.StoredVoters(ctx, s.Records) // only a note depends on it
			}
		},
		func(ctx context.Context, out *adminapi.Status) {
			if status, err := s.Backups().Status(ctx); err == nil {
				out.Backups = status
				backupNotes = s.Backups().Notes(ctx, status)
			}
		},
		func(ctx context.Context, out *adminapi.Status) {
			if address, holders := s.apiAddress(ctx); address.IsValid() {
				out.APIAddress = address.String()
				out.APIHolders = holders
			}
		},
	)
	out.Unheard = unheard(out.Peers, silent)
	out.FailuresTolerated = new(failuresTolerated(out))
	out.Notes = toleranceNotes(out, storedVoters)
	if note := oneVote(out); note != "" {
		out.Notes = append(out.Notes, note)
	}
	out.Notes = append(out.Notes, backupNotes...)
	if serving, err := s.serving(); err == nil {
		out.Tunnel = string(serving.Node.Network().Tunnel.Home())
		out.Restored = serving.restored()
		out.Notes = append(out.Notes, expiringSites(serving.Edge.Sites(), s.Clock.Now())...)
		out.Volumes, _ = s.Volumes().List(ctx) // the cause of an error has its own problem line
		if serving.Copies != nil && len(serving.Copies.Strays()) > 0 {
			out.Notes = append(out.Notes, problems.Strays.Say(strings.Join(serving.Copies.Strays(), ", ")))
		}
		for _, problem := range serving.History.Problems() {
			out.Notes = append(out.Notes, problems.History.Say(problem))
		}
	}
	return out, nil
}

// unheard names the live peers that did not report their conditions. A peer that is not alive has its own problem line.
func unheard(peers []adminapi.PeerStatus, silent map[string]bool) (names []string) {
	for _, peer := range peers {
		if silent[peer.Name] && peer.State == membership.Alive.String() {
			names = append(names, peer.Name)
		}
	}
	return names
}

// expiringSites returns notes for the certificates that should have been renewed. They concern only their namespaces, so they are
// no problem of the cluster.
func expiringSites(sites []alerts.Site, now time.Time) (notes []string) {
	for _, site := range sites {
		ends := "expires"
		if now.After(site.Ends) {
			ends = "expired"
		}
		if now.After(site.Notice()) {
			notes = append(notes, problems.SiteEnds.Say(site.Namespace, site.Secret, ends, site.Ends.UTC().Format("2006-01-02 15:04 MST")))
		}
	}
	return notes
}

func firstLine(err error) string {
	line, _, _ := strings.Cut(err.Error(), "\n")
	return line
}

func (s State) settings(ctx context.Context) (map[string]string, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	settings, err := setting.Replication.Get(ctx, s.Records)
	return map[string]string{
		setting.Voters.Name:       setting.Voters.Format(settings.Voters),
		setting.ReplaceAfter.Name: setting.ReplaceAfter.Format(settings.ReplaceAfter),
		adminapi.GracePeriodKey:   setting.RestartGracePeriod.Format(settings.GracePeriod),
	}, err
}

// describePeers lists the members, and the recorded peers that gossip has not seen. Gossip keeps former members for a day; their
// state shows that they have left or were removed.
func (s State) describePeers(ctx context.Context, out *adminapi.Status) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	// The status is best effort: records that cannot be read are left out.
	leaving, _ := s.Records.Leaving(ctx)
	restarting, _ := s.Records.Restarting(ctx)
	gone, _ := s.Records.Left(ctx)
	crashing, _ := s.Records.Crashing(ctx)
	maintenances, _ := s.Records.Maintenances(ctx)
	defer noteMaintenances(out, maintenances)
	defer s.describePaths(ctx, out)
	vouched, _ := s.Records.Vouched(ctx)
	seen := map[string]bool{}
	for _, member := range s.Members.Members() {
		seen[member.PeerID] = true
		peer := describeMember(member)
		peer.Leaving = leaving[member.PeerID]
		if _, removed := gone[member.PeerID]; removed && member.Status != membership.Left {
			peer.State = adminapi.PeerRemoved
		}
		peer.Restarting = restarting[member.Name] && member.Status == membership.Failed
		peer.HostAlive = vouched[member.Name] && member.Status == membership.Failed
		if starts, known := crashing[member.Name]; known && member.Status == membership.Failed {
			peer.Crashes = &starts
		}
		out.Peers = append(out.Peers, peer)
	}
	out.Guests = s.describeGuests(restarting, vouched, crashing)
	onRecord, err := s.Records.Peers(ctx)
	if err != nil {
		return
	}
	for id, record := range onRecord {
		if !seen[id] {
			out.Peers = append(out.Peers, adminapi.PeerStatus{
				PeerID: id, Name: record.Name, Zone: record.Zone, Version: record.Version, State: "not seen", Leaving: leaving[id],
				Witness: record.Witness, Level: record.Level,
			})
		}
	}
	sortPeers(out.Peers)
}

func noteMaintenances(out *adminapi.Status, all map[string]records.Maintenance) {
	for _, peers := range [][]adminapi.PeerStatus{out.Peers, out.Guests} {
		for i := range peers {
			if m, found := all[peers[i].PeerID]; found {
				peers[i].Maintenance = &adminapi.Maintenance{Kind: m.Kind, Since: m.Since, Until: m.Until}
			}
		}
	}
}

func describeMember(member membership.Member) adminapi.PeerStatus {
	address := member.Address.String()
	if relay.Leads(member.Address) {
		address = "behind NAT"
	}
	return adminapi.PeerStatus{
		PeerID: member.PeerID, Name: member.Name, Address: address, Zone: member.Tags.Zone, Version: member.Tags.Version,
		State: member.Status.String(), Witness: member.Tags.Witness, Guest: member.Guest, BehindNAT: relay.Leads(member.Address),
		Level: member.Tags.Level,
	}
}

// shards describes all shards, as this peer and the reachable peers see them.
func (p *Peer) shards(ctx context.Context) []adminapi.ShardStatus {
	statuses := p.Host.Status()
	var all sync.WaitGroup
	for i := range statuses {
		all.Go(func() { statuses[i] = p.confirmed(ctx, statuses[i]) })
	}
	alive := map[string]bool{p.Self.ID: true}
	var others []string
	for _, id := range p.Members.Alive() {
		alive[id] = true
		if id != p.Self.ID {
			others = append(others, id)
		}
	}
	var quarantined map[uint64]map[string]string
	all.Go(func() {
		ctx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		quarantined = p.Calls.Quarantined(ctx, others)
	})
	namespaces := p.namespaces(ctx)
	all.Wait()
	shards := make([]adminapi.ShardStatus, 0, len(statuses))
	for _, status := range statuses {
		shard := describeShard(status, alive, p.NameOf)
		shard.Namespaces = len(namespaces[status.Shard])
		shard.Quarantined = quarantined[status.Shard]
		if shard.Lost {
			shard.StoppedNamespaces = namespaces[status.Shard]
		}
		shards = append(shards, shard)
	}
	return shards
}

// confirmTimeout bounds the read that confirms a shard's leader.
const confirmTimeout = 2 * time.Second

// confirmed completes this peer's view of a shard, and keeps its leader only if a quorum confirms that there is one. A replica that has lost its
// quorum may remember a leader indefinitely.
func (p *Peer) confirmed(ctx context.Context, status consensus.ShardStatus) consensus.ShardStatus {
	if status.Members == nil || status.Leader == "" { // other peers know more about a shard without a leader or a local replica
		whereCtx, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		remote, err := p.Host.Where(whereCtx, status.Shard)
		if err != nil {
			status.Leader = ""
			return status
		}
		status = remote
	}
	ctx, cancel := context.WithTimeout(ctx, confirmTimeout)
	defer cancel()
	if _, _, _, err := p.Host.Get(ctx, status.Shard, "/", consensus.Linearizable); err != nil {
		status.Leader = ""
	}
	return status
}

// lacksQuorum reports whether half or more of the voters are not alive.
func lacksQuorum(replicas []consensus.Member, alive map[string]bool) bool {
	var voters, missing int
	for _, replica := range replicas {
		if replica.Voter {
			voters++
			if !alive[replica.Peer] {
				missing++
			}
		}
	}
	return voters > 0 && 2*missing >= voters
}

// describeShard builds the status of one shard. Its fields name peers by ID, except in sentences.
func describeShard(status consensus.ShardStatus, alive map[string]bool, name func(string) string) adminapi.ShardStatus {
	shard := adminapi.ShardStatus{
		Shard: status.Shard, Leader: status.Leader, Local: status.Local, Applied: uint64(status.Revision), Quarantine: status.Quarantine,
		Trouble: strings.ReplaceAll(status.Trouble, "\n", "; "), // it is printed in a table
	}
	for _, member := range status.Replicas() {
		if !member.Voter {
			shard.NonVoters = append(shard.NonVoters, member.Peer)
			continue
		}
		shard.Voters = append(shard.Voters, member.Peer)
		if !alive[member.Peer] {
			shard.Missing = append(shard.Missing, member.Peer)
		}
	}
	// The known members may be outdated: reading them needs a quorum, which the last change may have cost.
	shard.Lost = status.Leader == "" && (lacksQuorum(status.Replicas(), alive) || len(shard.Missing) > 0 && lacksQuorum(status.Assigned, alive))
	shard.Moves = moves(status, name)
	return shard
}

// moves describes the differences between a shard's assigned replicas and its raft membership.
func moves(status consensus.ShardStatus, name func(string) string) []string {
	if len(status.Assigned) == 0 || status.Members == nil {
		return nil
	}
	var list []string
	for _, want := range status.Assigned {
		i := slices.IndexFunc(status.Members, func(m consensus.Member) bool { return m.ReplicaID == want.ReplicaID })
		switch {
		case i < 0:
			list = append(list, name(want.Peer)+" gets a replica")
		case want.Voter && !status.Members[i].Voter:
			list = append(list, name(want.Peer)+" catches up, then votes")
		}
	}
	for _, have := range status.Members {
		if !slices.ContainsFunc(status.Assigned, func(m consensus.Member) bool { return m.ReplicaID == have.ReplicaID }) {
			list = append(list, name(have.Peer)+" gives up its replica")
		}
	}
	return list
}

func namesOf(ids []string, name func(string) string) []string {
	names := make([]string, 0, len(ids))
	for _, id := range ids {
		names = append(names, name(id))
	}
	slices.Sort(names)
	return names
}

// namespaces lists the namespaces in each shard.
func (p *Peer) namespaces(ctx context.Context) map[uint64][]string {
	found := map[uint64][]string{}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	list, err := p.Host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: feed.Namespaces}, consensus.Local)
	if err != nil {
		return found
	}
	for _, kv := range list.KVs {
		name := strings.TrimPrefix(kv.Key, feed.Namespaces)
		if shard, err := p.Directory.Locate(ctx, name); err == nil {
			found[shard] = append(found[shard], name)
		}
	}
	return found
}

// localNodes reads the Nodes from this peer's replica of the meta shard.
func (s State) localNodes(ctx context.Context) (nodes []*corev1.Node) {
	list, err := s.Host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: feed.Nodes}, consensus.Local)
	if err != nil {
		return nil // an unreadable meta shard has its own problem line
	}
	for _, kv := range list.KVs {
		object, _ := feed.Decode(kv.Value, kv.Mod) // a record that cannot be decoded is no Node
		if node, ok := object.(*corev1.Node); ok {
			nodes = append(nodes, node)
		}
	}
	return nodes
}
