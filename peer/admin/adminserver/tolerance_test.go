package adminserver

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/nodehealth"
	"shoal/peer/wire/adminapi"
)

func fivePeers(shards ...adminapi.ShardStatus) *adminapi.Status {
	status := &adminapi.Status{PeerID: "a", Name: "a", Shards: shards}
	for id := range strings.FieldsSeq("a b c d e") {
		status.Peers = append(status.Peers, adminapi.PeerStatus{PeerID: id, Name: id, State: "alive"})
	}
	return status
}

func TestFailuresTolerated(t *testing.T) {
	five := strings.Fields("a b c d e")
	for name, test := range map[string]struct {
		shard adminapi.ShardStatus
		want  int
	}{
		"five voters":      {adminapi.ShardStatus{Voters: five}, 2},
		"three voters":     {adminapi.ShardStatus{Voters: five[:3]}, 1},
		"one is missing":   {adminapi.ShardStatus{Voters: five, Missing: []string{"b"}}, 1},
		"two are stopped":  {adminapi.ShardStatus{Voters: five, Quarantine: "corrupt", Quarantined: map[string]string{"b": "corrupt"}}, 0},
		"lost":             {adminapi.ShardStatus{Voters: five, Lost: true}, 0},
		"voters not known": {adminapi.ShardStatus{}, 0},
	} {
		if got := failuresTolerated(fivePeers(adminapi.ShardStatus{Voters: five}, test.shard)); got != test.want {
			t.Errorf("%s: got %d, want %d", name, got, test.want)
		}
	}
}

func TestToleranceNotes(t *testing.T) {
	for stored, want := range map[int]int{0: 0, 3: 1, 5: 0} {
		if got := toleranceNotes(fivePeers(), stored); len(got) != want {
			t.Errorf("with %d voters stored: %q", stored, got)
		}
	}
	lost := adminapi.ShardStatus{Shard: 2, Lost: true}
	for i := range 23 {
		lost.StoppedNamespaces = append(lost.StoppedNamespaces, fmt.Sprint("ns", i))
	}
	got := strings.Join(toleranceNotes(fivePeers(adminapi.ShardStatus{}, lost), 0), "|")
	if !strings.HasPrefix(got, "Shard 2 has no quorum. These namespaces accept no changes: ns0, ns1, ") ||
		!strings.HasSuffix(got, "ns19, and 3 more (peer status -o json)") {
		t.Errorf("the note is %q", got)
	}
}

func TestVoterWithAHungDiskIsAFailure(t *testing.T) {
	sick := func(name string, verdict nodehealth.Verdict) []*corev1.Node {
		node := &corev1.Node{}
		node.Name = name
		verdict.Apply(node, time.Now())
		return []*corev1.Node{node}
	}
	stalled := nodehealth.Report{Symptoms: map[nodehealth.Cause]nodehealth.Level{nodehealth.DiskStalled: nodehealth.Critical}}
	for name, test := range map[string]struct {
		nodes []*corev1.Node
		own   nodehealth.Report
		want  int
	}{
		"a hung disk":                  {nodes: sick("b", nodehealth.Verdict{State: nodehealth.Fenced, Cause: nodehealth.DiskStalled}), want: 1},
		"one that is only reported":    {nodes: sick("b", nodehealth.Verdict{Cause: nodehealth.DiskStalled}), want: 1},
		"this peer's, by its record":   {own: stalled, want: 1},
		"a tunnel, which raft ignores": {nodes: sick("b", nodehealth.Verdict{State: nodehealth.Fenced, Cause: nodehealth.TunnelDown}), want: 2},
	} {
		status := fivePeers(adminapi.ShardStatus{Voters: strings.Fields("a b c d e")})
		noteMissingVotes(status, test.nodes, test.own)
		if got := failuresTolerated(status); got != test.want {
			t.Errorf("%s: %d failures are tolerated, want %d", name, got, test.want)
		}
	}
}
