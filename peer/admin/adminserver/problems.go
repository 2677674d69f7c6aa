package adminserver

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/nodehealth"
	"shoal/internal/rules/protocol"
	"shoal/mesh/membership"
	"shoal/peer/health/problems"
	"shoal/peer/wire/adminapi"
	"shoal/placement"
	"shoal/placement/repair"
)

// shardProblems are the problems of the shards, as the peer named self sees them. Shards with the same problem share a line.
func shardProblems(shards []adminapi.ShardStatus, self string, name func(string) string) []problems.Line {
	type wording func(shards string, several bool) problems.Line
	type finding struct {
		about []uint64
		host  string
		say   wording
	}
	var findings []*finding
	by := map[string]*finding{}
	note := func(shard uint64, host, key string, say wording) {
		if by[key] == nil {
			by[key] = &finding{host: host, say: say}
			findings = append(findings, by[key])
		}
		by[key].about = append(by[key].about, shard)
	}
	for _, shard := range shards {
		switch {
		case shard.Quarantine != "" && shard.Trouble == "":
			note(shard.Shard, self, "here "+shard.Quarantine, func(shards string, _ bool) problems.Line {
				return problems.Quarantined.Line(shards, "here", shard.Quarantine)
			})
		case shard.Trouble != "":
			note(shard.Shard, self, "broken "+shard.Trouble, func(shards string, _ bool) problems.Line {
				return problems.Broken.Line(shards, shard.Trouble)
			})
		case shard.Lost:
			missing := namesOf(shard.Missing, name)
			note(shard.Shard, "", fmt.Sprint("lost ", missing), func(shards string, several bool) problems.Line {
				if len(missing) > 1 {
					return problems.NoQuorum.Line(have(shards, several), strings.Join(missing, ", ")+" are", "them", "they")
				}
				return problems.NoQuorum.Line(have(shards, several), strings.Join(missing, ", ")+" is", "it", "it")
			})
		case shard.Leader == "":
			note(shard.Shard, "", "no leader", func(shards string, several bool) problems.Line {
				return problems.NoLeader.Line(have(shards, several))
			})
		}
		for _, peer := range slices.Sorted(maps.Keys(shard.Quarantined)) {
			why := shard.Quarantined[peer]
			note(shard.Shard, name(peer), peer+" "+why, func(shards string, _ bool) problems.Line {
				return problems.Quarantined.Line(shards, "on "+name(peer), why)
			})
		}
	}
	var found []problems.Line
	for _, f := range findings {
		line := f.say(problems.Shards(f.about, len(shards)))
		line.Host = f.host
		found = append(found, line)
	}
	return found
}

func have(shards string, several bool) string {
	if several {
		return shards + " have"
	}
	return shards + " has"
}

// peerProblems names the unreachable peers, and the effect of one more failure. It omits the missing voters of a shard without
// quorum, since that shard's line names them.
func peerProblems(status *adminapi.Status) (found []problems.Line) {
	reported := map[string]bool{}
	var last []uint64 // shards without fault tolerance
	for _, shard := range status.Shards {
		if shard.Lost {
			for _, id := range shard.Missing {
				reported[id] = true
			}
		}
		if alive := len(shard.Voters) - len(shard.Missing); len(shard.Missing) > 0 && alive == len(shard.Voters)/2+1 {
			last = append(last, shard.Shard)
		}
	}
	var lost, hostAlive []string
	for _, peer := range status.Peers {
		if peer.Crashes != nil {
			found = append(found, problems.WhyDown(peer.Name, *peer.Crashes))
		}
		if peer.State != "alive" && !peer.Gone() && !peer.Restarting && !reported[peer.PeerID] && peer.Undialable == "" {
			if peer.Rebooting() {
				found = append(found, problems.Rebooting.Line(peer.Name, peer.Maintenance.Until.UTC().Format("15:04 MST")))
				continue
			}
			lost = append(lost, peer.Name)
			if peer.HostAlive {
				hostAlive = append(hostAlive, peer.Name)
			}
		}
	}
	if len(lost) == 0 {
		return found
	}
	consequence := ""
	if len(last) > 0 {
		shards, _ := problems.Shards(last, len(status.Shards))
		consequence = ", and with one more failure " + shards + " would lose quorum"
	}
	subject := lost[0] + " is"
	if len(lost) > 1 {
		subject = strings.Join(lost, ", ") + " are"
	}
	switch {
	case len(hostAlive) > 0:
		return append(found, problems.PeersDown.Line(subject, consequence, strings.Join(hostAlive, ", ")))
	case len(lost) == 1:
		return append(found, problems.PeersLost.Line(subject, consequence, "it", lost[0]))
	}
	return append(found, problems.PeersLost.Line(subject, consequence, "them", "NAME"))
}

// tooOldProblems names the members whose connections this peer refuses for their version.
func tooOldProblems(members []membership.Member) (found []problems.Line) {
	for _, member := range members {
		if member.TooOld() {
			found = append(found, problems.TooOld.Line(member.Name, member.Tags.Level, protocol.Current))
		}
	}
	return found
}

// failedNodeProblems names the other nodes that have failed while their peers respond. This node's symptom and a lost peer have their own lines.
func failedNodeProblems(status *adminapi.Status, nodes []*corev1.Node) (found []problems.Line) {
	alive := map[string]bool{}
	for _, peer := range slices.Concat(status.Peers, status.Guests) {
		alive[peer.Name] = peer.State == "alive"
	}
	for _, node := range nodes {
		verdict := nodehealth.Of(node)
		up := alive[node.Name] || isFencedGuest(node)
		if verdict.HasFailed() && verdict.Cause != "" && up && node.Name != status.Name {
			found = append(found, problems.NodeFailed.Line(node.Name, verdict.Cause.Symptom()))
		}
	}
	return found
}

// isFencedGuest reports whether a guest counts as lost only because it is fenced. The verdict ends if the guest stops sending its health record.
func isFencedGuest(node *corev1.Node) bool {
	return guest.Is(node) && nodehealth.StateOf(node) == nodehealth.Fenced
}

// unfencedGuests leaves out the guests that failedNodeProblems names.
func unfencedGuests(guests []adminapi.PeerStatus, nodes []*corev1.Node) []adminapi.PeerStatus {
	fenced := map[string]bool{}
	for _, node := range nodes {
		fenced[node.Name] = isFencedGuest(node)
	}
	return slices.DeleteFunc(slices.Clone(guests), func(g adminapi.PeerStatus) bool { return fenced[g.Name] })
}

// brakeProblems reports where mass-eviction protection keeps the pods of lost nodes from being replaced.
func brakeProblems(nodes []*corev1.Node) (found []problems.Line) {
	view := placement.NewView()
	for _, node := range nodes {
		view.Upsert(node)
	}
	for _, brake := range repair.Brakes(view, repair.Defaults()) {
		found = append(found, problems.Evictions.Line(brake.Reason))
	}
	return found
}

// oneVote returns a note for a cluster of two peers, which looks healthy but tolerates no failure.
func oneVote(status *adminapi.Status) string {
	members := 0
	for _, peer := range status.Peers {
		if !peer.Gone() && !peer.Leaving {
			members++
		}
	}
	if members != 2 {
		return ""
	}
	return problems.OneVote.Say()
}
