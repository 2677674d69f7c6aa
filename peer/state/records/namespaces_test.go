package records

import (
	"bytes"
	"log/slog"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/client-go/kubernetes/scheme"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// shards is a store with two data shards.
type shards struct {
	*Records
	t *testing.T
}

const leftover = feed.Registry + "configmaps/shop/settings"

func newShards(t *testing.T) shards { return shards{New(consensustest.NewHost(t, 2), time.Now), t} }

func (s shards) put(shard uint64, ops ...store.Op) {
	s.t.Helper()
	if _, err := s.host.Propose(s.t.Context(), shard, store.Transaction{Ops: ops}); err != nil {
		s.t.Fatal(err)
	}
}

func (s shards) key(shard uint64, key string) store.KV {
	s.t.Helper()
	kv, _, _, err := s.host.Get(s.t.Context(), shard, key, consensus.Linearizable)
	if err != nil {
		s.t.Fatal(err)
	}
	return kv
}

// settle returns the record of the namespace shop afterwards.
func (s shards) settle() store.KV {
	s.t.Helper()
	for _, shard := range []uint64{1, 2} {
		if err := s.settleNamespaces(s.t.Context(), shard, slog.New(slog.DiscardHandler)); err != nil {
			s.t.Fatal(err)
		}
	}
	return s.key(consensus.MetaShard, shardmap.NamespaceKey("shop"))
}

func recordOfShop(shard uint64, expires int64) store.Op {
	return store.Op{Key: shardmap.NamespaceKey("shop"), Value: shardmap.EncodeNamespace(shard), Expires: expires}
}

func TestShardRecordStaysWhileTheShardHasObjects(t *testing.T) {
	for name, ops := range map[string][]store.Op{
		"a record":             {recordOfShop(2, 0)},
		"one that expires":     {recordOfShop(2, time.Now().Add(time.Minute).UnixMilli())},
		"one that has expired": nil,
	} {
		s := newShards(t)
		s.put(consensus.MetaShard, ops...)
		s.put(2, store.Op{Key: leftover, Value: []byte("left")})
		record := s.settle()
		if string(record.Value) != "2" || record.Expires != 0 || s.settle().Mod != record.Mod || s.key(2, leftover).Mod == 0 {
			t.Errorf("with %s and a leftover, the record is %+v", name, record)
		}
		s.put(2, store.Op{Key: leftover, Delete: true})
		record = s.settle()
		if left := time.Until(time.UnixMilli(record.Expires)); left < forgetShardAfter/2 || s.settle().Mod != record.Mod {
			t.Errorf("with %s and no object, the record expires in %v", name, left)
		}
	}
}

func TestShardRecordOfAnEmptyNamespaceStays(t *testing.T) {
	s := newShards(t)
	s.put(consensus.MetaShard, recordOfShop(1, 0), store.Op{Key: feed.Namespaces + "shop", Value: []byte("exists")})
	if record := s.settle(); record.Mod == 0 || record.Expires != 0 {
		t.Errorf("the record is %+v", record)
	}
}

func TestUnreachableLeftoversArePurgedWithoutTheirData(t *testing.T) {
	encode := func(kind string, object runtime.Object) []byte {
		var value bytes.Buffer
		object.GetObjectKind().SetGroupVersionKind(corev1.SchemeGroupVersion.WithKind(kind))
		if err := protobuf.NewSerializer(scheme.Scheme, scheme.Scheme).Encode(object, &value); err != nil {
			t.Fatal(err)
		}
		return value.Bytes()
	}
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "data", UID: "old"}}
	claim.Spec.VolumeName = "pvc-old"
	volume := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pvc-old"}}
	volume.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimDelete
	volume.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: "data", UID: "old"}
	const claimKey, neighbour = feed.Registry + "persistentvolumeclaims/shop/data", feed.Registry + "example.com/shop/blog/shop"

	s := newShards(t)
	s.put(consensus.MetaShard, recordOfShop(1, 0), store.Op{Key: feed.Namespaces + "shop", Value: []byte("exists")},
		store.Op{Key: feed.Volumes + "pvc-old", Value: encode("PersistentVolume", volume)})
	s.put(1, store.Op{Key: leftover, Value: []byte("current")})
	s.put(2, store.Op{Key: leftover, Value: []byte("left")}, store.Op{Key: claimKey, Value: encode("PersistentVolumeClaim", claim)},
		store.Op{Key: neighbour, Value: []byte("of blog")})
	before := s.key(1, leftover)
	record := s.settle()
	if string(record.Value) != "1" || s.key(2, leftover).Mod != 0 || s.key(2, claimKey).Mod != 0 || s.key(2, neighbour).Mod == 0 {
		t.Errorf("the record is %+v, or the wrong keys are left", record)
	}
	if after := s.key(1, leftover); string(after.Value) != "current" || after.Mod == before.Mod || after.Expires != 0 {
		t.Errorf("watchers do not see the current object again: %+v", after)
	}
	object, err := feed.Decode(s.key(consensus.MetaShard, feed.Volumes+"pvc-old").Value, 1)
	if pv, ok := object.(*corev1.PersistentVolume); !ok || pv.Spec.PersistentVolumeReclaimPolicy != corev1.PersistentVolumeReclaimRetain {
		t.Errorf("the volume is %+v: %v", object, err)
	}
}
