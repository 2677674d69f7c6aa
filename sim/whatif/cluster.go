package whatif

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/moment"
	"shoal/peer/diagnose"
	"shoal/placement"
	"shoal/sim/model"
)

// cluster is a snapshot of a real cluster, converted for the model.
type cluster struct {
	live  model.Live
	nodes map[string]*corev1.Node
	pods  []*corev1.Pod
}

func clusterOf(state *diagnose.State) (*cluster, error) {
	objects, err := state.Decode()
	if err != nil {
		return nil, err
	}
	for _, o := range objects {
		moment.Shift(o, model.Epoch.Sub(state.At))
	}
	c := &cluster{live: model.Live{Objects: objects, ShardOf: state.Namespaces, EvictAfter: state.EvictAfter}, nodes: map[string]*corev1.Node{}}
	c.live.BehindNAT = state.BehindNAT
	c.live.Relays = state.Relays
	for _, o := range objects {
		switch o := o.(type) {
		case *corev1.Node:
			c.nodes[o.Name] = o
		case *corev1.Pod:
			c.pods = append(c.pods, o)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(state.Witnesses)) {
		c.addVoter(name, state.Witnesses[name], corev1.ConditionTrue)
	}
	for i, shard := range state.Shards {
		if shard.ID != uint64(i) || len(shard.Voters) == 0 {
			return nil, fmt.Errorf("the voters of shard %d are unknown: see peer status", i)
		}
		voters := slices.Clone(shard.Voters)
		if leader := slices.Index(voters, shard.Leader); leader > 0 {
			voters[0], voters[leader] = voters[leader], voters[0]
		}
		for _, name := range voters {
			c.addVoter(name, "", corev1.ConditionUnknown)
		}
		c.live.Voters = append(c.live.Voters, voters)
	}
	if len(state.Shards) < 2 || slices.ContainsFunc(slices.Collect(maps.Values(state.Namespaces)), func(shard uint64) bool {
		return shard >= uint64(len(state.Shards))
	}) {
		return nil, errors.New("some shards of the cluster are unknown: see peer status")
	}
	return c, nil
}

// addVoter adds a tainted placeholder Node for a voter that has no Node.
func (c *cluster) addVoter(name, zone string, ready corev1.ConditionStatus) {
	if c.nodes[name] != nil {
		return
	}
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelTopologyZone: zone}}}
	node.Spec.Taints = []corev1.Taint{{Key: "shoal.io/witness", Effect: corev1.TaintEffectNoSchedule}}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}
	c.nodes[name], c.live.Objects = node, append(c.live.Objects, node)
}

// lostRelays returns a sentence for the verdict if a fault removes all relays between nodes that need one, and otherwise "".
func (c *cluster) lostRelays(fault model.Fault, targets []string) string {
	spared := func(name string) bool { return !slices.Contains(targets, name) }
	if fault.Kind != model.Crash || len(c.live.Relays) == 0 || slices.ContainsFunc(c.live.Relays, spared) {
		return ""
	}
	behind := slices.DeleteFunc(slices.Sorted(maps.Keys(c.live.BehindNAT)), func(name string) bool { return !spared(name) })
	cutOff := slices.DeleteFunc(slices.Clone(behind), func(a string) bool {
		return !slices.ContainsFunc(behind, func(b string) bool { return c.live.NeedsRelay(a, b) })
	})
	if len(cutOff) == 0 {
		return ""
	}
	return fmt.Sprintf(" %s are behind NAT, and reach each other only through the relay %s.", strings.Join(cutOff, ", "),
		strings.Join(c.live.Relays, " or "))
}

// leftOut lists the cluster's features that are not simulated.
func (c *cluster) leftOut() []string {
	found := map[string]bool{}
	for _, o := range c.live.Objects {
		switch o := o.(type) {
		case *autoscalingv2.HorizontalPodAutoscaler:
			found["autoscalers"] = true
		case *batchv1.CronJob:
			found["future Jobs of CronJobs"] = true
		case *corev1.LimitRange:
			found["default requests from LimitRanges"] = true
		case *resourcev1.ResourceClaim:
			found["devices of resource claims"] = true
		case *corev1.PersistentVolume:
			if o.Spec.CSI != nil {
				found["the latency of CSI drivers"] = true
			}
		case *corev1.Pod:
			if owner := metav1.GetControllerOfNoCopy(o); owner != nil && !slices.Contains(knownOwners, owner.Kind) {
				found["the controller of "+owner.Kind] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(found))
}

var knownOwners = []string{
	placement.KindReplicaSet, placement.KindReplicationController, placement.KindStatefulSet, placement.KindDaemonSet, placement.KindJob,
	placement.KindNode,
}
