package dataplane

import (
	"context"
	"encoding/json"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
	policyv1 "sigs.k8s.io/network-policy-api/apis/v1beta1"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/guest"
	"shoal/mesh/policy"
	"shoal/peer/state/feed"
	"shoal/peer/state/projection"
	"shoal/peer/state/records"
)

// Policies carries NetworkPolicies and ClusterNetworkPolicies into this host's kernel. Pods are most of a cluster's objects, so they are followed only where there are
// policies, and then those of this node and of the namespaces that its policies ask about.
type Policies struct {
	Host     feed.Source
	Nodes    *feed.Shared // see NodeFeed
	Node     string       // this host's
	Enforcer *policy.Enforcer
	Log      *slog.Logger

	queue *feed.Queue
	group *errgroup.Group
	first []uint64 // the shards that have to be read before anything is judged

	mu     sync.Mutex
	shards []uint64

	// What follows belongs to the loop.
	guests   map[netip.Prefix]string // node names, by pod CIDR
	policies map[types.NamespacedName]struct{}
	pods     map[uint64]*feed.Feed            // by shard
	wanted   atomic.Pointer[consensus.Either] // the pods of some namespaces, and those of this node
}

// Run serves until ctx ends.
func (p *Policies) Run(ctx context.Context) error {
	p.queue, p.policies, p.pods = feed.NewQueue(), map[types.NamespacedName]struct{}{}, map[uint64]*feed.Feed{}
	p.guests = map[netip.Prefix]string{}
	p.wanted.Store(&consensus.Either{Containing: []byte(p.Node)})
	var err error
	if p.first, err = feed.AwaitDataShards(ctx, p.Host); err != nil {
		return nil // the peer is being stopped
	}
	p.group, ctx = errgroup.WithContext(ctx)
	p.Nodes.Follow(p.queue.From(consensus.MetaShard, feed.Nodes))
	p.follow(ctx, &feed.Feed{Shard: consensus.MetaShard, Prefix: feed.Namespaces})
	p.follow(ctx, &feed.Feed{Shard: consensus.MetaShard, Prefix: feed.ClusterPolicies, Filter: feed.Filter{Decode: decodeClusterPolicy}})
	begin := func(shard uint64) {
		p.follow(ctx, &feed.Feed{Shard: shard, Prefix: feed.Policies})
		p.mu.Lock()
		p.shards = append(p.shards, shard)
		p.mu.Unlock()
		p.queue.Wake()
	}
	for _, shard := range p.first {
		begin(shard)
	}
	p.group.Go(func() error { return feed.NewDataShards(ctx, p.Host, p.first, begin) })
	p.group.Go(func() error { return p.loop(ctx) })
	return p.group.Wait()
}

// meta is what policies need of the meta shard.
var meta = []string{feed.Namespaces, feed.Nodes, feed.ClusterPolicies}

// decodeClusterPolicy reads a custom resource. All versions that were ever served of the kind have the same fields.
func decodeClusterPolicy(value []byte, at store.Revision) (feed.Object, error) {
	policy := &policyv1.ClusterNetworkPolicy{}
	if err := json.Unmarshal(value, policy); err != nil {
		return nil, err
	}
	policy.SetResourceVersion(at.String())
	policy.SetManagedFields(nil)
	return policy, nil
}

func (p *Policies) follow(ctx context.Context, f *feed.Feed) {
	f.Host, f.Log, f.Apply, f.Settled = p.Host, p.Log, p.queue.From(f.Shard, f.Prefix), p.queue.Wake
	p.group.Go(func() error { return f.Run(ctx) })
}

// loop judges nothing until it knows everything once: the rules that a predecessor left are better than half of the new ones.
func (p *Policies) loop(ctx context.Context) error {
	synced := false
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.queue.Woken():
		}
		whole := p.whole() // asked after Take, it might speak of pods that are still in the queue
		for _, c := range p.queue.Take() {
			p.take(c)
		}
		if !synced && !p.listed() {
			continue
		}
		if more := p.followPods(ctx); !synced && (more || !whole) {
			continue
		}
		if p.widen() && !synced {
			continue // until those have been told too
		}
		if err := p.Enforcer.Sync(ctx); err != nil {
			p.Log.Error("the network policies could not be brought up to date, trying again", "error", err)
			time.AfterFunc(retryAfter, p.queue.Wake)
			continue
		}
		synced = true
	}
}

func (p *Policies) take(c feed.Change) {
	name := types.NamespacedName{Namespace: c.Object.GetNamespace(), Name: c.Object.GetName()}
	switch o := c.Object.(type) {
	case *corev1.Namespace:
		if c.Gone {
			p.Enforcer.RemoveNamespace(o.Name)
		} else {
			p.Enforcer.SetNamespace(o.Name, o.Labels)
		}
	case *corev1.Node:
		var api netip.AddrPort
		if !c.Gone {
			api, _ = netip.ParseAddrPort(o.Annotations[records.APIAnnotation]) // a peer that is about to say it
		}
		p.Enforcer.SetAPI(o.Name, api)
		p.takeGuest(o, c.Gone)
	case *networkingv1.NetworkPolicy:
		if c.Gone {
			delete(p.policies, name)
			p.Enforcer.RemovePolicy(name)
		} else {
			p.policies[name] = struct{}{}
			p.Enforcer.SetPolicy(o)
		}
	case *policyv1.ClusterNetworkPolicy:
		if c.Gone {
			delete(p.policies, name)
			p.Enforcer.RemoveClusterPolicy(o.Name)
		} else {
			p.policies[name] = struct{}{}
			p.Enforcer.SetClusterPolicy(o)
		}
	case *corev1.Pod:
		if c.Gone {
			p.Enforcer.RemovePod(o.UID)
		} else {
			p.Enforcer.SetPod(policy.PodOf(o))
		}
	}
}

// takeGuest goes by the name that last had a pod CIDR, because the Node of its former owner may be deleted after a guest has got the CIDR.
func (p *Policies) takeGuest(node *corev1.Node, gone bool) {
	pods, err := netip.ParsePrefix(node.Spec.PodCIDR)
	switch {
	case err != nil || !pods.Addr().Is4():
	case guest.Is(node) && !gone:
		p.guests[pods] = node.Name
		p.Enforcer.SetGuest(pods, true)
	case p.guests[pods] == node.Name:
		delete(p.guests, pods)
		p.Enforcer.SetGuest(pods, false)
	}
}

// listed reports whether namespaces, nodes and policies are known.
func (p *Policies) listed() bool {
	for _, shard := range p.first {
		if !p.queue.ListTaken(shard, feed.Policies) {
			return false
		}
	}
	return !slices.ContainsFunc(meta, func(prefix string) bool { return !p.queue.ListTaken(consensus.MetaShard, prefix) })
}

// followPods begins to follow the pods of shards that are new, once there is a policy, and reports whether it did.
func (p *Policies) followPods(ctx context.Context) (more bool) {
	if len(p.policies) == 0 {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	filter := projection.Pod.Filter()
	filter.Either = p.wanted.Load
	for _, shard := range p.shards {
		if p.pods[shard] != nil {
			continue
		}
		p.pods[shard] = &feed.Feed{Shard: shard, Prefix: feed.Pods, Filter: filter}
		p.follow(ctx, p.pods[shard])
		more = true
	}
	return more
}

// whole reports whether all pods that are wanted are known.
func (p *Policies) whole() bool {
	for _, f := range p.pods {
		if !f.Whole() {
			return false
		}
	}
	return true
}

// widen follows the pods of further namespaces if policies ask about them, and reports whether they do.
func (p *Policies) widen() bool {
	before, more := p.wanted.Load(), false
	now := consensus.Either{Containing: before.Containing}
	for namespace := range p.Enforcer.Wanted() {
		prefix := feed.Pods + namespace + "/"
		now.Prefixes, more = append(now.Prefixes, prefix), more || !before.Selects(prefix, nil)
	}
	if !more {
		return false // some that nobody asks about any more do no harm
	}
	slices.Sort(now.Prefixes)
	p.wanted.Store(&now)
	for _, f := range p.pods {
		f.Reread()
	}
	return true
}
