package maintenance

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/internal/rules/nodehealth"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/mesh/membership"
	"shoal/mesh/relay"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/setting"
	"shoal/placement/departure"
)

// CheckDeparture implements adminapi.MaintenanceCalls.
func (s Service) CheckDeparture(ctx context.Context, node string, kind departure.Kind) (departure.Verdict, error) {
	if !kind.Valid() {
		return departure.Verdict{}, fmt.Errorf("the kind of a departure is restart, reboot or leave, not %q", kind)
	}
	peer, err := s.peerNamed(ctx, node)
	if err != nil {
		return departure.Verdict{}, err
	}
	maintenances, err := s.Records.Maintenances(ctx)
	if err != nil {
		return departure.Verdict{}, fmt.Errorf("the cluster's records cannot be read: %w", err)
	}
	return s.judgeDeparture(ctx, peer, kind, maintenances)
}

// readTimeout bounds a read of the peers' records, which may have no quorum.
const readTimeout = 3 * time.Second

var errNoSuchPeer = errors.New("no peer is named")

// peerNamed falls back to the local replica, so that a check can report that there is no quorum.
func (s Service) peerNamed(ctx context.Context, name string) (pki.PeerRecord, error) {
	peers, err := s.allPeers(ctx, consensus.Linearizable)
	if err != nil {
		peers, err = s.allPeers(ctx, consensus.Local)
	}
	if err != nil {
		return pki.PeerRecord{}, err
	}
	at := slices.IndexFunc(peers, func(peer pki.PeerRecord) bool { return peer.Name == name })
	if at < 0 {
		return pki.PeerRecord{}, fmt.Errorf("%w %q (see `peer status`)", errNoSuchPeer, name)
	}
	return peers[at], nil
}

func (s Service) allPeers(ctx context.Context, level consensus.ReadLevel) ([]pki.PeerRecord, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	peers, err := s.Records.AllPeers(ctx, level)
	if err != nil {
		return nil, fmt.Errorf("the cluster's records cannot be read: %w", err)
	}
	return peers, nil
}

// judgeDeparture reads the state that departure.Check needs.
func (s Service) judgeDeparture(ctx context.Context, peer pki.PeerRecord, kind departure.Kind,
	maintenances map[string]records.Maintenance) (departure.Verdict, error) {
	cluster, err := s.votes(ctx, maintenances)
	if err != nil {
		return departure.Verdict{}, err
	}
	// Without a quorum the rest could only time out.
	leaderless := slices.ContainsFunc(cluster.Shards, func(shard departure.Shard) bool { return shard.Leader == "" })
	if verdict := departure.Check(cluster, peer.PeerID, kind); peer.Witness || leaderless && verdict.Err() != nil {
		return verdict, nil
	}
	serving, err := s.Serving()
	if err != nil {
		return departure.Verdict{}, err
	}
	hostData{Service: s, serving: serving, host: peer, kind: kind, cluster: &cluster}.read(ctx)
	verdict := departure.Check(cluster, peer.PeerID, kind)
	for _, text := range s.dnsWarnings(ctx, peer.Name, kind) {
		verdict.Findings = append(verdict.Findings, departure.Finding{Reason: departure.DNSRecord, Severity: departure.Warn, Message: text})
	}
	verdict.Findings = append(verdict.Findings, s.withdrawalNote(ctx, serving, peer.Name, kind)...)
	return verdict, ctx.Err()
}

// votes returns the hosts and the shards.
func (s Service) votes(ctx context.Context, maintenances map[string]records.Maintenance) (departure.Cluster, error) {
	var cluster departure.Cluster
	peers, err := s.allPeers(ctx, consensus.Local)
	if err != nil {
		return cluster, err
	}
	var unreachable map[string]bool
	var probes sync.WaitGroup
	probes.Go(func() { unreachable = s.unreachableVoters(ctx) })
	for _, shard := range s.Shards(ctx) {
		missing := slices.Collect(maps.Keys(shard.Quarantined))
		if shard.Quarantine != "" {
			missing = append(missing, s.Self.ID)
		}
		one := departure.Shard{Number: shard.Shard, Leader: shard.Leader, Voters: shard.Voters, Missing: missing}
		if len(shard.Moves) > 0 {
			one.Unsettled = "is not settled: " + shard.Moves[0]
		}
		cluster.Shards = append(cluster.Shards, one)
	}
	probes.Wait()
	liveGuests := map[string]bool{}
	for _, member := range s.Roster.Members() {
		liveGuests[member.PeerID] = member.Guest && member.Status == membership.Alive
	}
	healthCtx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	for _, peer := range peers {
		member, _ := s.Members.Member(peer.PeerID)
		up := liveGuests[peer.PeerID] || s.Members.IsAlive(peer.PeerID) && !unreachable[peer.PeerID]
		var health nodehealth.Verdict
		if up && !peer.Guest { // a guest has neither votes nor replicas
			health = s.Health(healthCtx, peer.PeerID)
		}
		cluster.Hosts = append(cluster.Hosts, departure.Host{
			ID: peer.PeerID, Name: peer.Name, Guest: peer.Guest, Down: !up, Maintenance: maintenances[peer.PeerID].Kind,
			CannotVote: health.CannotVote(), Failed: health.HasFailed(),
			BehindNAT: relay.Leads(member.Address), Direct: DirectPaths(member, s.Roster.Members()),
		})
	}
	return cluster, nil
}

// DirectPaths returns the IDs of the members with which a member behind NAT shares a direct path.
func DirectPaths(member membership.Member, members []membership.Member) (ids []string) {
	if member.Tags.Direct == "" {
		return nil
	}
	for _, other := range members {
		if other.PeerID != member.PeerID && membership.Direct(member, other) {
			ids = append(ids, other.PeerID)
		}
	}
	return ids
}

// unreachableVoters probes the voters that gossip reports as alive, because gossip needs seconds to notice a failure.
func (s Service) unreachableVoters(ctx context.Context) map[string]bool {
	var voters []string
	for _, shard := range s.Host.Shards() {
		voters = append(voters, s.Host.Voters(shard)...)
	}
	slices.Sort(voters)
	unreachable := map[string]bool{}
	var mu sync.Mutex
	var probes sync.WaitGroup
	for _, id := range slices.Compact(voters) {
		if id == s.Self.ID || !s.Members.IsAlive(id) {
			continue
		}
		probes.Go(func() {
			responds := s.Host.Responds(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			unreachable[id] = !responds
		})
	}
	probes.Wait()
	return unreachable
}

// settleTimeout is how long a command waits for obstacles that a restart or an election explains.
const settleTimeout = 10 * time.Second

// CheckLeave returns the verdict on a peer's removal, and its obstacles as an error.
func (s Service) CheckLeave(ctx context.Context, node string, progress func(string), accept ...departure.Reason) (departure.Verdict, error) {
	return settledVerdict(ctx, progress, accept, func() (departure.Verdict, error) { return s.CheckDeparture(ctx, node, departure.Leave) })
}

// settledVerdict repeats a check while its obstacles may pass, and reports once why it waits.
func settledVerdict(ctx context.Context, progress func(string), accept []departure.Reason,
	check func() (departure.Verdict, error)) (verdict departure.Verdict, err error) {
	report := func(string) {
		progress(fmt.Sprintf("waiting up to %s for this to pass: %v", settleTimeout, verdict.Err()))
	}
	_ = sleep.Until(ctx, sleep.Poll{Every: time.Second, Timeout: settleTimeout, Report: report}, func() (string, error) { // the verdict is the result
		if verdict, err = check(); err != nil {
			return "", err
		}
		verdict = verdict.Accept(accept...)
		lasting := len(verdict.Accept(departure.Quorum).With(departure.Refuse)) > 0
		return sleep.Unless(verdict.Err() == nil || lasting, "quorum is at risk"), nil
	})
	return verdict, cmp.Or(err, verdict.Err())
}

// deletionTimeout bounds the delay that warnings add to the deletion of a Node.
const deletionTimeout = 3 * time.Second

// NodeDeletionWarnings name the data that is only on a node, and its DNS records.
// The deletion of a Node is never refused, because autoscalers rely on it.
func (s Service) NodeDeletionWarnings(ctx context.Context, node string) (warnings []string) {
	ctx, cancel := context.WithTimeout(ctx, deletionTimeout)
	defer cancel()
	serving, err := s.Serving()
	if err != nil {
		return nil
	}
	peer, err := s.peerNamed(ctx, node)
	if err != nil {
		return nil
	}
	self := departure.Host{ID: peer.PeerID, Name: node}
	self.Down = !slices.ContainsFunc(s.Roster.Members(), func(m membership.Member) bool {
		return m.PeerID == self.ID && m.Status == membership.Alive
	})
	cluster := departure.Cluster{Hosts: []departure.Host{self}}
	data := hostData{Service: s, serving: serving, host: peer, kind: departure.Leave, cluster: &cluster}
	if err := errors.Join(data.readReplicas(ctx), data.readLocalVolumes(ctx)); err != nil {
		reason, _, _ := strings.Cut(err.Error(), "\n")
		warnings = append(warnings, warning.Incomplete.Textf("it is not known whether volumes have their data only on %s: %s", node, reason))
	}
	for _, f := range departure.Check(cluster, self.ID, departure.Leave).About(departure.LocalClaim, departure.LastReplica).With(departure.Refuse) {
		warnings = append(warnings, warning.Unavailable.Textf("%s", f.Message))
	}
	return append(warnings, s.dnsWarnings(ctx, node, departure.Leave)...)
}

// dnsWarnings name the DNS records that will keep pointing at a node. A restart of the peer does not stop the gateway.
func (s Service) dnsWarnings(ctx context.Context, node string, kind departure.Kind) []string {
	if kind == departure.Restart {
		return nil
	}
	status, _ := setting.DNSStatus.Get(ctx, s.Records) // an unreadable meta shard is a finding of its own
	return status.Warnings(node, kind == departure.Leave)
}
