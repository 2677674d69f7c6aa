package storage

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/features"
	kstorage "k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/apiserver/pkg/storage/value/encrypt/identity"
	utilfeature "k8s.io/apiserver/pkg/util/feature"

	"shoal/consensus"
	"shoal/consensus/store"
)

const (
	// MaxObject is the maximum size of an encoded object with its key, in bytes. It is etcd's default, so that exactly the
	// objects that fit Kubernetes fit here.
	MaxObject = 1536 << 10

	defaultBookmarkPeriod = time.Minute
	defaultTimeout        = 10 * time.Second
	// defaultListers bounds how many lists without a limit are decoded at once.
	defaultListers = 4
)

// Shards maps namespaces to shards.
type Shards interface {
	// Locate returns the shard of a namespace. The result must be the same on every peer for as long as the namespace
	// exists. It is never called with "".
	Locate(ctx context.Context, namespace string) (uint64, error)
	// All lists the shards that may hold objects of namespaced resources: those that Locate returns, and the meta shard if some of the
	// objects may have no namespace.
	All(ctx context.Context) ([]uint64, error)
	// Choose picks the shard of a namespace that is about to be created, and returns the condition and op that record the choice.
	Choose(ctx context.Context, namespace string) (store.Condition, store.Op, error)
}

// Config describes the storage of one resource.
type Config struct {
	Host   *consensus.Host
	Shards Shards
	// Codec encodes to and decodes from the stored version.
	Codec runtime.Codec
	// NewFunc makes an empty object.
	NewFunc func() runtime.Object
	// Prefix is the cluster's key prefix, such as "/registry". ResourcePrefix is the resource's prefix under it, such as "/pods".
	Prefix, ResourcePrefix string
	GroupResource          schema.GroupResource
	// Namespaced says that keys carry a namespace.
	Namespaced bool
	// Attributes extracts the labels and fields for selectors, in the same way as every predicate of the resource. If it is nil, the
	// predicates do that themselves.
	Attributes kstorage.AttrFunc
	// Transformer encrypts values at rest. If it is nil, they are stored unencrypted.
	Transformer value.Transformer
	// Versioner reads and writes resourceVersions. Nil is upstream's.
	Versioner kstorage.Versioner
	// BookmarkPeriod is how often a watch that allows bookmarks gets one. Default
	// one minute, as upstream's watch cache.
	BookmarkPeriod time.Duration
	// Timeout is how long a read or write of a shard is retried before the client gets an error that describes the shard's problem. It
	// should be well below the API server's request timeout, whose error gives no cause. Default 10 s.
	Timeout time.Duration
	// Listers limits the concurrent unlimited lists of all resources that share it. If it is nil, the resource has its own limit.
	Listers Listers
	// Cuts is a cache for bookmarks that resources can share. If it is nil, the resource has its own.
	Cuts *Cuts
	// Availability learns which shards an informer lacks. If it is nil, the resource has its own.
	Availability *Availability
	// KeepFor is asked when a Secret is changed or deleted. Nil keeps no replaced versions.
	KeepFor KeepFor
	// Limit is asked before a write that grows a namespace. Nil admits all writes.
	Limit Limit
	// Logger reports watches that had to be terminated. Default slog.Default().
	Logger *slog.Logger
}

// Listers is a shared semaphore for lists without a limit. Decoding tens of thousands of objects for several callers at once is what causes
// an API server's memory spikes.
type Listers chan struct{}

// NewListers allows n such lists at once.
func NewListers(n int) Listers { return make(Listers, n) }

func (l Listers) enter(ctx context.Context) error {
	select {
	case l <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (l Listers) leave() { <-l }

// Storage keeps the objects of one resource. It implements
// k8s.io/apiserver/pkg/storage.Interface, whose methods' contracts it follows.
type Storage struct {
	host           *consensus.Host
	shards         Shards
	codec          runtime.Codec
	versioner      kstorage.Versioner
	transformer    value.Transformer
	newFunc        func() runtime.Object
	attributes     kstorage.AttrFunc
	keys           keyspace
	resource       schema.GroupResource
	bookmarkPeriod time.Duration
	timeout        time.Duration
	listers        Listers
	knownCuts      *Cuts
	availability   *Availability
	keepFor        KeepFor
	limit          Limit
	log            *slog.Logger
	// markCorrupt gives unreadable values a distinct error, so that they can be deleted unsafely (feature AllowUnsafeMalformedObjectDeletion).
	markCorrupt bool

	estimateSize atomic.Bool
	recent       recentEvents
	journals     journals

	mu      sync.Mutex
	watches map[*watcher]struct{}
	// floors has, for each shard, the revision that an informer had reached when its watch ended.
	floors map[uint64]store.Revision
}

var _ kstorage.Interface = (*Storage)(nil)

// New makes the storage of one resource. It starts nothing in the background.
func New(c Config) (*Storage, error) {
	if c.Host == nil || c.Codec == nil || c.Shards == nil {
		return nil, errors.New("storage: Host, Shards and Codec are mandatory")
	}
	keys, err := newKeyspace(c.Prefix, c.ResourcePrefix, c.Namespaced)
	if err != nil {
		return nil, err
	}
	if c.Transformer == nil {
		c.Transformer = identity.NewEncryptCheckTransformer()
	}
	if c.Versioner == nil {
		c.Versioner = kstorage.APIObjectVersioner{}
	}
	if c.BookmarkPeriod == 0 {
		c.BookmarkPeriod = defaultBookmarkPeriod
	}
	if c.Timeout == 0 {
		c.Timeout = defaultTimeout
	}
	if c.Listers == nil {
		c.Listers = NewListers(defaultListers)
	}
	if c.Cuts == nil {
		c.Cuts = &Cuts{}
	}
	if c.Availability == nil {
		c.Availability = NewAvailability(c.Host, c.Shards)
	}
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	s := &Storage{
		host:           c.Host,
		shards:         c.Shards,
		codec:          c.Codec,
		versioner:      c.Versioner,
		transformer:    c.Transformer,
		newFunc:        c.NewFunc,
		attributes:     c.Attributes,
		keys:           keys,
		resource:       c.GroupResource,
		bookmarkPeriod: c.BookmarkPeriod,
		timeout:        c.Timeout,
		listers:        c.Listers,
		knownCuts:      c.Cuts,
		availability:   c.Availability,
		floors:         map[uint64]store.Revision{},
		keepFor:        c.KeepFor,
		limit:          c.Limit,
		log:            c.Logger.With("resource", c.GroupResource.String()),
		markCorrupt:    utilfeature.DefaultFeatureGate.Enabled(features.AllowUnsafeMalformedObjectDeletion),
		watches:        map[*watcher]struct{}{},
	}
	s.journals.s = s
	if s.markCorrupt {
		s.transformer = corruptMarker{s.transformer}
	}
	return s, nil
}

// Versioner implements storage.Interface.
func (s *Storage) Versioner() kstorage.Versioner { return s.versioner }

// ReadinessCheck implements storage.Interface. There is no cache to fill, so the storage is ready as soon as it exists. An unavailable
// shard is reported by each request to it.
func (s *Storage) ReadinessCheck() error { return nil }

// get reads one key of a shard.
func (s *Storage) get(ctx context.Context, shard uint64, key string, level consensus.ReadLevel) (store.KV, store.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	kv, _, at, err := s.host.Get(ctx, shard, key, level)
	return kv, at, err
}

// list reads keys of a shard.
func (s *Storage) list(ctx context.Context, shard uint64, options consensus.ListOptions, level consensus.ReadLevel) (consensus.ListResult, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return s.host.List(ctx, shard, options, level)
}

// propose writes to a shard.
func (s *Storage) propose(ctx context.Context, shard uint64, tx store.Transaction) (store.Result, error) {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return s.host.Propose(ctx, shard, tx)
}

// close closes a shard up to a revision.
func (s *Storage) close(ctx context.Context, shard uint64, upTo store.Revision) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	_, err := s.host.Close(ctx, shard, upTo)
	return err
}

// shardOf is the shard of a single object's stored key.
func (s *Storage) shardOf(ctx context.Context, key string) (uint64, error) {
	namespace, _ := s.keys.namespace(key)
	if namespace == "" {
		return consensus.MetaShard, nil
	}
	return s.shards.Locate(ctx, namespace)
}

// shardsOf lists the shards that hold the keys with a stored prefix.
func (s *Storage) shardsOf(ctx context.Context, prefix string) ([]uint64, error) {
	namespace, whole := s.keys.namespace(prefix)
	if whole {
		return s.shards.All(ctx)
	}
	if namespace == "" {
		return []uint64{consensus.MetaShard}, nil
	}
	shard, err := s.shards.Locate(ctx, namespace)
	return []uint64{shard}, err
}
