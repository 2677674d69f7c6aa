// Package nodeclient sends requests to nodes by name, and serves the same requests for this host's node.
package nodeclient

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/diskspace"
	"shoal/internal/gctune"
	"shoal/internal/netreport"
	"shoal/internal/rules/guest"
	"shoal/mesh/membership"
	"shoal/peer/leader/datashard"
	"shoal/peer/node"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/placement"
	"shoal/runtime/capacity"
	"shoal/runtime/stats"
)

// serviceKubelet carries HTTP to a node's kubelet API.
const serviceKubelet = "shoal/kubelet"

// Nodes sends requests to the cluster's nodes. This host's own node is called directly, without the network.
type Nodes struct {
	Self    *pki.Peer
	Own     *node.Node
	Members *membership.Membership
	Guests  *records.Guests
	Link    *transport.Link
	Calls   *noderpc.Client
	// Gateway is nil on a guest.
	Gateway Gateway
	Log     *slog.Logger
}

// PeerOf returns the peer ID of a node.
func (n *Nodes) PeerOf(name string) (string, error) {
	if record, isGuest := n.Guests.ByName(name); isGuest { // first: gossip may remember the peer from when it was trusted
		return record.PeerID, nil
	}
	member, ok := n.Members.Named(name)
	if !ok {
		return "", fmt.Errorf("no peer is named %s", name)
	}
	return member.PeerID, nil
}

// DialKubelet connects to a node's kubelet API through the peer port.
func (n *Nodes) DialKubelet(ctx context.Context, name string) (net.Conn, error) {
	peerID, err := n.PeerOf(name)
	if err != nil {
		return nil, err
	}
	conn, err := n.Link.Dial(ctx, peerID, serviceKubelet)
	if err != nil {
		return nil, err
	}
	return kubeletConn{conn.(*transport.Conn)}, nil
}

// kubeletConn tells the garbage collector's tuning what the API server relays to and from containers.
type kubeletConn struct{ *transport.Conn }

func (c kubeletConn) Read(p []byte) (int, error) { return gctune.StreamReader{Reader: c.Conn}.Read(p) }

func (c kubeletConn) Write(p []byte) (int, error) {
	return gctune.StreamWriter{Writer: c.Conn}.Write(p)
}

// Use fetches a node's resource usage.
func (n *Nodes) Use(ctx context.Context, name string) (stats.Use, error) {
	return call(ctx, n, name, noderpc.UsagePath, struct{}{}, n.ownUse)
}

func (n *Nodes) ownUse(context.Context, struct{}) (stats.Use, error) { return n.Own.Use(), nil }

// dayPath serves some pods' resource usage over the last day.
const dayPath = "/day"

// Day fetches some pods' resource usage over the last day from a node.
func (n *Nodes) Day(ctx context.Context, name string, uids []string) (stats.Curve, error) {
	return call(ctx, n, name, dayPath, uids, n.ownDay)
}

func (n *Nodes) ownDay(_ context.Context, uids []string) (stats.Curve, error) {
	return n.Own.Day(uids), nil
}

// volumeUsagePath is where a node measures some of its local volumes.
const volumeUsagePath = "/volume-usage"

// VolumeUsage asks a node for the bytes in local volumes, by the names of their PersistentVolumes.
func (n *Nodes) VolumeUsage(ctx context.Context, name string, volumes []string) (map[string]int64, error) {
	return call(ctx, n, name, volumeUsagePath, volumes, n.Own.VolumeUsage)
}

const volumeDiskPath = "/volume-disk"

// VolumeDisk asks a node for the state of the disk that has a local volume.
func (n *Nodes) VolumeDisk(ctx context.Context, name, volume string) (diskspace.Usage, error) {
	return call(ctx, n, name, volumeDiskPath, volume, n.Own.VolumeDisk)
}

// Reserver asks nodes for room for pods of one shard.
func (n *Nodes) Reserver(shard uint64) datashard.Reserver {
	return func(ctx context.Context, node *corev1.Node, reservations []capacity.Reservation) ([]capacity.Answer, placement.NodeUsage, error) {
		request := noderpc.ReserveRequest{Shard: shard, Reservations: reservations}
		var answer noderpc.ReserveAnswer
		peerID := node.Annotations[records.PeerAnnotation]
		switch peerID {
		case "":
			return nil, placement.NodeUsage{}, errors.New("no peer runs this node")
		case n.Self.ID:
			answer = n.Own.Reserve(ctx, request)
		default:
			var err error
			if answer, err = n.Calls.Reserve(ctx, peerID, request); err != nil {
				return nil, placement.NodeUsage{}, err
			}
		}
		if guest.Is(node) {
			distrust(&answer, reservations)
		}
		return answer.Answers, datashard.UsageOf(node.Name, answer.Foreign), nil
	}
}

// distrust removes from a guest's response what would affect other nodes: the pods that it describes could become victims of preemption, or keep
// others out of a zone by anti-affinity. Their requests still count on the guest.
func distrust(response *noderpc.ReserveAnswer, asked []capacity.Reservation) {
	for i := range response.Answers { // one for each reservation
		response.Answers[i].PodUID = asked[i].PodUID
	}
	for i := range response.Foreign {
		response.Foreign[i].Pod = nil
	}
}

// Handle registers the handlers for other peers' requests to this host's node. They work until ctx ends.
func (n *Nodes) Handle(ctx context.Context, mux *http.ServeMux) {
	mux.Handle("POST "+noderpc.ReservePath, noderpc.Handler(func(_ *http.Request, in noderpc.ReserveRequest) (noderpc.ReserveAnswer, error) {
		return n.Own.Reserve(ctx, in), nil
	}))
	handle(mux, noderpc.UsagePath, n.ownUse)
	handle(mux, dayPath, n.ownDay)
	handle(mux, volumeDiskPath, n.Own.VolumeDisk)
	handle(mux, volumeUsagePath, n.Own.VolumeUsage)
	handle(mux, noderpc.CheckNetworkPath, func(ctx context.Context, _ struct{}) (netreport.Node, error) { return n.Own.CheckNetwork(ctx) })
	handle(mux, noderpc.CheckPodsPath, func(ctx context.Context, _ struct{}) (netreport.Node, error) { return n.Own.CheckPods(ctx) })
	handle(mux, noderpc.DiskReportPath, func(ctx context.Context, _ struct{}) (diskspace.Report, error) { return n.Own.DiskReport(ctx) })
	handle(mux, noderpc.PruneImagesPath, n.Own.PruneUnused)
	handle(mux, noderpc.PullPath, func(ctx context.Context, in noderpc.PullRequest) (struct{}, error) {
		return struct{}{}, n.Own.Pull(ctx, in)
	})
	n.handleTraffic(mux)
	n.Own.Handle(mux)
}

// ServeKubelet serves this host's kubelet API to other peers until ctx ends.
func (n *Nodes) ServeKubelet(ctx context.Context) error {
	listener, err := n.Link.Listen(serviceKubelet)
	if err != nil {
		return err
	}
	return transport.Serve(ctx, listener, n.Own.Kubelet(), n.Log)
}
