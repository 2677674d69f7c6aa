package consensus_test

import (
	"testing"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/shardmap"
)

// A recovery must not take the replica ID that another writer took between the recovery's read and its write.
func TestAssignmentUpdateRepeatsALostRace(t *testing.T) {
	t.Parallel()
	host := consensustest.NewNetwork().Open(t, "a", t.TempDir(), nil)
	consensustest.Found(t, host)
	var taken []uint64
	takeID := func(a shardmap.Assignment) shardmap.Assignment {
		taken = append(taken, a.Next)
		a.Next++
		return a
	}
	err := consensus.UpdateAssignment(within(t, timeout), host, 1, func(a shardmap.Assignment) shardmap.Assignment {
		if len(taken) == 0 {
			if err := consensus.UpdateAssignment(within(t, timeout), host, 1, takeID); err != nil {
				t.Error(err)
			}
		}
		return takeID(a)
	})
	if err != nil || taken[len(taken)-1] != taken[0]+1 {
		t.Errorf("the IDs tried were %v, and the last must follow the other writer's, the first: %v", taken, err)
	}
}
