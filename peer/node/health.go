package node

import (
	"context"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/internal/rules/fencing"
	"shoal/internal/rules/nodehealth"
	"shoal/mesh/vip"
	"shoal/peer/health/probes"
	"shoal/peer/host/datadir"
	"shoal/peer/state/feed"
	"shoal/placement"
	"shoal/runtime/pods"
)

// The times between two echo requests keep the probe below a tenth of a node's idle traffic. A guest has no raft and no gossip.
const (
	peerEchoEvery  = 2 * time.Second
	guestEchoEvery = 5 * time.Second
)

// connectedWithin is the silence of the meta leader from which a node counts as isolated. It outlasts an election.
const connectedWithin = 4 * time.Second

// newHealthMonitor creates the monitor that keeps the node's health record.
func (g *base) newHealthMonitor(agent *pods.Agent, gauge *gauge) *probes.Monitor {
	c := g.cfg
	config := probes.Config{
		Host: c.Platform.Probed, Pods: probedPods{agent, g.client}, EchoEvery: peerEchoEvery, Log: c.Log,
		Helpers:   map[nodehealth.Cause]probes.Helper{nodehealth.RuntimeUnresponsive: gauge},
		Neighbors: func() []probes.Neighbor { return c.EchoTargets(g.network.CIDR) },
		Links:     func() []probes.Neighbor { return c.LinkTargets(g.network.CIDR) }, Guest: c.Feeder != nil,
		Connected: func() bool { return c.Clock.HeardWithin(connectedWithin) },
	}
	if config.Host == nil {
		network := g.network.Pods
		config.Host = &probes.Linux{
			DataDir: g.dir(), VolumeDir: datadir.Dir(c.DataDir).Copies(),
			LinuxTunnel: probes.LinuxTunnel{Device: g.network.Tunnel, Source: network.Gateway(), MTU: func() int { return network.Node().MTU }},
		}
	}
	if host, isReal := g.engine.(hostRuntime); isReal && host.daemon != nil {
		config.Helpers[nodehealth.RuntimeUnresponsive] = host.daemon
	}
	maps.Copy(config.Helpers, c.Helpers)
	if c.Feeder != nil {
		config.EchoEvery = guestEchoEvery
	}
	return probes.New(config)
}

// inheritSymptom passes the symptom on this node's Node to the monitor, before the first lease renewal carries a record.
func (n *Node) inheritSymptom(ctx context.Context) {
	workload := &workload{node: n.cfg.Self.Name, proxy: n.network.Proxy, bindings: n.bindings}
	n.Health().Workload = workload.describe
	if nodehealth.Of(n.storedNode(ctx, consensus.Local)).Cause == "" {
		return // the start of a healthy node waits for no quorum
	}
	stored := n.storedNode(ctx, consensus.Linearizable)
	verdict := nodehealth.Of(stored)
	workload.sole = verdict.Sole
	switch {
	case verdict.HasFailed():
		n.Health().Inherit(verdict.Cause, nodehealth.Critical)
	case verdict.State != "" || (&placement.Node{Object: stored}).Lost(): // a lost node keeps only the cause
		n.Health().Inherit(verdict.Cause, nodehealth.Serious)
	default:
		n.Health().Inherit(verdict.Cause, nodehealth.Warning)
	}
}

// inheritLinks does the same for the node's failed links, so that a restart ends no detour.
func (n *Node) inheritLinks(ctx context.Context) {
	if stored := n.storedNode(ctx, consensus.Local); stored != nil {
		n.Health().InheritLinks(nodehealth.LinksOf(stored))
	}
}

// storedNode returns nil if this node's Node cannot be read.
func (n *Node) storedNode(ctx context.Context, level consensus.ReadLevel) *corev1.Node {
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	kv, found, _, err := n.cfg.Host.Get(ctx, consensus.MetaShard, feed.Nodes+n.cfg.Self.Name, level)
	if err != nil || !found {
		return nil
	}
	object, _ := feed.Decode(kv.Value, kv.Mod) // the feed of Nodes logs the error
	node, _ := object.(*corev1.Node)
	return node
}

// workload describes the node's pods for its health record.
type workload struct {
	node     string
	proxy    *vip.Proxy
	bindings *bindings
	// sole is the last known value of nodehealth.Workload.Sole.
	sole bool
}

func (w *workload) describe(report nodehealth.Report) (described nodehealth.Workload) {
	if report.Symptoms[nodehealth.TunnelDown] > 0 || report.Symptoms[nodehealth.PacketLoss] > 0 {
		if sole, known := w.proxy.RunsAlone(w.node); known {
			w.sole = sole
		}
		described.Sole = w.sole
	}
	if _, level := report.Worst(); level < nodehealth.Serious {
		return described
	}
	for _, pod := range w.bindings.allBound() {
		if fencing.IsReplica(pod) && placement.Active(pod) {
			described.NewestPod = max(described.NewestPod, pod.CreationTimestamp.Unix())
		}
	}
	return described
}

// probedPods is probes.Pods.
type probedPods struct {
	*pods.Agent
	client *client
}

// HasFencedPods implements probes.Pods. It asks the API, because an agent that waits for a hung disk learns of no deletion.
func (p probedPods) HasFencedPods(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, 2*askTimeout)
	defer cancel()
	return slices.ContainsFunc(p.Fenceable(), func(pod *corev1.Pod) bool {
		stored, err := read(ctx, p.client, func(ctx context.Context, api *kubernetes.Clientset, at string) (*corev1.Pod, error) {
			return api.CoreV1().Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{ResourceVersion: at})
		})
		if err != nil {
			return !apierrors.IsNotFound(err) && pod.DeletionTimestamp == nil
		}
		return stored.UID == pod.UID && stored.DeletionTimestamp == nil
	})
}

// monitorHealth keeps the health record until ctx ends.
func (n *Node) monitorHealth(ctx context.Context) error {
	monitor := n.status.health
	if host, isReal := monitor.Host.(*probes.Linux); isReal {
		if err := host.Open(); err != nil {
			n.cfg.Log.Warn("the tunnel's health is not measured", "error", err)
			monitor.Neighbors = func() []probes.Neighbor { return nil }
			monitor.Links = monitor.Neighbors
		} else {
			defer host.Close()
		}
	}
	return monitor.Run(ctx)
}

// Health returns the monitor of the node's health record.
func (n *Node) Health() *probes.Monitor { return n.status.health }

// unfencedWithin is how long a node that has recovered waits for the meta leader to end its fencing. The limit is a safety net: without it, a
// taint that no leader lifts would keep a healthy node out for ever.
const unfencedWithin = 30 * time.Second

// staysFenced reports whether a lost node must not report itself ready. While the taint lasts, the meta leader withholds the lease, and would
// mark the node as lost again.
func (s *status) staysFenced(stored *corev1.Node) bool {
	fenced := nodehealth.StateOf(stored) == nodehealth.Fenced
	if _, level := s.health.Report().Worst(); !fenced || level >= nodehealth.Critical {
		s.recovered = time.Time{}
		return fenced
	}
	if s.recovered.IsZero() {
		s.recovered = time.Now()
	}
	return time.Since(s.recovered) < unfencedWithin
}
