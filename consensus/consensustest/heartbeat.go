package consensustest

import (
	"hash/fnv"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// BrokenHeartbeat returns the bytes that a peer writes to another peer's consensus.ServiceRaft in order to break a raft invariant there. In
// them the replica from claims to lead the shard in a far higher term, and tells the replica to that nonexistent entries are committed.
// dragonboat panics at that before it records the term. The message is an empty append, because package consensus checks real heartbeats.
func BrokenHeartbeat(cluster, peer string, shard, from, to uint64) ([]byte, error) {
	deployment := fnv.New64a() // the deployment ID, as package consensus computes it
	_, _ = deployment.Write([]byte(cluster))
	batch := raftpb.MessageBatch{
		DeploymentId: deployment.Sum64() | 1, BinVer: raftio.TransportBinVersion, SourceAddress: peer,
		Requests: []raftpb.Message{{Type: raftpb.Replicate, ShardID: shard, From: from, To: to, Term: 1 << 40, LogIndex: 1 << 40, Commit: 1 << 40}},
	}
	return appendBatch(nil, &batch)
}
