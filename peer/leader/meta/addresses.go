package meta

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"shoal/consensus"
	"shoal/internal/rules/guest"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/placement"
	balancing "shoal/placement/endpoints"
	"shoal/placement/pool"
)

// Addresses allocates from the LoadBalancer IP pool. It runs on the meta leader, because the allocation records are in the meta shard. The records
// themselves prevent a double allocation.
type Addresses struct {
	Host    *consensus.Host
	Records *records.Records
	// Given is this peer's view of the pool and its allocations. Balancers are the LoadBalancer Services of all shards.
	Given     *feed.Latest[records.Addresses]
	Balancers *feed.Latest[[]*corev1.Service]
	// Others are further claims for addresses, or nil. Refused publishes why a claim got no address.
	Others  *feed.Latest[[]pool.Claim]
	Refused *feed.Latest[map[pool.Owner]string]
	// Current reports whether Balancers and Others have all claims of a namespace. The addresses of other namespaces are not released.
	Current func(ctx context.Context, namespace string) bool
	// Event records why a Service has no address, or not the requested one.
	Event func(placement.Event)
	Log   *slog.Logger

	queue    *feed.Queue
	hosts    map[string]host // by node
	idle     map[netip.Addr]time.Time
	reported map[pool.Owner]string
}

type host struct {
	addresses []string
	guest     bool
}

const (
	// idleFor is how long an address must be unclaimed before it is released, because this peer's view of other shards can lag.
	idleFor    = 3 * time.Second
	retryAfter = time.Second
	// reportInterval is how often events are repeated. They expire after an hour, and `peer why` takes its explanation from them.
	reportInterval = 30 * time.Minute
)

// Run allocates until ctx is canceled.
func (a *Addresses) Run(ctx context.Context) error {
	a.queue, a.hosts, a.idle, a.reported = feed.NewQueue(), map[string]host{}, map[netip.Addr]time.Time{}, map[pool.Owner]string{}
	defer a.Given.Follow(a.queue)()
	defer a.Balancers.Follow(a.queue)()
	if a.Others != nil {
		defer a.Others.Follow(a.queue)()
	}
	group, ctx := errgroup.WithContext(ctx)
	nodes := &feed.Feed{Host: a.Host, Shard: consensus.MetaShard, Prefix: feed.Nodes, Log: a.Log, Apply: a.queue.From(consensus.MetaShard, feed.Nodes)}
	group.Go(func() error { return nodes.Run(ctx) })
	group.Go(func() error {
		repeat := time.NewTicker(reportInterval)
		defer repeat.Stop()
		for {
			select {
			case <-ctx.Done():
				return nil
			case <-repeat.C:
				clear(a.reported)
			case <-a.queue.Woken():
			}
			if wait := a.turn(ctx, time.Now()); wait > 0 {
				time.AfterFunc(wait, a.queue.Wake)
			}
		}
	})
	return group.Wait()
}

// turn allocates and releases addresses. It returns the delay until the next turn; 0 means until something changes.
func (a *Addresses) turn(ctx context.Context, now time.Time) time.Duration {
	for _, c := range a.queue.Take() {
		node, is := c.Object.(*corev1.Node)
		if !is {
			continue
		}
		if c.Gone {
			delete(a.hosts, node.Name)
		} else {
			a.hosts[node.Name] = host{placement.NodeAddresses(node), guest.Is(node)}
		}
	}
	services, version := a.Balancers.Get()
	given, known := a.Given.Get()
	var others []pool.Claim
	if a.Others != nil {
		var told int
		if others, told = a.Others.Get(); told == 0 {
			return 0
		}
	}
	if version == 0 || known == 0 || !a.queue.ListTaken(consensus.MetaShard, feed.Nodes) {
		return 0
	}
	state := a.state(services, others, given)
	state.Now = now
	plan := pool.Assign(state)
	again := plan.HeldBack
	for address, allocation := range plan.Give {
		if err := a.Records.AddressBook().Allocate(ctx, address, state.Taken[address], allocation); err != nil {
			a.Log.Info("could not allocate an address, trying again", "address", address, "to", allocation.Owners(), "error", err)
			again = true
		}
	}
	for address, rest := range plan.LetGo {
		mayStillClaim := func(o pool.Owner) bool { return !rest.Has(o) && o != pool.Ingresses && !a.Current(ctx, o.Namespace) }
		if slices.ContainsFunc(state.Taken[address].Owners(), mayStillClaim) {
			delete(plan.LetGo, address)
			again = true
		}
	}
	wait := a.release(ctx, plan.LetGo, given, now)
	a.report(services, plan, len(given.Pool) > 0)
	if again {
		return retryAfter
	}
	return wait
}

func (a *Addresses) state(services []*corev1.Service, others []pool.Claim, given records.Addresses) pool.State {
	s := pool.State{Pool: given.Pool, Hosts: map[netip.Addr]string{}, Taken: map[netip.Addr]pool.Allocation{}}
	for node, host := range a.hosts {
		for _, text := range host.addresses {
			address, err := netip.ParseAddr(text)
			// A guest can report any address, and must not take one from a Service.
			if _, taken := given.Given[address]; err == nil && (!taken || !host.guest) {
				s.Hosts[address] = node
			}
		}
	}
	for address, record := range given.Given {
		s.Taken[address] = record.Allocation
	}
	if len(given.Pool) == 0 {
		return s
	}
	s.Claim = append(balancing.Claims(services, given.ByOwner(), s.Hosts), others...)
	for _, address := range given.Ingress {
		s.Claim = append(s.Claim, pool.Claim{Owner: pool.Ingresses, Family: pool.FamilyOf(address), Wish: address.String()})
	}
	return s
}

// release removes the owners that have not claimed an address for idleFor, and returns the delay until the next removal may be due. idle has
// the allocations without those owners.
func (a *Addresses) release(ctx context.Context, idle map[netip.Addr]pool.Allocation, given records.Addresses, now time.Time) (wait time.Duration) {
	for address := range a.idle {
		if _, stillIdle := idle[address]; !stillIdle {
			delete(a.idle, address)
		}
	}
	for address, rest := range idle {
		since, known := a.idle[address]
		if !known {
			since = now
			a.idle[address] = now
		}
		left := idleFor - now.Sub(since)
		if left <= 0 {
			left = retryAfter
			if err := a.Records.AddressBook().Allocate(ctx, address, given.Given[address].Allocation, rest); err != nil {
				a.Log.Info("could not release an address, trying again", "address", address, "error", err)
			}
		}
		if wait == 0 || left < wait {
			wait = left
		}
	}
	return wait
}

// report records one event for each Service that gets no address, or not all that it requests. Without a pool, the Service's shard does that.
func (a *Addresses) report(services []*corev1.Service, plan pool.Plan, pooled bool) {
	if before, _ := a.Refused.Get(); !maps.Equal(before, plan.Refused) {
		a.Refused.Set(plan.Refused)
	}
	reported := map[pool.Owner]string{}
	for _, svc := range services {
		owner := pool.Owner{Kind: balancing.ServiceKind, Namespace: svc.Namespace, Name: svc.Name}
		event := balancing.Unassigned(svc, plan.Kept[owner])
		if reason := plan.Refused[owner]; reason != "" {
			event = balancing.Unbalanced(svc, reason)
		} else if event.Message == "" && pooled && svc.Spec.LoadBalancerClass == nil {
			event.Message = balancing.Surplus(svc)
		}
		if event.Message == "" {
			continue
		}
		reported[owner] = event.Message
		if a.reported[owner] != event.Message {
			a.Event(event)
		}
	}
	a.reported = reported
}
