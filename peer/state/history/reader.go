package history

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/consensus"
	"shoal/consensus/merge"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/internal/order"
)

const (
	// storeTimeout bounds the linearizable read of a shard's revision. Without quorum, a replica's revision is used.
	storeTimeout = 500 * time.Millisecond
	spansTimeout = time.Second
	readTimeout  = 10 * time.Second
	// maxAsked bounds the other peers that are queried when no voter has the history. They may have been voters at that time.
	maxAsked = 64
	// maxChanges bounds the changes of one shard in a result. The newest are kept.
	maxChanges = 100_000
)

// Reader reads the history of the whole cluster, from whichever peer has it.
type Reader struct {
	Host    *consensus.Host
	Archive *Archive
	PeerID  string
	Members interface{ Alive() []string }
	Calls   interface {
		Post(ctx context.Context, peerID, path string, body, answer any) error
	}
}

// Unknown is the error for a point in time of which no reachable peer has the history.
type Unknown struct {
	At time.Time
	// Next is the first later point in time that is available.
	Next time.Time
}

// Error implements error.
func (u Unknown) Error() string {
	return fmt.Sprintf("no history for %s; the oldest available is %s",
		u.At.UTC().Format(time.RFC3339), u.Next.Add(time.Second-1).UTC().Format(time.RFC3339))
}

// End returns the last revision of a point in time.
func End(at time.Time) store.Revision { return store.At(at.Add(time.Millisecond)) - 1 }

// Scope selects API objects.
type Scope struct {
	Prefixes []string
	// Namespace, if set, contains all the objects, so other shards are not read. A result may also have some objects of other namespaces.
	// Meta means that the objects are cluster-scoped.
	Namespace string
	Meta      bool
}

// shards returns the shards that may have held objects of a scope since a revision.
func (r *Reader) shards(ctx context.Context, scope Scope, since store.Revision) []uint64 {
	if scope.Meta {
		return []uint64{consensus.MetaShard}
	}
	if scope.Namespace != "" {
		kv, found, _, _ := r.Host.Get(ctx, consensus.MetaShard, shardmap.NamespaceKey(scope.Namespace), consensus.Local)
		if _, shard, ok := shardmap.DecodeNamespace(kv.Key, kv.Value); found && ok && kv.Create <= since {
			return []uint64{shard}
		}
	}
	return r.Host.Shards()
}

// Founded returns when the cluster was created. There is no earlier history.
func (r *Reader) Founded(ctx context.Context) (time.Time, error) {
	kv, _, _, err := r.Host.Get(ctx, consensus.MetaShard, shardmap.Key(consensus.MetaShard), consensus.Local)
	return kv.Create.Time(), err
}

// State returns the objects of a scope as they were at a revision, sorted by key. Errors: Unknown, and those of the store.
func (r *Reader) State(ctx context.Context, scope Scope, at store.Revision) ([]store.KV, error) {
	founded, err := r.Founded(ctx)
	if err != nil {
		return nil, err
	}
	if at.Time().Before(founded) {
		return nil, Unknown{At: at.Time(), Next: r.Begins(ctx)}
	}
	shards := r.shards(ctx, scope, at)
	lists := make([][]store.KV, len(shards))
	group, ctx := errgroup.WithContext(ctx)
	for i, shard := range shards {
		group.Go(func() (err error) {
			lists[i], err = r.state(ctx, Query{About: aboutState, Shard: shard, Prefixes: scope.Prefixes, Namespace: scope.Namespace, At: at})
			return err
		})
	}
	err = group.Wait()
	all := slices.Concat(lists...)
	order.Distinct(all, func(a, b *store.KV) int { return strings.Compare(a.Key, b.Key) })
	return all, err
}

// StateFor is State for a caller that can do without the objects of other namespaces than one. It leaves them out, and says so, if the history
// has lost some of them.
func (r *Reader) StateFor(ctx context.Context, namespace string, prefixes []string, at store.Revision) (list []store.KV, whole bool, err error) {
	if list, err = r.State(ctx, Scope{Prefixes: prefixes}, at); namespace == "" || !errors.As(err, new(Unknown)) {
		return list, true, err
	}
	if list, err = r.State(ctx, Scope{Prefixes: prefixes, Namespace: namespace}, at); err != nil {
		return nil, false, err
	}
	shared, err := r.State(ctx, Scope{Prefixes: prefixes, Meta: true}, at)
	list = append(slices.DeleteFunc(list, func(kv store.KV) bool { return namespaceOf(groupOf(kv.Key)) != namespace }), shared...)
	order.By(list, func(a, b *store.KV) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(list, func(a, b store.KV) bool { return a.Key == b.Key }), false, err
}

// reached returns a shard's current revision, and the read level at which that revision is visible.
func (r *Reader) reached(ctx context.Context, shard uint64, wanted store.Revision) (store.Revision, consensus.ReadLevel, error) {
	if view, here := r.Host.Local(shard); here && view.Revision() >= wanted {
		return view.Revision(), consensus.Local, nil
	}
	sure, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if _, _, at, err := r.Host.Get(sure, shard, "", consensus.Linearizable); err == nil {
		return at, consensus.Linearizable, nil
	}
	copied, cancel := context.WithTimeout(ctx, 2*storeTimeout)
	defer cancel()
	_, _, at, err := r.Host.Get(copied, shard, "", consensus.Local)
	return at, consensus.Local, err
}

func (r *Reader) state(ctx context.Context, q Query) ([]store.KV, error) {
	moment := q.At.Time()
	reached, level, err := r.reached(ctx, q.Shard, q.At)
	if err == nil {
		var list []store.KV
		q.At = min(merge.OnShard(q.Shard, q.At), reached)
		if list, err = r.fromStore(ctx, q, level); err == nil {
			return list, nil
		}
	}
	next := r.Host.Now()
	for held := range r.holders(ctx, q) {
		if held.From > q.At {
			next = min(next, held.From)
		}
		if !held.has(q.At) {
			continue
		}
		if list, err := r.archived(ctx, held.peerID, q); err == nil {
			return list, nil
		}
	}
	if !errors.Is(err, consensus.ErrCompacted) {
		return nil, err
	}
	if view, here := r.Host.Local(q.Shard); here {
		next = min(next, view.Floor())
	}
	return nil, Unknown{At: moment, Next: next.Time()}
}

// fromStore reads the recent history that the store keeps in memory.
func (r *Reader) fromStore(ctx context.Context, q Query, level consensus.ReadLevel) (list []store.KV, err error) {
	if q.At == 0 { // the store would take 0 for the newest revision
		return nil, nil
	}
	for _, prefix := range q.Prefixes {
		result, err := r.Host.List(ctx, q.Shard, consensus.ListOptions{Prefix: prefix, At: q.At}, level)
		if err != nil {
			return nil, err
		}
		for _, kv := range result.KVs {
			if value, ok := archivable(kv.Key, kv.Value); ok {
				list = append(list, store.KV{Key: kv.Key, Value: value, Mod: kv.Mod})
			}
		}
	}
	return list, nil
}

func (r *Reader) archived(ctx context.Context, peerID string, q Query) (list []store.KV, err error) {
	for {
		out, err := r.query(ctx, peerID, q)
		if err != nil {
			return nil, err
		}
		for _, c := range out.changes {
			list, q.AfterKey = append(list, store.KV{Key: c.Key, Value: c.Value, Mod: c.Revision}), c.Key
		}
		if !out.More || len(out.changes) == 0 {
			return list, nil
		}
	}
}

// holding is a span in a peer's archive.
type holding struct {
	Span
	peerID string // "" is this peer
}

// holders yields the spans that can answer a query: this peer's, then the voters', then those of other peers. Each group is queried only when the
// caller continues.
func (r *Reader) holders(ctx context.Context, q Query) func(yield func(holding) bool) {
	q.About = aboutSpans
	return func(yield func(holding) bool) {
		round := func(peers []string) bool {
			responses := make([]response, len(peers))
			var all sync.WaitGroup
			for i, peerID := range peers {
				all.Go(func() { responses[i], _ = r.query(ctx, peerID, q) }) // an unreachable peer has none
			}
			all.Wait()
			for i, out := range responses {
				for _, span := range out.Spans {
					if !yield(holding{span, peers[i]}) {
						return false
					}
				}
			}
			return true
		}
		if round([]string{""}) {
			voters, others := r.peers(q.Shard)
			_ = round(voters) && round(others)
		}
	}
}

// peers returns the other live peers: those with a replica of the shard, and the rest.
func (r *Reader) peers(shard uint64) (voters, others []string) {
	copies := map[string]bool{}
	for _, status := range r.Host.Status() {
		for _, member := range status.Replicas() {
			copies[member.Peer] = copies[member.Peer] || status.Shard == shard
		}
	}
	for _, peerID := range r.Members.Alive() {
		switch {
		case peerID == r.PeerID:
		case copies[peerID]:
			voters = append(voters, peerID)
		case len(others) < maxAsked:
			others = append(others, peerID)
		}
	}
	return voters, others
}

// Begins returns the earliest point in time in the meta shard's history.
func (r *Reader) Begins(ctx context.Context) time.Time {
	first := r.Host.Now()
	if view, here := r.Host.Local(consensus.MetaShard); here {
		first = view.Floor()
	}
	for held := range r.holders(ctx, Query{Shard: consensus.MetaShard, Partial: true}) {
		if first = min(first, held.From); first == 0 {
			break
		}
	}
	if founded, err := r.Founded(ctx); err == nil && founded.After(first.Time()) {
		return founded
	}
	return first.Time()
}

// Changes returns the available changes of a scope in the range (after, upTo], oldest first. noted selects those for which Change.Noted is true. No
// change after the revision whole is missing.
func (r *Reader) Changes(ctx context.Context, scope Scope, after, upTo store.Revision, noted bool) (changes []Change, whole store.Revision) {
	var mu sync.Mutex
	var all sync.WaitGroup
	whole = after
	for _, shard := range r.shards(ctx, scope, after) {
		all.Go(func() {
			found, from := r.changes(ctx, Query{
				About: aboutChanges, Shard: shard, Prefixes: scope.Prefixes, Namespace: scope.Namespace,
				Partial: true, After: after, At: upTo, Noted: noted,
			})
			mu.Lock()
			defer mu.Unlock()
			changes, whole = append(changes, found...), max(whole, from)
		})
	}
	all.Wait()
	order.Distinct(changes, func(a, b *Change) int { return cmp.Compare(a.Revision, b.Revision) })
	return changes, whole
}

// changes reads one shard's changes, and continues with another peer where one has a gap.
func (r *Reader) changes(ctx context.Context, q Query) (found []Change, whole store.Revision) {
	if reached, _, err := r.reached(ctx, q.Shard, q.At); err == nil {
		q.At = min(q.At, reached)
	}
	var known []holding
	read := func() {
		for q.After < q.At {
			i := slices.IndexFunc(known, func(h holding) bool { return h.From <= q.After && q.After < h.To })
			if i < 0 {
				return
			}
			out, err := r.query(ctx, known[i].peerID, q)
			if err != nil || out.UpTo <= q.After {
				known = slices.Delete(known, i, i+1)
				continue
			}
			found, q.After = append(found, out.changes...), out.UpTo
			if out.Partial {
				whole = out.UpTo
			}
			if over := len(found) - maxChanges; over > 0 {
				found, whole = found[over:], max(whole, found[over-1].Revision)
			}
		}
	}
	for held := range r.holders(ctx, q) {
		known = append(known, held)
		read()
		if q.After >= q.At {
			break
		}
	}
	for q.After < q.At { // no peer has the next revision
		next := q.At
		for _, held := range known {
			if held.From > q.After {
				next = min(next, held.From)
			}
		}
		q.After, whole = next, next
		read()
	}
	return found, whole
}

// Kept reports whether the history is on. It is also true while the setting is not known yet.
func (r *Reader) Kept() bool { return !r.Archive.off.Load() }
