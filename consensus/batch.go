package consensus

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/raftio"

	"shoal/consensus/bugs"
	"shoal/consensus/store"
)

// answerSlack is how much longer a caller waits than the attempt's own timeout, so that the attempt's response can still arrive.
const answerSlack = 500 * time.Millisecond

// leaderTimeout is how long a write attempt waits for a leader to be elected.
const leaderTimeout = writeAttempt / 2

var (
	errLeaderChanged = errors.New("its leader changed")
	errNoLeader      = errors.New("it has no leader")
)

// propose makes one attempt to commit the encoded transaction through this replica, which forwards it to the leader. It returns early when
// the shard gets a new leader, because proposals in flight to the old leader are often lost. forLeader bounds the wait for a leader.
func (r *replica) propose(ctx context.Context, cmd []byte, forLeader time.Duration) (store.Result, error) {
	if err := r.awaitLeader(ctx, forLeader); err != nil {
		return store.Result{}, err
	}
	if r.withholds != nil && r.withholds(ctx, cmd) {
		return store.Result{}, &tryAgain{cause: errNoLeader}
	}
	answer, err := r.proposeTogether(ctx, cmd)
	if err != nil {
		if bugs.On(bugs.AcknowledgeUnknown) && errors.Is(err, errLeaderChanged) {
			return pretended(cmd)
		}
		return store.Result{}, err
	}
	return store.DecodeResult(answer)
}

// awaitLeader waits until the replica knows a leader. Raft drops proposals while there is none, so waiting saves futile attempts.
func (r *replica) awaitLeader(ctx context.Context, limit time.Duration) error {
	var late <-chan time.Time
	for {
		info, changed := r.raft.leaders.get(r.shard)
		if info.LeaderID != raftio.NoLeader {
			return nil
		}
		if late == nil {
			late = time.After(limit)
		}
		select {
		case <-changed:
		case <-late:
			return &tryAgain{cause: errNoLeader}
		case <-ctx.Done():
			return &tryAgain{cause: errNoLeader}
		}
	}
}

// pretended fakes a successful result for a transaction whose outcome is unknown. Only the planted bug AcknowledgeUnknown uses it.
func pretended(cmd []byte) (store.Result, error) {
	tx, err := store.DecodeTransaction(cmd)
	res := store.Result{OK: true, Revision: tx.Stamp}
	for range tx.Ops {
		res.Revisions = append(res.Revisions, tx.Stamp)
	}
	return res, err
}

// proposeTogether proposes the command in one batch with concurrent commands, and returns its encoded result.
func (r *replica) proposeTogether(ctx context.Context, cmd []byte) ([]byte, error) {
	b, at := r.batches.join(cmd)
	if at == 0 {
		// One commit wakes many callers at once. Yield, so that their next proposals join this batch.
		runtime.Gosched()
		r.batches.begin(b)
		defer r.batches.end()
		if len(b.commands) == 1 {
			return r.proposeEntry(ctx, cmd)
		}
		if !r.raft.life.serve(func() { r.proposeBatch(b) }) {
			b.err = ErrClosed
			close(b.done)
		}
	}
	select {
	case <-b.done:
		if b.err != nil {
			return nil, b.err
		}
		return b.answers[at], nil
	case <-ctx.Done():
		return nil, &tryAgain{cause: ctx.Err(), uncertain: true}
	}
}

// proposeBatch proposes a batch and publishes the results. It runs on its own goroutine with the host's context, because any caller may give up.
func (r *replica) proposeBatch(b *batch) {
	defer close(b.done)
	entry := store.BeginBatch(make([]byte, 0, b.bytes+4*len(b.commands)), len(b.commands))
	for _, cmd := range b.commands {
		entry = store.AppendPart(entry, cmd)
	}
	answer, err := r.proposeEntry(r.raft.life.ctx, entry)
	if err == nil {
		b.answers, _, err = store.Parts(answer)
	}
	if err == nil && len(b.answers) != len(b.commands) {
		err = &tryAgain{cause: errors.New("the response to a batch is incomplete"), uncertain: true}
	}
	b.err = err
}

// proposeEntry proposes one log entry and returns the state machine's result.
func (r *replica) proposeEntry(ctx context.Context, entry []byte) ([]byte, error) {
	was, changed := r.raft.leaders.get(r.shard)
	request, err := inRaft(r.raft, func() (*dragonboat.RequestState, error) {
		return r.raft.nh.Propose(r.raft.nh.GetNoOPSession(r.shard), entry, writeAttempt)
	})
	if err != nil {
		if errors.Is(err, dragonboat.ErrPayloadTooBig) {
			return nil, fmt.Errorf("%w: %w", ErrTooLarge, err)
		}
		return nil, &tryAgain{cause: err}
	}
	// dragonboat's own timeout depends on its workers, which may be blocked on a hung disk.
	late := time.NewTimer(writeAttempt + answerSlack)
	defer late.Stop()
	for {
		select {
		case out := <-request.ResultC():
			defer request.Release()
			return answerIn(out)
		case <-changed:
			var now raftio.LeaderInfo
			if now, changed = r.raft.leaders.get(r.shard); now.LeaderID != 0 && now.Term != was.Term {
				return nil, &tryAgain{cause: errLeaderChanged, uncertain: true}
			}
		case <-ctx.Done():
			return nil, &tryAgain{cause: ctx.Err(), uncertain: true}
		case <-late.C:
			return nil, &tryAgain{cause: dragonboat.ErrTimeout, uncertain: true}
		case <-r.raft.life.ctx.Done():
			return nil, &tryAgain{cause: ErrClosed, uncertain: true}
		}
	}
}

func answerIn(out dragonboat.RequestResult) ([]byte, error) {
	switch {
	case out.Completed():
		data := out.GetResult().Data
		if len(data) == 0 {
			// The local state machine failed to apply this entry or an earlier one.
			return nil, &tryAgain{cause: errNotReady, uncertain: true}
		}
		return data, nil
	case out.Dropped():
		return nil, &tryAgain{cause: dragonboat.ErrShardNotReady}
	case out.Timeout():
		return nil, &tryAgain{cause: dragonboat.ErrTimeout, uncertain: true}
	default:
		return nil, &tryAgain{cause: dragonboat.ErrShardClosed, uncertain: true}
	}
}

// batchBytes bounds the total size of the transactions that share a log entry. At this size the per-entry overhead is negligible, and
// larger entries would only delay other proposals.
const batchBytes = 64 << 10

// batch is a set of concurrent proposals on one replica. It goes through raft as one log entry, whose overhead is about that of a single
// transaction: a message, a log frame and a state machine call on each replica, and one pending request.
type batch struct {
	// commands are the encoded transactions, and bytes is their total size.
	commands [][]byte
	bytes    int
	// done is closed once answers, the encoded results, or err is set.
	done    chan struct{}
	answers [][]byte
	err     error
}

// While a replica has entriesUnderWay log entries in flight, new proposals wait for up to gatherFor and share the next entry. So the busier
// a peer is, the more writes share an entry, and the less each write costs.
const (
	entriesUnderWay = 2
	gatherFor       = time.Millisecond
)

// batches groups a replica's proposals into batches.
type batches struct {
	mu sync.Mutex
	// open is the batch that still accepts commands. The caller that created it proposes it.
	open *batch
	// underWay counts the entries in flight. landed is non-nil while a batch waits, and is closed when an entry completes.
	underWay int
	landed   chan struct{}
}

// join adds a command to the open batch, and returns the command's index. The caller that gets index 0 must call begin and end.
func (g *batches) join(cmd []byte) (b *batch, at int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.open == nil || g.open.bytes+len(cmd) > batchBytes {
		g.open = &batch{done: make(chan struct{})}
	}
	b = g.open
	b.commands = append(b.commands, cmd)
	b.bytes += len(cmd)
	return b, len(b.commands) - 1
}

// begin waits until the batch may be proposed, and closes it to further commands.
func (g *batches) begin(b *batch) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.underWay >= entriesUnderWay {
		g.await()
	}
	g.underWay++
	if g.open == b {
		g.open = nil
	}
}

// await waits until fewer than entriesUnderWay entries are in flight, or for gatherFor. It releases the mutex while it waits.
func (g *batches) await() {
	enough := time.NewTimer(gatherFor)
	defer enough.Stop()
	for late := false; !late && g.underWay >= entriesUnderWay; {
		if g.landed == nil {
			g.landed = make(chan struct{})
		}
		landed := g.landed
		g.mu.Unlock()
		select {
		case <-landed:
		case <-enough.C:
			late = true
		}
		g.mu.Lock()
	}
}

// end records that an entry has completed.
func (g *batches) end() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.underWay--
	if g.landed != nil {
		close(g.landed)
		g.landed = nil
	}
}
