package leadership

import (
	"context"
	"errors"
	"sync"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/internal/sleep"
	"shoal/internal/sysmon"
	"shoal/peer/leader/datashard"
	"shoal/placement"
)

// authority is the part of *consensus.Authority that this package uses.
type authority interface {
	Confirm(ctx context.Context) error
	Within(age time.Duration) bool
	Unopposed() bool
}

// confirmRetry is the pause after a failed confirmation.
const confirmRetry = 50 * time.Millisecond

// keepConfirmed has a quorum confirm the leadership every deadlines.Confirm, until ctx ends.
func keepConfirmed(ctx context.Context, a authority) {
	for ctx.Err() == nil {
		next := time.Now().Add(sysmon.Together(deadlines.Confirm))
		if a.Confirm(ctx) != nil {
			next = time.Now().Add(confirmRetry)
		}
		_ = sleep.For(ctx, time.Until(next))
	}
}

// beginTerm claims a shard in the background, which makes the predecessor's late writes fail. It returns the context of this leader's own writes, and
// the function that ends it.
func beginTerm(ctx context.Context, host *consensus.Host, a *consensus.Authority) (context.Context, func()) {
	ctx, cancel := context.WithCancel(consensus.WithAuthority(ctx, a))
	var claiming sync.WaitGroup
	claiming.Go(func() {
		for err := host.Claim(ctx, a); err != nil && !errors.Is(err, consensus.ErrNotLeader); err = host.Claim(ctx, a) {
			if sleep.For(ctx, deadlines.Confirm) != nil {
				return
			}
		}
	})
	return ctx, func() {
		cancel()
		claiming.Wait()
	}
}

// whileConfirmed runs duties whenever the leadership has been confirmed for deadlines.Settle, until ctx ends. Their ctx ends when it has not been
// confirmed for as long.
//
// So the duties of a deposed leader end before those of its successor begin, even if the deposed leader never learns of the election. And a series of
// short terms does not add the start of all controllers to the load that causes it.
func whileConfirmed(ctx context.Context, a authority, duties func(context.Context)) {
	for awaitSettled(ctx, a) == nil {
		confirmed, end := context.WithCancel(ctx)
		var running sync.WaitGroup
		running.Go(func() { duties(confirmed) })
		for sleep.For(ctx, sysmon.Together(deadlines.Confirm)) == nil {
			if !a.Within(deadlines.Settle) && !a.Unopposed() {
				break
			}
		}
		end()
		running.Wait()
	}
}

// awaitSettled waits until the leadership has been confirmed for deadlines.Settle. A sole voter has no rival, and does not wait.
func awaitSettled(ctx context.Context, a authority) error {
	for since := time.Now(); ctx.Err() == nil; _ = sleep.For(ctx, deadlines.Judge) {
		if !a.Within(deadlines.Settle) {
			since = time.Now()
		}
		if a.Unopposed() || time.Since(since) >= deadlines.Settle {
			return nil
		}
	}
	return ctx.Err()
}

// confirmedCommitter commits a shard leader's decisions only while a quorum has just confirmed the leader. A deposed leader whose disk stalls decides
// from a view that has stopped, and its writes would reach the shard through its successor. The term's condition does not cover a successor that
// has not claimed its term yet.
type confirmedCommitter struct {
	authority authority
	api       datashard.Committer
}

// Commit implements datashard.Committer. It confirms on demand, so an idle shard never contacts its quorum.
func (c confirmedCommitter) Commit(ctx context.Context, changes []placement.Change) (store.Revision, error) {
	if !c.authority.Within(deadlines.Authority) {
		if err := c.authority.Confirm(ctx); err != nil {
			return 0, err
		}
	}
	return c.api.Commit(ctx, changes)
}
