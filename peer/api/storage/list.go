package storage

import (
	"context"
	"fmt"
	"reflect"
	goruntime "runtime"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/conversion"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/features"
	kstorage "k8s.io/apiserver/pkg/storage"
	utilfeature "k8s.io/apiserver/pkg/util/feature"

	"shoal/consensus"
	"shoal/consensus/merge"
	"shoal/consensus/store"
)

const (
	// firstPage and lastPage bound the keys that one read fetches from a shard. If a selector filters out much of a page, the following pages grow.
	firstPage = 500
	lastPage  = 10000
	// fewObjects is the number of decoded objects after which a list yields the CPU.
	fewObjects = 8
)

// GetList implements storage.Interface.
func (s *Storage) GetList(ctx context.Context, key string, opts kstorage.ListOptions, listObj runtime.Object) error {
	prefix, err := s.keys.prepare(key, opts.Recursive)
	if err != nil {
		return err
	}
	items, err := itemsOf(listObj)
	if err != nil {
		return err
	}
	withRev, continueKey, err := kstorage.ValidateListOptions(prefix, s.versioner, opts)
	if err != nil {
		return err
	}
	want, err := s.wants(opts, withRev)
	if err != nil {
		return err
	}
	asked := readToken(opts.Predicate.Continue)
	if asked.expired(s.host.Now()) {
		return listError(consensus.ErrCompacted, continueKey, prefix, asked)
	}
	want.after = asked.After
	sink := &listSink{s: s, items: items, predicate: opts.Predicate}
	if list, ok := listObj.(*unstructured.UnstructuredList); ok {
		sink.version = list.GetAPIVersion()
	}
	if past := pointInTimeOf(ctx); past != nil {
		return s.listAt(ctx, past, prefix, sink, listObj)
	}
	sink.unreadable.collect = s.markCorrupt
	var rev store.Revision
	var page listed
	if opts.Recursive {
		page, err = s.listRange(ctx, prefix, continueKey, want, sink)
		rev = page.rev
	} else {
		rev, err = s.listOne(ctx, prefix, want, sink)
	}
	if err != nil {
		return listError(err, continueKey, prefix, asked)
	}
	if err := sink.unreadable.err(s.resource); err != nil {
		return err
	}
	if items.IsNil() {
		items.Set(reflect.MakeSlice(items.Type(), 0, 0)) // an empty list is [], never null
	}
	token, left, err := kstorage.PrepareContinueToken(sink.lastKey, prefix, int64(rev), page.count, page.more, opts)
	if err != nil {
		return err
	}
	if token != "" {
		if token, err = asked.next(token, s.host.Now()); err != nil {
			return err
		}
	}
	if err := s.versioner.UpdateList(listObj, uint64(rev), token, left); err != nil {
		return err
	}
	if utilfeature.DefaultFeatureGate.Enabled(features.ShardedListAndWatch) {
		opts.Predicate.SetShardInfoOnList(listObj)
	}
	return nil
}

// listOne lists the single object at a key.
func (s *Storage) listOne(ctx context.Context, key string, want wanted, sink *listSink) (store.Revision, error) {
	shard, err := s.shardOf(ctx, key)
	if err != nil {
		return 0, err
	}
	if want.exact == 0 {
		kv, rev, err := s.read(ctx, shard, key, want.on(shard).minimum, want.newest)
		if err == nil && kv.Mod != 0 {
			_, err = sink.add(ctx, kv)
		}
		return rev, err
	}
	if err := s.reach(ctx, shard, want.exact); err != nil {
		return 0, err
	}
	result, err := s.list(ctx, shard, consensus.ListOptions{Start: key, End: key + "\x00", At: merge.OnShard(shard, want.exact)}, s.level(shard, want.exact))
	if err == nil && len(result.KVs) > 0 {
		_, err = sink.add(ctx, result.KVs[0])
	}
	return want.exact, err
}

// listed is the result of a range list.
type listed struct {
	rev store.Revision
	// count is the number of keys from the start of this part of the list on.
	count int64
	// more is set if the limit truncated the list.
	more bool
}

// listRange lists the keys with a prefix, from continueKey on if it is given.
func (s *Storage) listRange(ctx context.Context, prefix, continueKey string, want wanted, sink *listSink) (listed, error) {
	shards, err := s.shardsOf(ctx, prefix)
	if err != nil {
		return listed{}, err
	}
	want = want.on(shards...)
	if want.after > 0 {
		if err := s.closeAll(ctx, shards, want.after+store.Tick); err != nil {
			return listed{}, err
		}
	}
	snap, err := s.pin(ctx, shards, want)
	if err != nil {
		return listed{}, err
	}
	if sink.predicate.Limit == 0 {
		if err := s.listers.enter(ctx); err != nil {
			return listed{}, err
		}
		defer s.listers.leave()
	}
	reader := &rangeReader{s: s, snap: snap, want: want, prefix: prefix, start: continueKey, page: pageSize(sink.predicate)}
	for {
		kvs, err := reader.next(ctx)
		if err != nil {
			return listed{}, err
		}
		sink.expect(len(kvs))
		for i, kv := range kvs {
			if sink.full() {
				return listed{rev: reader.snap.rev, count: reader.count, more: true}, nil
			}
			stop, err := sink.add(ctx, kv)
			if err != nil || stop {
				return listed{rev: reader.snap.rev}, err
			}
			if i%fewObjects == fewObjects-1 {
				goruntime.Gosched() // otherwise each step of a small request would wait 10 ms
			}
			kvs[i] = store.KV{} // release early: long lists take seconds to decode
		}
		if !reader.more {
			return listed{rev: reader.snap.rev, count: reader.count}, nil
		}
		if sink.full() {
			return listed{rev: reader.snap.rev, count: reader.count, more: true}, nil
		}
	}
}

// pageSize is how many keys the first read of a list asks for.
func pageSize(predicate kstorage.SelectionPredicate) int {
	if predicate.Limit > 0 {
		return int(min(predicate.Limit, lastPage))
	}
	return lastPage
}

// rangeReader reads the keys with a prefix from all shards of a snapshot, in key
// order, a page at a time.
type rangeReader struct {
	s      *Storage
	snap   snapshot
	want   wanted
	prefix string
	// start is inclusive, end exclusive; "" is no bound.
	start, end string
	page       int
	// more says that keys remain after those that were read.
	more bool
	// count is the number of keys from the first start on.
	count int64
	begun bool
}

// manyCuts limits how often a list retries because a transaction committed while it chose its revision. Each occurrence is unlikely.
const manyCuts = 20

// first reads the first page, at a revision that splits no transaction, unless the caller named the revision. A transaction with changes on both
// sides of the revision committed after the revision was chosen and before its shard was closed. The list then moves to that transaction's end.
func (r *rangeReader) first(ctx context.Context) ([]consensus.ListResult, error) {
	for range manyCuts {
		results, err := r.pages(ctx)
		if err != nil || r.snap.loose || r.snap.rev == 0 || r.want.exact != 0 {
			return results, err
		}
		whole := r.snap.rev
		for _, result := range results {
			if result.Whole > result.Revision {
				whole = max(whole, result.Whole)
			}
		}
		if whole == r.snap.rev {
			return results, nil
		}
		if err := r.s.closeAll(ctx, r.snap.shards, whole); err != nil {
			return nil, err
		}
		r.snap.rev = whole
	}
	return nil, apierrors.NewServiceUnavailable("too many transactions were committed to list between them; try again")
}

// pages reads a page from every shard.
func (r *rangeReader) pages(ctx context.Context) ([]consensus.ListResult, error) {
	results := make([]consensus.ListResult, len(r.snap.shards))
	group, ctx := errgroup.WithContext(ctx)
	for i, shard := range r.snap.shards {
		group.Go(func() (err error) {
			results[i], err = r.read(ctx, shard)
			return err
		})
	}
	return results, group.Wait()
}

// next reads the next page. It asks every shard for a whole page, because the page may come entirely from one shard. Keys beyond the last
// one whose position is certain are read again with the following page.
func (r *rangeReader) next(ctx context.Context) ([]store.KV, error) {
	read := r.pages
	if !r.begun {
		read = r.first
	}
	results, err := read(ctx)
	if err != nil {
		return nil, err
	}
	if r.snap.rev == 0 {
		r.snap.rev = max(results[0].Revision, r.want.minimum)
	}
	lists := make([][]store.KV, len(results))
	for i := range results {
		lists[i] = results[i].KVs
		if !r.begun {
			r.count += results[i].Count
		}
	}
	r.begun = true
	// The order is certain only up to the smallest last key of the truncated results.
	end := ""
	r.more = false
	for i := range results {
		if !results[i].More {
			continue
		}
		r.more = true
		if last := lists[i][len(lists[i])-1].Key; end == "" || last < end {
			end = last
		}
	}
	if end != "" {
		for i := range lists {
			lists[i] = through(lists[i], end)
		}
	}
	r.start = end + "\x00"
	r.page = min(r.page*2, lastPage)
	return merge.Keys(lists), nil
}

func (r *rangeReader) read(ctx context.Context, shard uint64) (consensus.ListResult, error) {
	options := consensus.ListOptions{Prefix: r.prefix, Start: r.start, End: r.end, Limit: r.page}
	switch {
	case r.snap.loose:
		return r.s.list(ctx, shard, options, consensus.Local)
	case r.snap.rev != 0:
		options.At = merge.OnShard(shard, r.snap.rev)
		return r.s.list(ctx, shard, options, r.s.level(shard, r.snap.rev))
	case !r.want.newest && (r.want.minimum == 0 || r.s.reached(shard, r.want.minimum)):
		return r.s.list(ctx, shard, options, consensus.Local)
	default:
		return r.s.list(ctx, shard, options, consensus.Linearizable)
	}
}

// level returns the cheapest read level that shows everything up to rev, for a shard that is closed up to rev.
func (s *Storage) level(shard uint64, rev store.Revision) consensus.ReadLevel {
	if s.reached(shard, rev) {
		return consensus.Local
	}
	return consensus.Linearizable
}

// through truncates a sorted list after the last key at or below end.
func through(list []store.KV, end string) []store.KV {
	n := len(list)
	for n > 0 && list[n-1].Key > end {
		n--
	}
	return list[:n]
}

// listSink decodes what a list reads, filters it, and fills the list's items.
type listSink struct {
	s     *Storage
	items reflect.Value
	// version is the apiVersion of an unstructured list.
	version    string
	predicate  kstorage.SelectionPredicate
	unreadable unreadable
	// lastKey is the last key that was examined.
	lastKey string
}

// full reports whether the limit is reached.
func (l *listSink) full() bool {
	return l.predicate.Limit > 0 && int64(l.items.Len()) >= l.predicate.Limit
}

// expect preallocates n items if all objects will match. Growing the slice incrementally would allocate several times as much.
func (l *listSink) expect(n int) {
	if !l.predicate.Empty() {
		return
	}
	if limit := l.predicate.Limit; limit > 0 {
		n = int(min(int64(n), limit-int64(l.items.Len())))
	}
	l.items.Grow(max(n, 0))
}

// add decodes and filters one stored object. stop means that the list must end, for a reason that is in l.unreadable.
func (l *listSink) add(ctx context.Context, kv store.KV) (stop bool, err error) {
	l.lastKey = kv.Key
	data, _, err := l.s.open(ctx, kv.Key, kv.Value)
	if err != nil {
		return l.unreadable.add(kv.Key, kstorage.NewInternalError(fmt.Errorf("unable to transform key %q: %w", kv.Key, err))), nil
	}
	if ctx.Err() != nil {
		return false, kstorage.NewTimeoutError(kv.Key, "request did not complete within requested timeout")
	}
	item := l.place()
	obj, err := l.s.decodeNew(data, item, kv.Mod)
	if err != nil {
		l.giveBack()
		return l.unreadable.add(kv.Key, err), nil
	}
	// An object whose attributes cannot be read does not match.
	if matched, err := l.predicate.Matches(obj); err != nil || !matched {
		l.giveBack()
	} else if obj != item {
		l.items.Index(l.items.Len() - 1).Set(reflect.ValueOf(obj).Elem())
	}
	return false, nil
}

// place appends an empty item to decode into.
func (l *listSink) place() runtime.Object {
	n := l.items.Len()
	l.items.Grow(1)
	l.items.SetLen(n + 1)
	item := l.items.Index(n).Addr().Interface().(runtime.Object)
	// Unstructured items get the list's apiVersion, which tells the codec the version to convert to.
	if into, ok := item.(*unstructured.Unstructured); ok && l.version != "" {
		into.Object = map[string]any{"apiVersion": l.version}
	}
	return item
}

// giveBack removes the last item again.
func (l *listSink) giveBack() {
	n := l.items.Len() - 1
	l.items.Index(n).SetZero()
	l.items.SetLen(n)
}

// itemsOf is the list object's slice of items.
func itemsOf(listObj runtime.Object) (reflect.Value, error) {
	pointer, err := meta.GetItemsPtr(listObj)
	if err != nil {
		return reflect.Value{}, err
	}
	items, err := conversion.EnforcePtr(pointer)
	if err != nil {
		return reflect.Value{}, fmt.Errorf("list items: %w", err)
	}
	if items.Kind() != reflect.Slice {
		return reflect.Value{}, fmt.Errorf("list items are a %v, not a slice", items.Kind())
	}
	return items, nil
}
