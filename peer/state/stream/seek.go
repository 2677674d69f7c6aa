package stream

import (
	"bufio"
	"context"
	"math/rand/v2"
	"time"

	"shoal/internal/scheduled"
	"shoal/internal/sleep"
)

const (
	// rebalanceEvery is about how often a guest checks whether its first choice of feeder is back.
	rebalanceEvery = 2 * time.Minute
	// maxSeekPause bounds the pause between two probes while the feeder is isolated.
	maxSeekPause = 30 * time.Second
)

// move is why a guest leaves a feeder that still works.
type move struct{ to string }

func (m move) Error() string { return "feeder " + m.to + " is the better choice, and has quorum" }

// seek returns a move once another feeder is better than the current one and has proved that it serves this guest with quorum. So a guest keeps
// its feeder if the others are out of its reach, or have no quorum either. Otherwise it returns ctx's error.
func (c *Client) seek(ctx context.Context, conn *connection) error {
	rebalance := time.NewTimer(rebalanceEvery/2 + rand.N(rebalanceEvery))
	defer rebalance.Stop()
	if !scheduled.Enabled() {
		rebalance.Stop()
	}
	tried := map[string]time.Time{}
	retry := sleep.Backoff{First: minPause, Max: maxSeekPause}
	for {
		var next string
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-rebalance.C:
			rebalance.Reset(rebalanceEvery)
			retry.Reset()
			next = c.choose(nil)
		case <-conn.isolated:
			tried[conn.feeder] = time.Now()
			next = c.choose(tried)
			tried[next] = time.Now()
		}
		if next != conn.feeder && next != "" && c.probe(ctx, next) {
			return move{next}
		}
		if err := retry.Wait(ctx); err != nil {
			return err
		}
	}
}

// probe reports whether a barrier passes at a feeder.
func (c *Client) probe(ctx context.Context, feeder string) bool {
	ctx, cancel := context.WithTimeout(ctx, barrierTimeout)
	defer cancel()
	socket, err := c.config.Dial(ctx, feeder, Service)
	if err != nil {
		return false
	}
	context.AfterFunc(ctx, func() { abort(socket) })
	shards := topicID{Kind: kindShards}
	err = writeFrame(socket, request{Verb: subscribe, Topic: shards})
	for r := bufio.NewReader(socket); err == nil; {
		var next response
		switch next, _, err = readResponse(r); {
		case err != nil:
		case next.ID != 0:
			return next.Error == ""
		case next.Update != nil && next.Update.Sync != nil:
			err = writeFrame(socket, request{Verb: barrier, Topic: shards, ID: 1})
		}
	}
	return false
}
