package storage

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/apiserver/pkg/apis/example"
	kstorage "k8s.io/apiserver/pkg/storage"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
)

// newNamespaces is a storage of namespaces: any type will do for their objects.
func newNamespaces(t *testing.T, host *consensus.Host) *pods {
	t.Helper()
	s, err := New(Config{
		Host:           host,
		Shards:         NewDirectory(host),
		Codec:          testCodec,
		NewFunc:        func() runtime.Object { return &example.Pod{} },
		Prefix:         "/registry",
		ResourcePrefix: "/namespaces",
		GroupResource:  schema.GroupResource{Resource: "namespaces"},
	})
	if err != nil {
		t.Fatal(err)
	}
	return &pods{Storage: s}
}

func record(t *testing.T, host *consensus.Host, namespace string) store.KV {
	t.Helper()
	kv, _, _, err := host.Get(t.Context(), consensus.MetaShard, shardmap.NamespaceKey(namespace), consensus.Linearizable)
	if err != nil {
		t.Fatal(err)
	}
	return kv
}

func TestNamespacesGetShards(t *testing.T) {
	with, without := twoPeers(t)
	namespaces := newNamespaces(t, with)
	create := func(name string) uint64 {
		t.Helper()
		out := &example.Pod{}
		if err := namespaces.Create(t.Context(), "/namespaces/"+name, newPod("", name), out, 0); err != nil {
			t.Fatal(err)
		}
		kv := record(t, with, name)
		if kv.Mod <= revisionOf(t, out) || kv.Mod > revisionOf(t, out)+store.Tick {
			t.Errorf("%s is at %s, its record at %d: not one transaction", name, out.ResourceVersion, kv.Mod)
		}
		_, shard, ok := shardmap.DecodeNamespace(kv.Key, kv.Value)
		if !ok || kv.Expires != 0 {
			t.Fatalf("record of %s: %+v", name, kv)
		}
		return shard
	}
	load := map[uint64]int{}
	shards := map[string]uint64{}
	for i := range 2 * severalShards.shards {
		name := fmt.Sprintf("ns-%d", i)
		shards[name] = create(name)
		load[shards[name]]++
	}
	for shard := uint64(1); shard <= uint64(severalShards.shards); shard++ {
		if load[shard] != 2 {
			t.Errorf("namespaces per shard: %v, want 2 each", load)
		}
	}
	for _, host := range []*consensus.Host{with, without} {
		d := NewDirectory(host)
		for name, want := range shards {
			if got, err := d.Locate(t.Context(), name); err != nil || got != want {
				t.Errorf("%s is in shard %d (%v), want %d", name, got, err, want)
			}
		}
		if all, err := d.All(t.Context()); err != nil || fmt.Sprint(all) != "[1 2 3]" {
			t.Errorf("all shards: %v, %v", all, err)
		}
	}

	// A deleted namespace's record stays until its shard's leader lets it expire. It still returns a re-created namespace to the same shard.
	if err := namespaces.Delete(t.Context(), "/namespaces/ns-0", &example.Pod{}, nil, kstorage.ValidateAllObjectFunc, nil, kstorage.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	if kv := record(t, with, "ns-0"); kv.Mod == 0 || kv.Expires != 0 {
		t.Errorf("the record is %+v", kv)
	}
	expiring := record(t, with, "ns-0")
	later := time.Now().Add(time.Hour).UnixMilli()
	propose(t.Context(), t, with, consensus.MetaShard, store.Op{Key: expiring.Key, Value: expiring.Value, Expires: later})
	if again := create("ns-0"); again != shards["ns-0"] {
		t.Errorf("ns-0 came back in shard %d, was in %d", again, shards["ns-0"])
	}
}

func TestNewNamespacesAvoidAShardWithoutQuorum(t *testing.T) {
	t.Parallel()
	for _, fault := range []string{"partition", "shutdown"} { // only a shutdown is visible in the list of live peers
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			network := consensustest.NewNetwork()
			a := network.Open(t, "peer-a", t.TempDir(), nil)
			consensustest.Found(t, a)
			b := network.Open(t, "peer-b", t.TempDir(), nil)
			consensustest.Place(t, b, 2, shardmap.Want{Peer: "peer-b", Voter: true})
			network.Cut("peer-a", "peer-b")
			if fault == "shutdown" {
				if err := b.Shutdown(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			namespaces := newNamespaces(t, a)
			for _, name := range []string{"one", "two"} {
				if err := namespaces.Create(t.Context(), "/namespaces/"+name, newPod("", name), nil, 0); err != nil {
					t.Fatal(err)
				}
				if shard := string(record(t, a, name).Value); shard != "1" {
					t.Errorf("namespace %s is in shard %s, which has no quorum", name, shard)
				}
			}
			for i := 0; i < 20 && fault == "shutdown"; i++ {
				if shard, err := NewDirectory(a).Locate(t.Context(), fmt.Sprint("missing-", i)); shard != 1 || err != nil {
					t.Errorf("a namespace that does not exist is looked for in shard %d: %v", shard, err)
				}
			}
		})
	}
}

// fullShards is a Limit that refuses nothing.
type fullShards map[uint64]bool

func (fullShards) Admit(context.Context, string, int64) error { return nil }
func (f fullShards) Full(context.Context) map[uint64]bool     { return f }

func TestNewNamespacesAvoidAFullShard(t *testing.T) {
	d := NewDirectory(consensustest.NewHost(t, 2))
	for full, want := range map[uint64]string{1: "2", 2: "1"} {
		d.limit = fullShards{full: true}
		if _, op, err := d.Choose(t.Context(), "shop"); err != nil || string(op.Value) != want {
			t.Errorf("with shard %d full, the choice is %s (%v)", full, op.Value, err)
		}
	}
	d.limit = fullShards{1: true, 2: true}
	if _, op, err := d.Choose(t.Context(), "shop"); err != nil || string(op.Value) == "0" {
		t.Errorf("with all shards full, the choice is %s (%v)", op.Value, err)
	}
}

func TestNamespacesAreLocatedWithoutTheMetaQuorum(t *testing.T) {
	t.Parallel()
	network := consensustest.NewNetwork()
	a, b := twoVoters(t, network)
	without := network.Open(t, "peer-c", t.TempDir(), nil)
	propose(t.Context(), t, a, consensus.MetaShard, store.Op{Key: shardmap.NamespaceKey("live"), Value: shardmap.EncodeNamespace(2)})
	propose(t.Context(), t, a, consensus.MetaShard,
		store.Op{Key: shardmap.NamespaceKey("deleted"), Value: shardmap.EncodeNamespace(2), Expires: time.Now().Add(time.Hour).UnixMilli()})
	network.Cut("peer-a", "peer-b")
	if err := b.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	polling.Soon(t, "the meta shard has lost its leader", func(context.Context) error {
		if a.Leads(consensus.MetaShard) {
			return errors.New("peer-a still leads")
		}
		return nil
	})
	d := NewDirectory(without)
	if shard, err := d.Locate(t.Context(), "live"); err != nil || shard != 2 {
		t.Errorf("the namespace is in shard %d (%v), want 2", shard, err)
	}
	if all, err := d.All(t.Context()); err != nil || len(all) != severalShards.shards {
		t.Errorf("the data shards are %v (%v)", all, err)
	}
	for _, name := range []string{"unknown", "deleted"} {
		ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
		shard, err := d.Locate(ctx, name)
		cancel()
		if !errors.Is(err, consensus.ErrNoQuorum) {
			t.Errorf("a stale replica placed namespace %s in shard %d (%v)", name, shard, err)
		}
	}
}

// Names without a namespace object are served too, consistently on every peer.
func TestUnknownNamespacesHash(t *testing.T) {
	with, without := twoPeers(t)
	for i := range 20 {
		name := fmt.Sprintf("unknown-%d", i)
		a, err := NewDirectory(with).Locate(t.Context(), name)
		if err != nil {
			t.Fatal(err)
		}
		if b, err := NewDirectory(without).Locate(t.Context(), name); err != nil || a != b || a == consensus.MetaShard {
			t.Errorf("%s is in shard %d on one peer and %d (%v) on the other", name, a, b, err)
		}
	}
}

// numbered puts each namespace in the shard that its name says.
type numbered struct{ *Directory }

func (numbered) Locate(_ context.Context, namespace string) (uint64, error) {
	return strconv.ParseUint(namespace, 10, 64)
}

// A watch over all namespaces ends without an error when the peer learns of a new data shard, and resumes from the same
// revision with that shard included.
func TestWatchesFollowAddedShards(t *testing.T) {
	host := consensustest.NewHost(t, 2)
	s, err := New(Config{
		Host: host, Shards: numbered{NewDirectory(host)}, Codec: testCodec, Prefix: "/registry", ResourcePrefix: "/pods", Namespaced: true,
		NewFunc:       func() runtime.Object { return &example.Pod{} },
		GroupResource: schema.GroupResource{Resource: "pods"},
	})
	if err != nil {
		t.Fatal(err)
	}
	create := func(namespace string) *example.Pod {
		t.Helper()
		out := &example.Pod{}
		if err := s.Create(t.Context(), "/pods/"+namespace+"/p", newPod(namespace, "p"), out, 0); err != nil {
			t.Fatal(err)
		}
		return out
	}
	everything := kstorage.ListOptions{ResourceVersion: create("1").ResourceVersion, Recursive: true, Predicate: kstorage.Everything}
	w, err := s.Watch(t.Context(), "/pods", everything)
	if err != nil {
		t.Fatal(err)
	}
	second := create("2")
	if event := <-w.ResultChan(); event.Type != watch.Added {
		t.Fatalf("the first event is %+v", event)
	}
	if shard, err := host.AddShard(t.Context()); err != nil || shard != 3 {
		t.Fatalf("added shard %d: %v", shard, err)
	}
	if event, open := <-w.ResultChan(); open {
		t.Fatalf("the old watch went on with %+v", event)
	}
	everything.ResourceVersion = second.ResourceVersion
	if w, err = s.Watch(t.Context(), "/pods", everything); err != nil {
		t.Fatal(err)
	}
	defer w.Stop()
	third := create("3")
	if event := <-w.ResultChan(); event.Type != watch.Added || revisionOf(t, event.Object) != revisionOf(t, third) {
		t.Errorf("the new watch shows %+v", event)
	}
	// The new shard gets no namespace until every peer must have learned of it.
	shards, err := NewDirectory(host).settledShards(t.Context())
	if err != nil || !slices.Equal(shards, []uint64{1, 2}) {
		t.Errorf("settled are %v: %v", shards, err)
	}
}
