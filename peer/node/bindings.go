package node

import (
	"context"
	"maps"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/fencing"
)

// bindings are the pods that the store has bound to this node, including the mirrors of its static pods, which do not run.
//
// What this peer has read may be stale: its replicas lag after a restart, and pods may have been replaced while the node was unreachable. Stateless
// pods may start from stale bindings. Singleton pods start or thaw only once their shard's bindings are verified, and no running pod is removed
// before the bindings are complete.
type bindings struct {
	self string

	mu      sync.Mutex
	bound   map[types.UID]binding
	mirrors podsByName
	// granted are the shards of a guest's reservations, and mirrorShards those of the mirrors' namespaces. A guest has no directory of namespaces.
	granted      map[types.UID]uint64
	mirrorShards map[string]uint64
	// verified holds the shards whose bindings are verified; nil means all.
	verified map[uint64]bool
	// noQuorum is set once this node has stopped waiting for verification. From then on, pods that are exempt from fencing restart unverified.
	noQuorum bool
	// next is closed when another pod is bound. It is nil while no call of await is waiting.
	next chan struct{}
}

// binding is a pod of this node and the shard that it is stored in.
type binding struct {
	pod   *corev1.Pod
	shard uint64
}

func newBindings(self string) *bindings {
	return &bindings{
		self: self, bound: map[types.UID]binding{}, mirrors: podsByName{}, mirrorShards: map[string]uint64{}, verified: map[uint64]bool{},
	}
}

// note records a changed or deleted pod. It reports whether the pod is bound to this node now, and whether it was before.
func (b *bindings) note(shard uint64, pod *corev1.Pod, gone bool) (mine, had bool) {
	mine = pod.Spec.NodeName == b.self && !gone
	b.mu.Lock()
	defer b.mu.Unlock()
	_, had = b.bound[pod.UID]
	if mine {
		b.bound[pod.UID] = binding{pod, shard}
		if b.next != nil {
			close(b.next)
			b.next = nil
		}
	} else {
		delete(b.bound, pod.UID)
	}
	return mine, had
}

// noteMirror records a changed or deleted mirror pod. It reports whether the mirror is new: the first of its name, or one with another UID.
func (b *bindings) noteMirror(mirror *corev1.Pod, gone bool) (another bool) {
	name := nameOf(mirror)
	b.mu.Lock()
	defer b.mu.Unlock()
	before := b.mirrors[name]
	if gone || mirror.Spec.NodeName != b.self {
		if before != nil && before.UID == mirror.UID {
			delete(b.mirrors, name)
		}
		return false
	}
	b.mirrors[name] = mirror
	return before == nil || before.UID != mirror.UID
}

// pod returns the pod with that UID, or nil if it is not bound to this node.
func (b *bindings) pod(uid types.UID) *corev1.Pod {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bound[uid].pod
}

// await returns when the pod is bound here, or ctx ends.
func (b *bindings) await(ctx context.Context, uid types.UID) {
	for ctx.Err() == nil {
		b.mu.Lock()
		if _, bound := b.bound[uid]; bound {
			b.mu.Unlock()
			return
		}
		if b.next == nil {
			b.next = make(chan struct{})
		}
		next := b.next
		b.mu.Unlock()
		select {
		case <-next:
		case <-ctx.Done():
		}
	}
}

// mirror returns the mirror pod of a static pod, or nil if there is none yet.
func (b *bindings) mirror(static *corev1.Pod) *corev1.Pod {
	b.mu.Lock()
	defer b.mu.Unlock()
	if mirror := b.mirrors[nameOf(static)]; mirror != nil && mirror.Annotations[corev1.MirrorPodAnnotationKey] == string(static.UID) {
		return mirror
	}
	return nil
}

// allMirrors returns the mirror pods of this node.
func (b *bindings) allMirrors() podsByName {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.mirrors)
}

// allBound lists the pods, without mirrors, in no particular order.
func (b *bindings) allBound() []*corev1.Pod {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := make([]*corev1.Pod, 0, len(b.bound))
	for _, bound := range b.bound {
		all = append(all, bound.pod)
	}
	return all
}

// mayRunElsewhere reports whether a singleton pod has to wait for its binding to be verified. After a restart even exempt pods wait briefly: an
// operator may have force-deleted them while the node was down.
func (b *bindings) mayRunElsewhere(pod *corev1.Pod, policy fencing.Policy) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if policy == fencing.Stateless || policy != fencing.Fenced && b.noQuorum {
		return false
	}
	bound, known := b.bound[pod.UID]
	return b.verified != nil && (!known || !b.verified[bound.shard])
}

// setNoQuorum stops holding back the pods that are exempt from fencing.
func (b *bindings) setNoQuorum() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.noQuorum = true
}

// isVerified reports whether a shard's bindings are verified.
func (b *bindings) isVerified(shard uint64) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.verified == nil || b.verified[shard]
}

// setVerified marks a shard's bindings as verified.
func (b *bindings) setVerified(shard uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.verified != nil {
		b.verified[shard] = true
	}
}

// setAllVerified marks all bindings as verified, including those of future shards.
func (b *bindings) setAllVerified() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.verified = nil
}

// unverify marks all bindings as unverified. Running pods continue until they are fenced.
func (b *bindings) unverify() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.verified, b.noQuorum = map[uint64]bool{}, true
}
