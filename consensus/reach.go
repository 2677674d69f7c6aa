package consensus

import (
	"context"
	"errors"
	"fmt"
	"time"

	"shoal/internal/sleep"
)

// defaultTimeout bounds a request whose ctx has no deadline, from its first failure on.
const defaultTimeout = 15 * time.Second

// tryAgain marks a failure that says nothing about the shard's answer: another
// attempt, perhaps elsewhere, may succeed.
type tryAgain struct {
	cause error
	// uncertain says that the request may have taken effect.
	uncertain bool
}

func (e *tryAgain) Error() string { return e.cause.Error() }
func (e *tryAgain) Unwrap() error { return e.cause }

var (
	errNoReplica = errors.New("no replica here")
	errNotReady  = errors.New("replica has not caught up since its start")
	errNoPeer    = errors.New("no reachable peer is known to hold it")
)

// patient bounds a request whose ctx has no deadline.
func patient(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, bounded := ctx.Deadline(); bounded {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, defaultTimeout)
}

func backoff(attempt int) time.Duration {
	return sleep.Jitter(min(5*time.Millisecond<<min(attempt, 6), 200*time.Millisecond))
}

// attempts takes a request to its shard, again and again until it is answered: to the local replica if there is one,
// and to peers that hold one.
//
//	try := c.attempts(ctx, shard, level)
//	for try.next() {
//		if try.replica != nil {
//			answer, try.err = // ask try.replica
//		} else {
//			answer, try.err = // ask try.peer
//		}
//	}
//	return answer, try.err
//
// It ends with the first attempt whose error is not tryAgain, or when ctx does. An attempt bounds itself: a deadline in its
// ctx would be a quarter of the CPU time that a read takes.
type attempts struct {
	client *client
	question
	// endless says that only ctx ends it, also if that has no deadline.
	endless bool

	// ctx is that of the attempt.
	ctx context.Context
	// replica is the local one, if it is to be asked. Else it is peer, "" if nobody is known.
	replica *replica
	peer    string
	// err is how the attempt ended, and after the last one how the request did.
	err error

	walk
	// begun is when the attempt did, failed when the first had ended.
	begun, failed time.Time
	// changed wakes who waits for another attempt.
	changed <-chan struct{}
	// uncertain says that a failed attempt may have taken effect, cause why the last one failed.
	uncertain bool
	cause     error
	cancel    context.CancelFunc
}

// walk is how many attempts were made, and how many of them at other peers: that decides who is asked next.
type walk struct{ made, elsewhere int }

// attempts begins a request. For one that only the quorum can answer, as a write, level is Linearizable.
func (c *client) attempts(ctx context.Context, shard uint64, level ReadLevel) attempts {
	return attempts{client: c, question: question{shard, needOf(level)}, ctx: ctx}
}

// next reports whether there is an attempt to make, and prepares it.
func (a *attempts) next() bool {
	more := true
	if a.made == 0 {
		a.prepare()
	} else {
		more = a.again()
	}
	if more && a.client.life.ctx.Err() != nil {
		a.err, more = a.final(ErrClosed), false
	}
	if !more && a.cancel != nil {
		a.cancel()
	}
	return more
}

func (a *attempts) prepare() {
	a.changed = a.client.changed.wait()
	a.choose()
	a.made++
}

// choose picks whom to ask. Two of three attempts go to the local replica, if there is one and others exist. While it
// catches up after a start, others are asked first.
func (a *attempts) choose() {
	a.peer = ""
	r, here := a.client.replicas.get(a.shard)
	a.replica = r
	if here && a.needs == quorum {
		a.begun = time.Now() // reading Elapsed is a system call
	}
	away := !here || a.made%3 == 2 || a.made%2 == 0 && !r.ready.Load() || a.needs == quorum && r.passedOver()
	if !away {
		return
	}
	// A request without a replica here walks through the candidates.
	candidates := a.client.routes.candidates
	if a.needs == liveCopy {
		candidates = a.client.routes.sources
	}
	if peers := candidates(a.shard); len(peers) > 0 {
		a.replica, a.peer = nil, peers[a.elsewhere%len(peers)]
		a.elsewhere++
	}
}

// again reports, after an attempt, whether to make another. It waits until that is worth it, and prepares it.
func (a *attempts) again() bool {
	if a.replica != nil && a.needs == quorum {
		a.replica.noteAnswer(a.begun, a.err)
	}
	if a.err == nil {
		a.client.crowds.answered(a.question, a.peer)
		return false
	}
	var failed *tryAgain
	if !errors.As(a.err, &failed) {
		a.err = a.final(a.err)
		return false
	}
	if a.failed.IsZero() {
		if a.failed = time.Now(); !a.endless {
			a.ctx, a.cancel = patient(a.ctx)
		}
	}
	a.client.routes.unhint(a.shard)
	a.uncertain = a.uncertain || failed.uncertain
	// The first cause that is not a mere consequence of ctx's end tells most.
	if a.cause == nil || a.ctx.Err() == nil {
		a.cause = failed.cause
	}
	if crowd := a.client.crowds.join(a.question, a.walk, time.Since(a.failed)); crowd != nil {
		defer a.client.crowds.leave(a.question, crowd)
		return a.takeTurn(crowd)
	}
	if !a.wait(backoff(a.made-1), nil) {
		return false
	}
	a.prepare()
	return true
}

// takeTurn prepares the next attempt when it is the request's turn, or when somebody has answered the crowd. It is false if the request ends before.
func (a *attempts) takeTurn(c *crowd) bool {
	if !a.wait(backoff(a.made-1), nil) { // others may be answered all the time, and this one never
		return false
	}
	select {
	case <-c.answered:
	case a.walk = <-c.turn:
		defer func() { c.turn <- a.walk }()
		a.changed = a.client.changed.wait() // after what has changed before, others have asked
	case <-a.ctx.Done():
		a.err = a.gaveUp()
		return false
	}
	if !a.wait(turnOf(time.Since(a.failed)), c.answered) {
		return false
	}
	a.prepare()
	select {
	case <-c.answered:
		if c.by != "" && a.replica == nil {
			a.peer = c.by
		}
	default:
	}
	return true
}

// wait is false if the request has ended meanwhile.
func (a *attempts) wait(pause time.Duration, or <-chan struct{}) bool {
	select {
	case <-a.ctx.Done():
		a.err = a.gaveUp()
		return false
	case <-a.client.life.ctx.Done():
		a.err = a.final(ErrClosed)
		return false
	case <-a.changed:
	case <-or:
	case <-time.After(pause):
	}
	return true
}

// final is the end of a request that no further attempt helps. Once one may have taken effect, none makes it a refused
// request, whatever it says of itself.
func (a *attempts) final(err error) error {
	if a.uncertain && !errors.Is(err, ErrUnknownOutcome) {
		return shardError(a.shard, ErrUnknownOutcome, err)
	}
	return err
}

// gaveUp is the end of a request that nobody has answered in time.
func (a *attempts) gaveUp() error {
	c := a.client
	cause := fmt.Errorf("%w (%w)", a.cause, a.ctx.Err())
	switch {
	case a.uncertain:
		return shardError(a.shard, ErrUnknownOutcome, cause)
	case errors.Is(a.ctx.Err(), context.Canceled):
		return fmt.Errorf("shard %d: %w", a.shard, cause)
	case c.routes.loaded() && !c.routes.knows(a.shard):
		return shardError(a.shard, ErrUnknownShard, cause)
	default:
		return c.catalog.noQuorum(a.shard, cause)
	}
}
