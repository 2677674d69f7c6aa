package adminserver

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/internal/rules/expiry"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/health/alerts"
	"shoal/peer/health/problems"
	"shoal/peer/ops/adminapi"
	"shoal/peer/ops/trust"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/state/setting"
)

const (
	// statusTimeout bounds what a status asks other peers.
	statusTimeout = time.Second
	// wholeTimeout bounds all that a status asks, so that it answers also where no other peer does.
	wholeTimeout = 3 * time.Second
)

// State says what is known here of the cluster.
type State struct {
	*Peer
	Firewall *Firewall
}

// Status is what this peer knows, also without a quorum. Whatever has to be asked for is asked for at once, and has a second or two to answer.
func (s State) Status(ctx context.Context) (*adminapi.Status, error) {
	out := &adminapi.Status{
		ClusterID: s.Self.Cluster().ID, PeerID: s.Self.ID, Name: s.Self.Name, Version: s.Version,
		Address: s.Endpoint.String(), Started: s.Started,
	}
	var ready bool
	var silent map[string]bool
	var backups, backupNotes, serving, api, isolation []string
	var nodes []*corev1.Node
	var all sync.WaitGroup
	for _, ask := range []func(context.Context){
		func(ctx context.Context) { s.describePeers(ctx, out) },
		func(ctx context.Context) { out.Shards = s.shards(ctx) },
		func(ctx context.Context) {
			if settings, err := s.settings(ctx); err == nil {
				out.Settings = settings
			}
		},
		func(ctx context.Context) {
			if status, found, err := s.Backups().Status(ctx); err == nil {
				out.Backups, backups = status, found
				backupNotes = s.Backups().Notes(ctx, status)
			}
		},
		func(ctx context.Context) { ready, serving = s.serves(ctx) },
		func(ctx context.Context) { api = s.describeAPIAddress(ctx, out) },
		func(ctx context.Context) {
			peers, _ := s.Records.AllPeers(ctx, consensus.Local) // an unreadable meta shard is a problem of its own
			isolation = trust.Problems(s.Self.Cluster(), peers)
		},
		func(ctx context.Context) { nodes = s.localNodes(ctx) },
		func(ctx context.Context) { out.Conditions, silent = s.conditions(ctx) },
	} {
		all.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, wholeTimeout)
			defer cancel()
			ask(ctx)
		})
	}
	all.Wait()
	out.Ready = ready && !slices.ContainsFunc(out.Shards, func(shard adminapi.ShardStatus) bool { return shard.Lost })
	out.Problems = slices.Concat(shardProblems(out.Shards, s.NameOf), peerProblems(out), guestProblems(out.Guests), s.hostProblems(), backups,
		serving, failedNodeProblems(out, nodes), brakeProblems(nodes), api, isolation, pathProblems(out))
	out.Unheard = unheard(out.Peers, silent)
	if note := oneVote(out); note != "" {
		out.Notes = append(out.Notes, note)
	}
	out.Notes = append(out.Notes, backupNotes...)
	if serving, err := s.serving(); err == nil {
		out.Tunnel = string(serving.Node.Network().Tunnel.Home())
		out.Restored = serving.restored()
		out.Notes = append(out.Notes, endingSites(serving.Edge.Sites(), s.Clock.Now())...)
		out.Volumes, _ = s.Volumes().List(ctx) // that they are not known is said already
		if serving.Copies != nil && len(serving.Copies.Strays()) > 0 {
			out.Notes = append(out.Notes, problems.Strays.Say(strings.Join(serving.Copies.Strays(), ", ")))
		}
		for _, problem := range serving.History.Problems() {
			out.Notes = append(out.Notes, problems.History.Say(problem))
		}
	}
	return out, nil
}

// unheard names the silent ones of the peers that live. That the others are silent is a problem of its own.
func unheard(peers []adminapi.PeerStatus, silent map[string]bool) (names []string) {
	for _, peer := range peers {
		if silent[peer.Name] && peer.State == membership.Alive.String() {
			names = append(names, peer.Name)
		}
	}
	return names
}

// endingSites tells of certificates that should have been renewed. They are the business of their namespaces, so the cluster is well all the same.
func endingSites(sites []alerts.Site, now time.Time) (notes []string) {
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

// hostProblems are those that no other peer has to be asked about.
func (s State) hostProblems() (found []string) {
	if problem := s.Clock.Problem(); problem != "" {
		found = append(found, problem)
	}
	if problem := s.Firewall.Problem(); problem != "" && !s.Witness {
		found = append(found, problem)
	}
	if problem := s.AddressCheck.Problem(); problem != "" {
		found = append(found, problem)
	}
	found = append(found, s.collisions()...)
	if ends := s.Self.Cluster().CA.NotAfter; ends.Sub(s.Clock.Now()) < expiry.CANotice {
		found = append(found, problems.CAEnds.Say(ends.Format(time.DateOnly)))
	}
	return slices.Concat(found, s.healthProblems(), s.networkProblems(), s.stuckStarts())
}

// serves reports whether this peer does what it is there for, and else why not.
func (s State) serves(ctx context.Context) (ready bool, found []string) {
	if s.Witness {
		return replicasBusy(ctx, s.Host) == "", nil
	}
	serving, err := s.serving()
	if err != nil {
		return false, []string{problems.Starting.Say()}
	}
	if err := serving.API.Ready(ctx); err != nil {
		found = append(found, problems.NotReady.Say(firstLine(err)))
	}
	ready = len(found) == 0
	found = slices.Concat(found, serving.API.AccessProblems(), serving.registryProblems())
	for _, problem := range s.dirProblems() {
		found = append(found, problems.Folder.Say(problem))
	}
	return ready, found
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
		setting.Voters.Name:              setting.Voters.Format(settings.Voters),
		setting.ReplaceAfter.Name:        setting.ReplaceAfter.Format(settings.ReplaceAfter),
		setting.RestartGracePeriod.Alias: setting.RestartGracePeriod.Format(settings.GracePeriod),
	}, err
}

// describePeers lists the members, and peers on record that gossip has not seen. Gossip remembers former members for a day; they are
// named so.
func (s State) describePeers(ctx context.Context, out *adminapi.Status) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	// A status answers with what there is: what cannot be read is left out.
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
				Witness: record.Witness,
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
	}
}

// shards describes all that there are, as this peer and those that it reaches see them.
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
		shard.Namespaces, shard.Quarantined = len(namespaces[status.Shard]), quarantined[status.Shard]
		shards = append(shards, shard)
	}
	return shards
}

// confirmTimeout bounds the read that confirms a shard's leader.
const confirmTimeout = 2 * time.Second

// confirmed completes this peer's view of a shard, and keeps its leader only if a quorum confirms that there is one. A replica that has lost its
// quorum may remember a leader indefinitely.
func (p *Peer) confirmed(ctx context.Context, status consensus.ShardStatus) consensus.ShardStatus {
	if status.Members == nil || status.Leader == "" { // others know more about a shard without a leader or a replica here
		asking, cancel := context.WithTimeout(ctx, statusTimeout)
		defer cancel()
		there, err := p.Host.Where(asking, status.Shard)
		if err != nil {
			status.Leader = ""
			return status
		}
		status = there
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

// describeShard judges one shard. Peers are named by ID but in sentences.
func describeShard(status consensus.ShardStatus, alive map[string]bool, name func(string) string) adminapi.ShardStatus {
	shard := adminapi.ShardStatus{
		Shard: status.Shard, Leader: status.Leader, Local: status.Local, Applied: uint64(status.Revision), Quarantine: status.Quarantine,
		Trouble: strings.ReplaceAll(status.Trouble, "\n", "; "), // it stands in a table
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

// moves compares what is assigned with what a shard's group is.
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

// namespacesPerShard lists the namespaces in each shard.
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
		return nil // that the meta shard cannot be read is said already
	}
	for _, kv := range list.KVs {
		object, _ := feed.Decode(kv.Value, kv.Mod) // a record that cannot be decoded is no Node
		if node, ok := object.(*corev1.Node); ok {
			nodes = append(nodes, node)
		}
	}
	return nodes
}
