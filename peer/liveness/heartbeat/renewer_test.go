package heartbeat

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus/store"
	"shoal/peer/liveness/clock"
	"shoal/runtime/containerd/fence"
)

// alone is the store of a peer that leads the meta shard, while it is connected.
type alone struct{ cutOff atomic.Bool }

func (s *alone) Leader(context.Context, uint64) (string, error) {
	if s.cutOff.Load() {
		return "", errors.New("no quorum")
	}
	return "self", nil
}
func (*alone) Voters(uint64) []string                 { return nil }
func (*alone) ForgetLeader(uint64, string)            {}
func (*alone) Exchange(store.Revision) store.Revision { return 0 }
func (*alone) Quarantined() map[uint64]string         { return map[uint64]string{7: "it broke"} }

// recorded is a node that writes down what its lease does to it.
type recorded struct {
	begun time.Time
	log   []string
	// diskFull keeps the watchdog from being told.
	diskFull atomic.Bool
}

func (n *recorded) note(what string) {
	n.log = append(n.log, fmt.Sprintf("%ds %s", int(time.Since(n.begun)/time.Second), what))
}
func (n *recorded) Fence(context.Context) { n.note("fence") }
func (n *recorded) Unfence(ctx context.Context) {
	n.note("unfence")
	<-ctx.Done() // it takes longer than the lease lasts
	n.note("no more")
}
func (n *recorded) Revoked() { n.note("revoked") }
func (n *recorded) Renewed(time.Time) error {
	if n.diskFull.Load() {
		return errors.New("the disk is full")
	}
	return nil
}
func (n *recorded) Returned(context.Context, time.Time) error {
	n.note("returned")
	return nil
}

// TestAPeerThatIsCutOffFencesOnce: the node is back with the first renewal that its watchdog knows of, is fenced once when the lease has run
// out, and not before what would start pods again has ended.
func TestAPeerThatIsCutOffFencesOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, node := &alone{}, &recorded{begun: time.Now()}
		node.diskFull.Store(true)
		c := clock.New(nil)
		table := NewTable(c)
		table.Judge(always{}, map[string]bool{}, 1)
		r := &Renewer{Store: host, PeerID: "self", Name: "one", Table: table, Clock: c, Node: node, Log: slog.New(slog.DiscardHandler)}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- r.Run(ctx) }()

		after := func(d time.Duration) {
			time.Sleep(time.Until(node.begun.Add(d)))
			synctest.Wait()
		}
		after(1800 * time.Millisecond)
		node.diskFull.Store(false)
		after(10*time.Second + 100*time.Millisecond)
		host.cutOff.Store(true)
		fenced := 10*time.Second + fence.After
		after(fenced + 5*time.Second)
		host.cutOff.Store(false)
		after(fenced + 8*time.Second + 100*time.Millisecond)
		table.Judge(always{}, map[string]bool{"one": true}, 1)
		after(fenced + 8*time.Second + 600*time.Millisecond)
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
		s := int(fenced / time.Second)
		want := []string{
			"0s unfence", "2s returned",
			fmt.Sprintf("%ds no more", s), fmt.Sprintf("%ds fence", s), fmt.Sprintf("%ds unfence", s+5),
			fmt.Sprintf("%ds revoked", s+8), fmt.Sprintf("%ds no more", s+8),
		}
		if !slices.Equal(node.log, want) {
			t.Errorf("the node lived through\n%q, want\n%q", node.log, want)
		}
		if got := table.Quarantined("one"); !slices.Equal(got, []uint64{7}) {
			t.Errorf("quarantined are %v", got)
		}
	})
}

func TestUnhealthyNodeDoesNotRenew(t *testing.T) {
	c, hung := clock.New(nil), errors.New("the disk hangs")
	r := &Renewer{Store: &alone{}, PeerID: "self", Name: "one", Table: NewTable(c), Clock: c, Healthy: func() error { return hung }}
	if _, err := r.renew(t.Context()); !errors.Is(err, hung) || len(r.Table.Times()) > 0 {
		t.Errorf("%v, renewed: %v", err, r.Table.Times())
	}
}
