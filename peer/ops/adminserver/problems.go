package adminserver

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/nodehealth"
	"shoal/peer/health/problems"
	"shoal/peer/ops/adminapi"
	"shoal/placement"
	"shoal/placement/repair"
)

// shardProblems are the problems of the shards. Shards with the same problem share a line.
func shardProblems(shards []adminapi.ShardStatus, name func(string) string) []string {
	type finding struct {
		about []uint64
		say   func(shards string, several bool) string
	}
	var findings []*finding
	by := map[string]*finding{}
	note := func(shard uint64, what string, say func(string, bool) string) {
		if by[what] == nil {
			by[what] = &finding{say: say}
			findings = append(findings, by[what])
		}
		by[what].about = append(by[what].about, shard)
	}
	for _, shard := range shards {
		switch {
		case shard.Quarantine != "" && shard.Trouble == "":
			note(shard.Shard, "here "+shard.Quarantine, func(shards string, _ bool) string {
				return problems.Quarantined.Say(shards, "here", shard.Quarantine)
			})
		case shard.Trouble != "":
			note(shard.Shard, "broken "+shard.Trouble, func(shards string, _ bool) string { return problems.Broken.Say(shards, shard.Trouble) })
		case shard.Lost:
			missing := namesOf(shard.Missing, name)
			note(shard.Shard, fmt.Sprint("lost ", missing), func(shards string, several bool) string {
				are, them, they := "is", "it", "it"
				if len(missing) > 1 {
					are, them, they = "are", "them", "they"
				}
				return problems.NoQuorum.Say(have(shards, several), strings.Join(missing, ", ")+" "+are, them, they)
			})
		case shard.Leader == "":
			note(shard.Shard, "no leader", func(shards string, several bool) string { return problems.NoLeader.Say(have(shards, several)) })
		}
		for _, peer := range slices.Sorted(maps.Keys(shard.Quarantined)) {
			why := shard.Quarantined[peer]
			note(shard.Shard, peer+" "+why, func(shards string, _ bool) string {
				return problems.Quarantined.Say(shards, "on "+name(peer), why)
			})
		}
	}
	var found []string
	for _, f := range findings {
		found = append(found, f.say(problems.Shards(f.about, len(shards))))
	}
	return found
}

func have(shards string, several bool) string {
	if several {
		return shards + " have"
	}
	return shards + " has"
}

// peerProblems names the unreachable peers, and the effect of one more failure. Peers that a shard without quorum lacks are named with that shard.
func peerProblems(status *adminapi.Status) []string {
	said := map[string]bool{}
	var last []uint64 // shards without fault tolerance
	for _, shard := range status.Shards {
		if shard.Lost {
			for _, id := range shard.Missing {
				said[id] = true
			}
		}
		if there := len(shard.Voters) - len(shard.Missing); len(shard.Missing) > 0 && there == len(shard.Voters)/2+1 {
			last = append(last, shard.Shard)
		}
	}
	var lost, hostAlive, found []string
	for _, peer := range status.Peers {
		if peer.Crashes != nil {
			found = append(found, problems.WhyDown(peer.Name, *peer.Crashes))
		}
		if peer.State != "alive" && !peer.Gone() && !peer.Restarting && !said[peer.PeerID] && peer.Undialable == "" {
			if peer.Rebooting() {
				found = append(found, problems.Rebooting.Say(peer.Name, peer.Maintenance.Until.UTC().Format("15:04 MST")))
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
	so := ""
	if len(last) > 0 {
		shards, _ := problems.Shards(last, len(status.Shards))
		so = ", and with one more failure " + shards + " would lose quorum"
	}
	subject := lost[0] + " is"
	if len(lost) > 1 {
		subject = strings.Join(lost, ", ") + " are"
	}
	switch {
	case len(hostAlive) > 0:
		return append(found, problems.PeersDown.Say(subject, so, strings.Join(hostAlive, ", ")))
	case len(lost) == 1:
		return append(found, problems.PeersLost.Say(subject, so, "it", lost[0]))
	}
	return append(found, problems.PeersLost.Say(subject, so, "them", "NAME"))
}

// failedNodeProblems names the other nodes that have failed while their peers respond. This node's symptom and a lost peer have their own lines.
func failedNodeProblems(status *adminapi.Status, nodes []*corev1.Node) (found []string) {
	alive := map[string]bool{}
	for _, peer := range slices.Concat(status.Peers, status.Guests) {
		alive[peer.Name] = peer.State == "alive"
	}
	for _, node := range nodes {
		if verdict := nodehealth.Of(node); verdict.HasFailed() && verdict.Cause != "" && alive[node.Name] && node.Name != status.Name {
			found = append(found, problems.NodeFailed.Say(node.Name, verdict.Cause.Symptom()))
		}
	}
	return found
}

// brakeProblems says where pods of lost nodes are not replaced, because too many were lost at once.
func brakeProblems(nodes []*corev1.Node) (found []string) {
	view := placement.NewView()
	for _, node := range nodes {
		view.Upsert(node)
	}
	for _, brake := range repair.Brakes(view, repair.Defaults()) {
		found = append(found, problems.Evictions.Say(brake.Reason))
	}
	return found
}

// oneVote is for clusters of two peers, which look healthy but tolerate no failure.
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
