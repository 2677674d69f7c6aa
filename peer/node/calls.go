package node

import (
	"context"
	"errors"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/bugs"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
	"shoal/runtime/capacity"
	"shoal/runtime/engine"
	"shoal/runtime/stats"
)

// Network is what the data plane works on.
func (n *Node) Network() Network { return n.network }

// Kubelet is the node's kubelet API.
func (n *Node) Kubelet() http.Handler { return n.kubelet }

// SetKubeletPort says at which port users reach the node's kubelet API; 0 is at none.
func (n *Node) SetKubeletPort(port int) {
	n.status.kubelet.Store(int32(port))
	n.standing.changed.give()
}

// Handle serves what other peers ask for when they pull images.
func (n *Node) Handle(mux *http.ServeMux) {
	if shared, ok := n.engine.(layerStore); ok && n.cfg.Feeder == nil { // a simulated one has none
		layerServer{n.layers, shared}.handle(mux)
	}
}

// Changed makes the node look at itself at once: somebody has changed its object.
func (n *Node) Changed() { n.standing.changed.give() }

// Warn records an event about this host's node.
func (n *Node) Warn(reason, message string) {
	n.client.event(&corev1.ObjectReference{APIVersion: "v1", Kind: "Node", Name: n.cfg.Self.Name, UID: types.UID(n.cfg.Self.Name)},
		corev1.EventTypeWarning, reason, message)
}

// RenewTokens gives the pods here new tokens: the key that signs them has changed.
func (n *Node) RenewTokens() {
	n.standing.tokensSince.Store(time.Now().UnixNano())
	n.agent.Refresh()
}

// RetryPods ends the back-off of the pods that wait for an image.
func (n *Node) RetryPods() { n.agent.RetryNow() }

// RefreshVolumes brings those of all pods up to date now.
func (n *Node) RefreshVolumes() { n.agent.Refresh() }

// Reserve answers a leader that asks for room, as the ledger does.
func (n *Node) Reserve(ctx context.Context, request noderpc.ReserveRequest) noderpc.ReserveAnswer {
	answer := noderpc.ReserveAnswer{Answers: n.ledger.Reserve(request.Reservations, time.Now())}
	all := n.ledger.Held(time.Now())
	if n.cfg.Feeder != nil {
		answer.Foreign = n.bindings.foreign(request, all)
		return answer
	}
	for _, held := range all {
		shard, err := n.cfg.Directory.Locate(ctx, held.Namespace)
		if err == nil && shard != request.Shard {
			answer.Foreign = append(answer.Foreign, held.Outline())
		}
	}
	return answer
}

// Held is all for which the node holds room.
func (n *Node) Held(now time.Time) []capacity.Reservation { return n.ledger.Held(now) }

// Use is what the node and its pods used last.
func (n *Node) Use() stats.Use { return n.stats.Use() }

// Day is what some pods used here over the last day, see stats.Node.Day.
func (n *Node) Day(uids []string) stats.Curve { return n.stats.Day(uids) }

// Short is what the host is short of, "" if of nothing.
func (n *Node) Short(ctx context.Context) string {
	now, err := n.stats.Pressure(ctx)
	switch {
	case err != nil:
		return ""
	case now.Memory:
		return "memory is short"
	case now.Disk:
		return "disk space is short"
	default:
		return ""
	}
}

// Images lists the images on this host.
func (n *Node) Images(ctx context.Context) ([]engine.Image, error) { return n.engine.ListImages(ctx) }

// KeepImages replaces the names and IDs of the images that are not removed to make room.
func (n *Node) KeepImages(images map[string]bool) { n.images.keep.Store(&images) }

// PruneImages removes all images except those of some pods, and those of KeepImages.
func (n *Node) PruneImages(ctx context.Context, pods []*corev1.Pod) error {
	defer n.standing.changed.give()
	return n.pulls.Prune(ctx, pods, func(image engine.Image) bool { return len(n.images.removable([]engine.Image{image})) == 0 })
}

// StuckStarts names the pods whose start does not end.
func (n *Node) StuckStarts() []string { return n.agent.StuckStarts() }

// ImportImages unpacks the images of a tarball.
func (n *Node) ImportImages(ctx context.Context, tarball io.Reader) ([]engine.Image, error) {
	images, err := n.engine.Import(ctx, tarball)
	if err == nil {
		n.standing.changed.give()
	}
	return images, err
}

// Fence implements heartbeat.Node.
func (n *Node) Fence(ctx context.Context) { n.follower.fence(ctx) }

// Unfence implements heartbeat.Node.
func (n *Node) Unfence(ctx context.Context) { n.follower.unfence(ctx) }

// Revoked implements heartbeat.Node.
func (n *Node) Revoked() {
	n.standing.changed.give()
	if bugs.On(bugs.ThawUnverified) {
		n.bound.verifyAll()
	}
}

// Renewed implements heartbeat.Node.
func (n *Node) Renewed(at time.Time) error {
	n.cfg.StandIn.RenewsLease()
	defer n.follower.renewed.give()
	return n.watchdog.renewed(at)
}

// Returned implements heartbeat.Node.
func (n *Node) Returned(ctx context.Context) error {
	n.standing.announcing.Lock()
	defer n.standing.announcing.Unlock()
	if n.standing.announced { // the watchdog relies on that announcement
		return nil
	}
	return n.markRestarting(ctx, false)
}

func (n *Node) markRestarting(ctx context.Context, restarting bool) error {
	switch {
	case n.cfg.Feeder != nil:
		return n.cfg.Feeder.Post(ctx, noderpc.GuestRestartingPath, noderpc.GuestRestarting{Restarting: restarting}, &struct{}{})
	case restarting:
		return n.cfg.Records.MarkRestarting(ctx, n.cfg.Self.Name)
	}
	return n.cfg.Records.ClearRestarting(ctx, n.cfg.Self.Name)
}

// AnnounceRestart says that this node will be back. Without a quorum nobody judges it either.
func (n *Node) AnnounceRestart(ctx context.Context) error {
	n.standing.announcing.Lock()
	n.standing.announced = true
	n.standing.announcing.Unlock()
	begun := time.Now()
	if err := n.markRestarting(ctx, true); err != nil {
		return err
	}
	// What must not run twice may run as long as this peer is waited for.
	return n.watchdog.restart(begun.Add(records.RestartTimeout))
}

// Refuse gives no more room to pods, for the given reason; "" gives it again.
func (n *Node) Refuse(reason string) { n.ledger.Close(reason) }

// SetStaticPods says which pods of its own files this host runs. Until it was called, none that runs is taken for nobody's.
func (n *Node) SetStaticPods(all []*corev1.Pod) { n.static.take(all) }

// Pods are the pods bound here, and granted is how many were given room whose binding has not come yet.
func (n *Node) Pods() (bound []*corev1.Pod, granted int) {
	return n.bound.all(), n.ledger.Granted(time.Now())
}

// Retire keeps the node, which leaves the cluster, from writing itself down again. Its runtime will end with it.
func (n *Node) Retire() { n.standing.retired.Store(true) }

// Clear ends what still runs here, for a peer that leaves for good: pods of DaemonSets, which no drain moves.
func (n *Node) Clear(ctx context.Context) error {
	inventory, err := n.engine.List(ctx)
	if err != nil {
		return err
	}
	var failed []error
	for _, sandbox := range inventory.Sandboxes {
		failed = append(failed, n.engine.RemoveSandbox(ctx, sandbox.PodUID))
	}
	return errors.Join(append(failed, n.agent.DropLogs(), n.network.Proxy.Close(ctx), n.network.Policies.Close(ctx), n.network.Pods.Close(ctx))...)
}
