package node

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/rules/imagename"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
	"shoal/placement"
	"shoal/runtime/capacity"
	"shoal/runtime/volumes"
)

// Feeder is the full peer that serves a guest.
type Feeder interface {
	Connected() bool
	// Post calls one of the feeder's RPCs for guests.
	Post(ctx context.Context, path string, body, answer any) error
}

var errNoFeeder = fmt.Errorf("%w: this guest is not connected to a full peer", volumes.ErrUnreachable)

// unreachable marks the error of a feeder that has no quorum, or is gone.
func unreachable(err error) error {
	if errors.Is(err, volumes.ErrUnreachable) {
		return err
	}
	return fmt.Errorf("%w: %w", volumes.ErrUnreachable, err)
}

// guestClient holds a guest's data sources other than the API.
type guestClient struct {
	Feeder
	stream   feed.Source
	lastRead *lastRead
}

// services reads the Services of a namespace from the stream, so that a container starts without a feeder, and without a round trip. It waits
// only for the namespace's own shard.
func (g *guestClient) services(ctx context.Context, namespace string) ([]*corev1.Service, error) {
	shards, err := feed.AwaitDataShards(ctx, g.stream)
	for err == nil {
		var missing []uint64
		for _, shard := range shards {
			services, err := g.servicesIn(ctx, shard, namespace)
			if len(services) > 0 {
				return services, nil
			}
			if err != nil {
				missing = append(missing, shard)
			}
		}
		if len(missing) == 0 {
			return nil, nil
		}
		if own, found, _ := feed.ShardOf(ctx, g.stream, namespace); found && !slices.Contains(missing, own) { // not found after an error
			return nil, nil
		}
		shards = missing
		err = ctx.Err()
	}
	return nil, err
}

// servicesIn fails soon if the stream has not delivered the shard's Services.
func (g *guestClient) servicesIn(ctx context.Context, shard uint64, namespace string) (services []*corev1.Service, err error) {
	ctx, cancel := context.WithTimeout(ctx, feed.Retry)
	defer cancel()
	list, err := g.stream.List(ctx, shard, consensus.ListOptions{Prefix: feed.Services + namespace + "/"}, consensus.Local)
	for _, kv := range list.KVs {
		object, _ := feed.Decode(kv.Value, kv.Mod) // the data plane reports what cannot be read
		if service, ok := object.(*corev1.Service); ok {
			services = append(services, service)
		}
	}
	return services, err
}

// node reads the guest's own Node from the stream.
func (g *guestClient) node(ctx context.Context, name string) (*corev1.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	kv, found, _, err := g.stream.Get(ctx, consensus.MetaShard, feed.Nodes+name, consensus.Local)
	if err != nil || !found {
		return nil, errors.Join(errors.New("the Node is not registered yet"), err)
	}
	object, err := feed.Decode(kv.Value, kv.Mod)
	if node, ok := object.(*corev1.Node); ok {
		return node, nil
	}
	return nil, errors.Join(errors.New("the Node cannot be read"), err)
}

// needsBinding reports whether a pod cannot be prepared before it is bound: until then a guest gets neither its pull secrets nor its images of
// the cluster's registry, and the failed pull would back off.
func (c Config) needsBinding(pod *corev1.Pod) bool {
	return c.Feeder != nil && (len(pod.Spec.ImagePullSecrets) > 0 || c.ProviderConfig != "" ||
		slices.ContainsFunc(slices.Concat(pod.Spec.InitContainers, pod.Spec.Containers), func(c corev1.Container) bool {
			return imagename.IsLocal(c.Image)
		}))
}

// foreign returns the reservations that a guest holds for shards other than the requesting one. A static pod without a mirror is foreign to
// every shard.
func (b *bindings) foreign(request noderpc.ReserveRequest, held []capacity.Reservation) (foreign []capacity.Reservation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	asked := map[types.UID]uint64{}
	maps.Copy(asked, b.granted)
	for _, reservation := range request.Reservations {
		asked[reservation.PodUID] = request.Shard
	}
	b.granted = map[types.UID]uint64{}
	for _, reservation := range held {
		shard, known := asked[reservation.PodUID]
		if known {
			b.granted[reservation.PodUID] = shard
		} else if bound, ok := b.bound[reservation.PodUID]; ok {
			shard = bound.shard
		} else {
			shard = b.mirrorShards[reservation.Namespace]
		}
		if shard != request.Shard {
			foreign = append(foreign, reservation.Outline())
		}
	}
	return foreign
}

func (b *bindings) noteMirrorShard(namespace string, shard uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mirrorShards[namespace] = shard
}

// guestStatus is what status needs on a guest, whose Node a full peer creates and describes.
type guestStatus struct {
	mtu    atomic.Int32
	topics atomic.Pointer[string] // the value of records.ProblemsAnnotation; nil until the first check of the host
	// problem is why the Node has not been written for some seconds, and written is set once this process has written it.
	problem atomic.Pointer[error]
	written atomic.Bool

	sent, registered *corev1.Node // the request and the response of the last call
	pause            time.Duration
}

// register has the feeder create the Node, or write what a node may not write itself. The feeder ignores some of want, so the call is repeated
// only when want or the stored metadata has changed. stored is empty if there is no Node.
func (g *guestStatus) register(ctx context.Context, feeder Feeder, stored, want *corev1.Node) (*corev1.Node, error) {
	send := &corev1.Node{
		ObjectMeta: *want.ObjectMeta.DeepCopy(), Spec: want.Spec,
		Status: corev1.NodeStatus{Addresses: want.Status.Addresses, DaemonEndpoints: want.Status.DaemonEndpoints},
	}
	if mtu := g.mtu.Load(); mtu > 0 {
		metav1.SetMetaDataAnnotation(&send.ObjectMeta, records.MTUAnnotation, strconv.Itoa(int(mtu)))
	}
	if topics := g.problemTopics(stored); topics != "" {
		metav1.SetMetaDataAnnotation(&send.ObjectMeta, records.ProblemsAnnotation, topics)
	}
	last := g.registered
	if last != nil && stored != nil && stored.UID == last.UID && apiequality.Semantic.DeepEqual(send, g.sent) &&
		maps.Equal(stored.Labels, last.Labels) && maps.Equal(stored.Annotations, last.Annotations) {
		return stored, nil
	}
	registered := new(corev1.Node)
	if err := feeder.Post(ctx, noderpc.GuestNodePath, send, registered); err != nil {
		return nil, err
	}
	g.sent, g.registered = send, registered
	return registered, nil
}

// problemTopics returns the topics to publish. A restart resolves no problem, so the stored topics stay until this process has checked the host.
func (g *guestStatus) problemTopics(stored *corev1.Node) string {
	if topics := g.topics.Load(); topics != nil {
		return *topics
	}
	if stored == nil {
		return ""
	}
	return stored.Annotations[records.ProblemsAnnotation]
}

// note records the outcome of an attempt, and returns the time until the next one. A refusal may last, and a thousand guests must not repeat it
// five times a second.
func (g *guestStatus) note(err error, wait time.Duration) time.Duration {
	switch {
	case err == nil:
		g.pause = 0
		g.written.Store(true)
		g.problem.Store(nil)
		return wait
	case errors.Is(err, errUnheard) || errors.Is(err, errLoading):
		return wait
	case errors.Is(err, errNoFeeder):
		return statusInterval // Reconnected ends the wait
	}
	g.pause = min(max(2*g.pause, wait), statusInterval)
	if g.pause > time.Second {
		g.problem.Store(&err)
	}
	return g.pause
}

// SetLinkMTU publishes the MTU of a guest's link on its Node. Full peers gossip theirs.
func (n *Node) SetLinkMTU(mtu int) error {
	n.status.guest.mtu.Store(int32(mtu))
	n.Changed()
	return nil
}

// SetProblems publishes the topics of a guest's error lines on its Node, with the next sync.
func (n *Node) SetProblems(topics string) { n.status.guest.topics.Store(&topics) }

// Reconnected is called when a guest has a new feeder. Changes of Secrets and ConfigMaps are not replayed, and tokens may have expired.
func (n *Node) Reconnected() {
	n.Changed()
	n.agent.Refresh()
}

// Unready says why a guest's Node is not ready, or returns nil.
func (n *Node) Unready(ctx context.Context) error {
	if problem := n.status.guest.problem.Load(); problem != nil {
		return fmt.Errorf("the Node cannot be written: %w", *problem)
	}
	if !n.status.guest.written.Load() {
		return errors.New("the Node has not been written yet")
	}
	node, err := n.client.guest.node(ctx, n.cfg.Self.Name)
	if err != nil {
		return err
	}
	switch ready := placement.NodeCondition(node, corev1.NodeReady); {
	case ready == nil:
		return errors.New("the Node has no status yet")
	case ready.Status != corev1.ConditionTrue:
		return fmt.Errorf("the Node is not ready: %s", ready.Message)
	}
	return nil
}

// provisionAsGuest is provision where the feeder reads the class and builds the PersistentVolume.
func (p *provisioner) provisionAsGuest(ctx context.Context, client *kubernetes.Clientset,
	claim *corev1.PersistentVolumeClaim,
) (*corev1.PersistentVolumeClaim, error) {
	request := noderpc.GuestClaim{Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID}
	var provisioning noderpc.GuestProvisioning
	if err := p.client.guest.Post(ctx, noderpc.GuestClaimPath, request, &provisioning); err != nil || !provisioning.Local {
		return claim, err
	}
	name := "pvc-" + string(claim.UID)
	err := volumes.CheckLocalClaim(&claim.Spec)
	if provisioning.Refused != "" {
		err = errors.New(provisioning.Refused)
	}
	if err == nil {
		request.Path, err = p.local.MakeIn(provisioning.NodePath, name)
	}
	if err == nil {
		err = p.client.guest.Post(ctx, noderpc.GuestVolumePath, request, &struct{}{})
	}
	if err != nil {
		p.client.event(claim, corev1.EventTypeWarning, "ProvisioningFailed", err.Error())
		return nil, err
	}
	p.client.event(claim, corev1.EventTypeNormal, "ProvisioningSucceeded", "Successfully provisioned volume "+name)
	return awaitBound(ctx, client, claim)
}

// deleteAsGuest is reclaim where the feeder decides, and writes the PersistentVolume.
func (p *provisioner) deleteAsGuest(ctx context.Context, volume *corev1.PersistentVolume) (bool, error) {
	var answer noderpc.GuestReclaimed
	if err := p.client.guest.Post(ctx, noderpc.GuestReclaimPath, noderpc.GuestReclaim{Volume: volume}, &answer); err != nil || !answer.Due {
		return answer.Done, err
	}
	if err := p.local.Remove(volume.Name); err != nil {
		return false, err
	}
	err := p.client.guest.Post(ctx, noderpc.GuestReclaimPath, noderpc.GuestReclaim{Volume: volume, Removed: true}, &answer)
	return answer.Done, err
}
