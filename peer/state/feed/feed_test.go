package feed

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes/scheme"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
)

// BenchmarkReadPod measures the decoding that a new leader does for each pod.
func BenchmarkReadPod(b *testing.B) {
	stored := []byte(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "ns"}, "spec": {"containers": [{"name": "c", "image": "i"}]}}`)
	b.ReportAllocs()
	for b.Loop() {
		if _, err := Decode(stored, 7); err != nil {
			b.Fatal(err)
		}
	}
}

// TestFeedFiltersByContent follows the pods that contain a node's name: in the list, in the watch, and until they no longer do.
func TestFeedFiltersByContent(t *testing.T) {
	host := consensustest.NewHost(t, 1)
	put := func(name, node string) {
		pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: corev1.PodSpec{NodeName: node}}
		value, err := runtime.Encode(scheme.Codecs.LegacyCodec(corev1.SchemeGroupVersion), pod)
		if err != nil {
			t.Fatal(err)
		}
		write(t, host, store.Op{Key: Pods + "ns/" + name, Value: value})
	}
	put("other", "there")
	put("mine", "here")
	put("pending", "")

	told := make(chan string, 100)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	t.Cleanup(func() { cancel(); <-ended })
	f := &Feed{
		Host: host, Shard: 1, Prefix: Pods, Log: slog.New(slog.DiscardHandler),
		Filter: Filter{Value: func(_ string, value []byte) bool {
			return bytes.Contains(value, []byte("here")) && !bytes.Contains(value, []byte("there"))
		}},
		Apply: func(changes []Change, _ store.Revision) {
			for _, c := range changes {
				told <- fmt.Sprint(c.Object.GetName(), " gone ", c.Gone)
			}
		},
	}
	go func() { defer close(ended); _ = f.Run(ctx) }()
	wants := func(want string) {
		t.Helper()
		select {
		case got := <-told:
			if got != want {
				t.Errorf("told %q, want %q", got, want)
			}
		case <-time.After(polling.Timeout()):
			t.Fatalf("never told %q", want)
		}
	}
	wants("mine gone false")
	put("other", "there-again")
	put("pending", "here")
	wants("pending gone false")
	put("mine", "there")
	wants("mine gone true")
	put("mine", "far away")
	write(t, host, store.Op{Key: Pods + "ns/mine", Delete: true})
	write(t, host, store.Op{Key: Pods + "ns/pending", Delete: true})
	wants("pending gone true")
}

func write(t *testing.T, host *consensus.Host, op store.Op) {
	t.Helper()
	if _, err := host.Propose(t.Context(), 1, store.Transaction{Ops: []store.Op{op}}); err != nil {
		t.Fatal(err)
	}
}

// TestFeedNeverGoesBack lists again through a partitioned replica that is behind what the feed has delivered.
func TestFeedNeverGoesBack(t *testing.T) {
	network := consensustest.NewNetwork()
	var want []shardmap.Want
	hosts := map[string]*consensus.Host{}
	for _, peer := range []string{"a", "b", "c"} {
		hosts[peer] = network.Open(t, peer, t.TempDir(), func(c *consensus.Config) { c.DataShards = 1 })
		want = append(want, shardmap.Want{Peer: peer, Voter: true})
	}
	consensustest.Found(t, hosts["a"])
	for shard := range uint64(2) {
		consensustest.Place(t, hosts["a"], shard, want...)
	}
	ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
	defer cancel()
	put := func(name string) store.Revision {
		res, err := hosts["a"].Propose(ctx, 1, store.Transaction{Ops: []store.Op{{Key: Pods + "ns/" + name, Value: []byte("{}")}}})
		if err != nil {
			t.Fatal(err)
		}
		return res.Revision
	}
	first := put("first")
	f := &Feed{Host: hosts["c"], Shard: 1, Prefix: Pods}
	polling.Soon(t, "c has the first", func(ctx context.Context) error {
		list, err := f.list(ctx, consensus.Filter{})
		if err == nil && list.Revision < first {
			err = fmt.Errorf("it is at %v", list.Revision)
		}
		return err
	})
	network.Cut("c", "a")
	network.Cut("c", "b")
	f.delivered = put("second") // as if from the peer that the feed read before
	short, stop := context.WithTimeout(ctx, time.Second)
	defer stop()
	if list, err := f.list(short, consensus.Filter{}); err == nil {
		t.Errorf("told up to %v, it goes back to %v", f.delivered, list.Revision)
	}
	network.Heal()
	if list, err := f.list(ctx, consensus.Filter{}); err != nil || list.Revision < f.delivered || len(list.KVs) != 2 {
		t.Errorf("told up to %v, it reads %d objects at %v: %v", f.delivered, len(list.KVs), list.Revision, err)
	}
}

// TestFeedReportsMarkedRevisions: before and during Run, with and without a local replica. Other keys do not otherwise wake the feed.
func TestFeedReportsMarkedRevisions(t *testing.T) {
	network := consensustest.NewNetwork()
	oneShard := func(c *consensus.Config) { c.DataShards = 1 }
	holder := network.Open(t, "a", t.TempDir(), oneShard)
	consensustest.Found(t, holder)
	other := func() store.Revision {
		res, err := holder.Propose(t.Context(), 1, store.Transaction{Ops: []store.Op{{Key: Services + "ns/web", Value: []byte("{}")}}})
		if err != nil {
			t.Fatal(err)
		}
		return res.Revision
	}
	for name, host := range map[string]*consensus.Host{"a": holder, "b": network.Open(t, "b", t.TempDir(), oneShard)} {
		queue := NewQueue()
		f := &Feed{Host: host, Shard: 1, Prefix: Pods, Log: slog.New(slog.DiscardHandler), Apply: queue.From(1, Pods)}
		isAt := func(want store.Revision) error {
			if got := queue.Reached(1, Pods); got != want {
				return fmt.Errorf("the feed of %s is at %v, not %v", name, got, want)
			}
			return nil
		}
		reaches := func(what string, want store.Revision) {
			polling.Soon(t, what, func(context.Context) error { return isAt(want) })
		}
		listed := other()
		f.Mark(listed + 1)
		var running sync.WaitGroup
		running.Go(func() { _ = f.Run(t.Context()) })
		t.Cleanup(running.Wait)
		reaches("the list", listed)
		marked := other()
		reaches("what was asked for before", marked)
		last := other()
		polling.Throughout(t, 10*time.Millisecond, 100*time.Millisecond, "nobody has asked", func() error { return isAt(marked) })
		f.Mark(last)
		reaches("what is asked for now", last)
	}
}
