package clients

import (
	"math/rand/v2"
	"net/url"
	"strconv"

	"shoal/sim/history"
)

// Habit is a client's mix of operations, in percent. The remainder are gets.
type Habit struct {
	Lists, Creates, Updates, Deletes int
	// Reads are the consistency levels from which each read draws one. Repeat a level to make it more likely.
	Reads []history.Consistency
}

// Everything is a mix of all operations and consistency levels.
var Everything = Habit{Lists: 10, Creates: 17, Updates: 26, Deletes: 12, Reads: []history.Consistency{
	history.Linearizable, history.Linearizable, history.Linearizable, history.Linearizable, history.Linearizable,
	history.Any, history.Any, history.NotOlder, history.NotOlder, history.Exact,
}}

// Writer is a mix of mostly writes, with linearizable reads for their preconditions.
var Writer = Habit{Creates: 35, Updates: 40, Deletes: 20, Reads: []history.Consistency{history.Linearizable}}

// Reader returns a read-only mix at one consistency level.
func Reader(consistency history.Consistency) Habit {
	return Habit{Lists: 40, Reads: []history.Consistency{consistency}}
}

// draw chooses the kind of the next operation.
func (h Habit) draw(rng *rand.Rand) history.Kind {
	n := rng.IntN(100)
	for _, share := range []struct {
		of   int
		kind history.Kind
	}{{h.Lists, history.List}, {h.Creates, history.Create}, {h.Updates, history.Update}, {h.Deletes, history.Delete}} {
		if n < share.of {
			return share.kind
		}
		n -= share.of
	}
	return history.Get
}

// drawConsistency chooses a read's consistency level, records it in op and returns the query parameters. The API has no exact get.
func (c *Client) drawConsistency(op *history.Operation) url.Values {
	query := url.Values{}
	wanted := c.habit.Reads[c.rng.IntN(len(c.habit.Reads))]
	if wanted == history.Exact && op.Kind != history.List {
		wanted = history.NotOlder
	}
	switch {
	case wanted == history.Any:
		op.Consistency = history.Any
		query.Set("resourceVersion", "0")
	case wanted == history.NotOlder && c.seen != 0:
		op.Consistency, op.Revision = history.NotOlder, c.seen
		query.Set("resourceVersion", strconv.FormatInt(c.seen, 10))
		if op.Kind == history.List {
			query.Set("resourceVersionMatch", "NotOlderThan")
		}
	case wanted == history.Exact && len(c.recent) > 0:
		op.Consistency, op.Revision = history.Exact, c.recent[c.rng.IntN(len(c.recent))]
		query.Set("resourceVersion", strconv.FormatInt(op.Revision, 10))
		query.Set("resourceVersionMatch", "Exact")
	}
	return query
}
