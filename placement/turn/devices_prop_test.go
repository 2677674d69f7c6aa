package turn

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"pgregory.net/rapid"

	"shoal/placement"
	"shoal/placement/internal/world"
)

const fabric = "fabric.example.org"

// land is the pods and resource claims of several shards, and the records of shared pools.
type land struct {
	at      int64
	shards  [][]step // every change, in order
	records map[placement.DevicePool]placement.DeviceRecord
}

type step struct {
	at     int64
	object placement.Object
	gone   bool
}

func (w *land) find(shard int, o placement.Object) placement.Object {
	for _, s := range slices.Backward(w.shards[shard]) {
		if fmt.Sprintf("%T", s.object) == fmt.Sprintf("%T", o) && s.object.GetName() == o.GetName() {
			if s.gone {
				return nil
			}
			return s.object
		}
	}
	return nil
}

func (w *land) put(shard int, o placement.Object, gone bool) {
	w.at++
	o = o.DeepCopyObject().(placement.Object)
	o.SetResourceVersion(strconv.FormatInt(w.at, 10))
	w.shards[shard] = append(w.shards[shard], step{w.at, o, gone})
}

var errConflict = errors.New("it has changed")

// commit applies a transaction atomically.
func (w *land) commit(shard int, tx Transaction) error {
	for _, c := range tx.Changes() {
		stored := w.find(shard, c.Object)
		if stored == nil || stored.GetUID() != c.UID || c.ResourceVersion != "" && c.ResourceVersion != stored.GetResourceVersion() {
			return errConflict
		}
	}
	for _, c := range tx.Changes() {
		switch next := w.find(shard, c.Object).DeepCopyObject().(type) {
		case *corev1.Pod:
			if c.Verb == placement.Bind {
				next.Spec.NodeName = c.Object.(*corev1.Pod).Spec.NodeName
			} else {
				next.Status = c.Object.(*corev1.Pod).Status
			}
			w.put(shard, next, false)
		case *resourcev1.ResourceClaim:
			next.Finalizers = c.Object.GetFinalizers()
			if c.Verb == placement.UpdateStatus {
				next.Status = c.Object.(*resourcev1.ResourceClaim).Status
			}
			w.put(shard, next, false)
		}
	}
	return nil
}

func (w *land) write(next []placement.DeviceRecord) (written []placement.DeviceRecord, ok bool) {
	for _, r := range next {
		if w.records[r.DevicePool].Revision != r.Revision {
			return nil, false
		}
	}
	for _, r := range next {
		w.at++
		r.Revision = w.at
		written = append(written, r)
		if len(r.Shares) == 0 {
			delete(w.records, r.DevicePool)
		} else {
			w.records[r.DevicePool] = r
		}
	}
	return written, true
}

// given counts the claims that each device is allocated to.
func (w *land) given() map[string]int {
	n := map[string]int{}
	for shard := range w.shards {
		for i := range claimsEach {
			if claim, ok := w.find(shard, sharedClaim(shard, i)).(*resourcev1.ResourceClaim); ok && claim.Status.Allocation != nil {
				for _, r := range claim.Status.Allocation.Devices.Results {
					n[r.Device]++
				}
			}
		}
	}
	return n
}

const claimsEach = 2

func sharedClaim(shard, i int) *resourcev1.ResourceClaim {
	name := fmt.Sprintf("claim-%d-%d", shard, i)
	claim := &resourcev1.ResourceClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name, UID: types.UID(name)}}
	claim.Spec.Devices.Requests = []resourcev1.DeviceRequest{{Name: "one", Exactly: &resourcev1.ExactDeviceRequest{
		DeviceClassName: "any", AllocationMode: resourcev1.DeviceAllocationModeExactCount, Count: 1,
	}}}
	return claim
}

func claimant(shard, i int) *corev1.Pod {
	p := pod(fmt.Sprintf("pod-%d-%d", shard, i), "1m")
	p.Spec.ResourceClaims = []corev1.PodResourceClaim{{Name: "one", ResourceClaimName: &sharedClaim(shard, i).Name}}
	return p
}

// chief is a leader, or a deposed leader that does not know it yet.
type chief struct {
	*Leader
	shard, learnt int
	turn          *Turn
	work          []func(lost bool) // what the turn waits for
	seals         world.Seals
}

func (w *land) chief(shard int) *chief {
	slice := &resourcev1.ResourceSlice{ObjectMeta: metav1.ObjectMeta{Name: "slice"}}
	slice.Spec = resourcev1.ResourceSliceSpec{
		Driver: fabric, AllNodes: new(true), Pool: resourcev1.ResourcePool{Name: "pool", ResourceSliceCount: 1},
		Devices: []resourcev1.Device{{Name: "a"}},
	}
	class := &resourcev1.DeviceClass{ObjectMeta: metav1.ObjectMeta{Name: "any"}}
	return &chief{Leader: newLeader(node("n", "4"), class, slice), shard: shard}
}

// learn passes some of the shard's changes to the leader, and the pool records.
func (c *chief) learn(w *land, steps int) {
	for ; steps > 0 && c.learnt < len(w.shards[c.shard]); steps-- {
		s := w.shards[c.shard][c.learnt]
		c.Learn(s.object, s.gone)
		c.View().LearnShard(uint64(c.shard), s.at)
		c.learnt++
	}
	var records []placement.DeviceRecord
	for _, r := range w.records {
		records = append(records, r)
	}
	c.View().LearnDevices(records)
}

// goOn queues the turn's pending work. The result of that work may be lost or reported wrongly.
func (c *chief) goOn(t *rapid.T, w *land) {
	work, over := c.turn.Ready(now)
	c.seals.Check(t)
	for _, r := range work.Reserve {
		c.work = append(c.work, func(bool) { c.turn.Answered(placement.NodeUsage{Node: r.Node.Name}, nil, now) })
	}
	if len(work.Record) > 0 {
		c.work = append(c.work, func(lost bool) {
			written, ok := w.write(work.Record)
			c.turn.Recorded(written, ok && !lost)
		})
	}
	for _, tx := range work.Commit {
		c.work = append(c.work, func(lost bool) {
			err := w.commit(c.shard, tx)
			if lost {
				err = errors.New("no answer")
			}
			c.turn.Committed(tx, err, now)
		})
	}
	if over {
		c.turn = nil
	}
}

// TestNoTwoClaimsGetOneDevice: leaders of several shards, some of them deposed without knowing it, allocate devices that all nodes reach.
// However stale their views and however late their commits, no two claims get the same device.
func TestNoTwoClaimsGetOneDevice(t *testing.T) {
	bound := 0
	rapid.Check(t, func(t *rapid.T) {
		w := &land{shards: make([][]step, 2), records: map[placement.DevicePool]placement.DeviceRecord{}}
		var chiefs []*chief
		for shard := range w.shards {
			chiefs = append(chiefs, w.chief(shard), w.chief(shard))
			first := rapid.IntRange(0, claimsEach-1).Draw(t, "first")
			for i := range claimsEach {
				w.put(shard, sharedClaim(shard, (first+i)%claimsEach), false)
				w.put(shard, claimant(shard, (first+i)%claimsEach), false)
			}
		}
		one := func(t *rapid.T) *chief { return rapid.SampledFrom(chiefs).Draw(t, "leader") }
		t.Repeat(map[string]func(*rapid.T){
			"decide": func(t *rapid.T) {
				if c := one(t); c.turn == nil {
					c.learn(w, rapid.IntRange(0, 9).Draw(t, "steps"))
					c.waiting = true
					c.seals = world.Seal(c.View())
					c.turn = c.Begin(now)
					c.goOn(t, w)
				}
			},
			"do": func(t *rapid.T) {
				c := one(t)
				if len(c.work) == 0 {
					return
				}
				i := rapid.IntRange(0, len(c.work)-1).Draw(t, "which")
				do := c.work[i]
				c.work = append(c.work[:i:i], c.work[i+1:]...)
				do(rapid.IntRange(0, 9).Draw(t, "luck") == 0)
				c.goOn(t, w)
			},
			"end": func(t *rapid.T) { // a pod ends, its claim releases its device, and a new pod arrives
				shard, i := rapid.IntRange(0, 1).Draw(t, "shard"), rapid.IntRange(0, claimsEach-1).Draw(t, "pod")
				if pod := w.find(shard, claimant(shard, i)).(*corev1.Pod); pod.Spec.NodeName == "" {
					return
				}
				bound++
				w.put(shard, claimant(shard, i), true)
				claim := w.find(shard, sharedClaim(shard, i)).DeepCopyObject().(*resourcev1.ResourceClaim)
				claim.Status = resourcev1.ResourceClaimStatus{}
				w.put(shard, claim, false)
				w.put(shard, claimant(shard, i), false)
			},
			"": func(t *rapid.T) {
				for device, n := range w.given() {
					if n > 1 {
						t.Fatalf("%d claims have device %s", n, device)
					}
				}
			},
		})
	})
	if bound == 0 {
		t.Error("no pod ever got a device")
	}
}
