package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/sleep"
	"shoal/sim/lab"
)

const (
	hollowProgram = "hollow"
	// sampledNodes is how many hollow nodes must start a pod after a peer was killed. A third of them were fed by that peer.
	sampledNodes = 30
)

// hosts is the number of hosts that the user asked for, or the default.
func (s *session) hosts(full, quick int) int { return cmp.Or(s.cfg.Hosts, s.times(full, quick)) }

// measureFanOut measures the traffic to a full peer. A replica also receives every write of its shard, so the result depends on the
// replicas that the peer holds.
func measureFanOut(ctx context.Context, s *session) ([]Row, error) {
	l, err := s.openNew(ctx, lab.Config{Peers: 3, Underlay: lab.LargeUnderlay})
	if err != nil {
		return nil, err
	}
	// A hollow peer has no tunnel, but reports that it is healthy. A real peer that probes only hollow peers would be fenced for a dead tunnel.
	if _, err := l.Peers[0].Command(ctx, "set", "avoid-unhealthy-nodes", "off"); err != nil {
		return nil, err
	}
	size := s.hosts(47, 8)
	if err := s.addHollow(ctx, l, size, false); err != nil {
		return nil, err
	}
	if err := errors.Join(addHosts(ctx, l, 1), s.rest(ctx)); err != nil {
		return nil, err
	}
	status, err := l.Peers[3].Status(ctx)
	if err != nil {
		return nil, err
	}
	var held []uint64
	for _, shard := range status.Shards {
		if shard.Local {
			held = append(held, shard.Shard)
		}
	}
	fmt.Fprintf(s.out, "  the measured peer holds replicas of the shards %v\n", held)
	among := fmt.Sprintf("among %d hollow full peers", size)
	rows, err := s.fanOut(ctx, l, l.Peers[3], "a full peer "+among)
	if err != nil {
		return rows, err
	}
	lost, err := s.killAmongHollow(ctx, l, among)
	return append(rows, lost...), err
}

// addHollow adds n hollow peers and waits until all nodes are Ready.
func (s *session) addHollow(ctx context.Context, l *lab.Lab, n int, guests bool) error {
	binary, err := findBinary(hollowProgram)
	if err != nil {
		return err
	}
	token, err := l.Token(ctx, guests)
	if err != nil {
		return err
	}
	api, err := client(l, 0)
	if err != nil {
		return err
	}
	nodes, err := api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	perProcess := lab.HollowPerHost
	var flags []string
	if !guests { // full peers vote in raft groups and answer gossip's probes, so they cannot wait for a CPU as guests can
		perProcess = joinTogether
		flags = []string{"--no-yield"}
	}
	for size := len(nodes.Items); n > 0 && err == nil; n -= perProcess {
		more := min(n, perProcess)
		size += more
		err = s.step(fmt.Sprintf("%d hollow peers join: %d nodes", more, size), func() error {
			if err := l.AddHollow(ctx, binary, token, more, flags...); err != nil {
				return err
			}
			return awaitNodes(ctx, api, size)
		})
	}
	return err
}

// awaitNodes waits until that many nodes are Ready.
func awaitNodes(ctx context.Context, api kubernetes.Interface, want int) error {
	ready := 0
	err := wait.PollUntilContextTimeout(ctx, 2*time.Second, 3*time.Minute, true, func(ctx context.Context) (bool, error) {
		nodes, err := api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
		if err == nil {
			ready = len(nodes.Items) - len(lostSince(nodes.Items, time.Now().Add(time.Hour)))
		}
		return ready >= want, nil
	})
	if err != nil {
		return fmt.Errorf("%d of %d nodes are Ready: %w", ready, want, err)
	}
	return nil
}

// lostSince names the nodes that have not been Ready all the time since a point in time.
func lostSince(nodes []corev1.Node, since time.Time) []string {
	var lost []string
	for _, node := range nodes {
		if !slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue && c.LastTransitionTime.Time.Before(since.Truncate(time.Second))
		}) {
			lost = append(lost, node.Name)
		}
	}
	return lost
}

// killAmongHollow kills the meta leader. Then a sample of the hollow nodes must each start a pod, which shows that their feeds have resumed.
func (s *session) killAmongHollow(ctx context.Context, l *lab.Lab, among string) ([]Row, error) {
	first, err := client(l, 0)
	if err != nil {
		return nil, err
	}
	nodes, err := first.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	hollow := slices.DeleteFunc(nodes.Items, func(node corev1.Node) bool { return !strings.HasPrefix(node.Name, hollowProgram) })
	sampled := min(sampledNodes, len(hollow))
	return s.killMetaLeader(ctx, l, among+" → a new pod is Ready on the slowest sampled node", func(api kubernetes.Interface, _ string) error {
		var group errgroup.Group
		for i := range sampled {
			group.Go(func() error { return runOn(ctx, api, fmt.Sprintf("after-%d", i), hollow[i*len(hollow)/sampled].Name) })
		}
		return group.Wait()
	})
}

// recovery waits until a cluster has recovered from the loss of a node.
type recovery func(api kubernetes.Interface, victim string) error

// killMetaLeader cuts the power of the meta leader, or of the first peer if the leader is hollow. It measures the recovery, and counts the live
// nodes that were marked unreachable.
func (s *session) killMetaLeader(ctx context.Context, l *lab.Lab, what string, await recovery) ([]Row, error) {
	leader, err := metaLeader(ctx, l)
	if err != nil {
		return nil, err
	}
	index := max(0, slices.IndexFunc(l.Peers, func(p *lab.Peer) bool { return p.Name == leader }))
	victim := l.Peers[index]
	api, err := client(l, (index+1)%len(l.Peers))
	if err != nil {
		return nil, err
	}
	var took time.Duration
	begun := time.Now()
	err = s.step("kill "+victim.Name+"; the meta leader is "+leader, func() error {
		if err := l.Cut(victim); err != nil {
			return err
		}
		if err := await(api, victim.Name); err != nil {
			return err
		}
		took = time.Since(begun)
		return sleep.For(ctx, 20*time.Second)
	})
	if err != nil {
		return nil, err
	}
	nodes, err := api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	lost := slices.DeleteFunc(lostSince(nodes.Items, begun), func(name string) bool { return name == victim.Name })
	for _, node := range nodes.Items {
		if slices.Contains(lost, node.Name) {
			fmt.Fprintf(s.out, "  %s\n", describeLost(node, begun))
		}
	}
	return []Row{
		{What: "a full peer is killed " + what, Unit: "s", Measured: seconds([]time.Duration{took}), Aim: Aim{Most: 30}},
		countRow("  live nodes lost", len(lost)),
	}, nil
}

// describeLost reports the last change of a node's Ready condition, relative to the time of the kill.
func describeLost(node corev1.Node, killed time.Time) string {
	for _, c := range node.Status.Conditions {
		if c.Type == corev1.NodeReady {
			after := c.LastTransitionTime.Sub(killed.Truncate(time.Second))
			return fmt.Sprintf("%s was lost: Ready became %s %s after the kill (%s: %s)", node.Name, c.Status, after, c.Reason, c.Message)
		}
	}
	return node.Name + " has no Ready condition"
}

// countRow is a row for something that should never happen.
func countRow(what string, n int) Row {
	return Row{What: what, Measured: sampleOf([]float64{float64(n)}), Aim: Aim{None: true}}
}

// runOn creates a pod on a node and waits until it is Ready. It retries, because the shard may have no leader.
func runOn(ctx context.Context, api kubernetes.Interface, name, node string) error {
	pods, pod := api.CoreV1().Pods(metav1.NamespaceDefault), webPod(name, nil)
	pod.Spec.NodeName = node
	var last error
	err := wait.PollUntilContextTimeout(ctx, 200*time.Millisecond, 2*time.Minute, true, func(ctx context.Context) (bool, error) {
		got, err := pods.Get(ctx, name, metav1.GetOptions{})
		if err != nil {
			_, last = pods.Create(ctx, pod, metav1.CreateOptions{})
		}
		return err == nil && ready(got), nil
	})
	if err != nil {
		return fmt.Errorf("pod %s on %s is not Ready: %w", name, node, errors.Join(err, last))
	}
	return nil
}
