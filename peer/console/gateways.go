package console

import (
	"context"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"

	"shoal/mesh/gateway/traffic"
	"shoal/peer/diagnose"
)

const (
	// gatewayTimeout bounds one round of requests to nodes.
	gatewayTimeout = 1500 * time.Millisecond
	nodesAtOnce    = 64
	// maxInspected bounds the pods whose sockets one round reads.
	maxInspected = 256
)

// askEach sends a request for each item, and returns the responses that arrive in time.
func askEach[T any](ctx context.Context, items []string, ask func(ctx context.Context, item string) (T, error)) map[string]T {
	ctx, cancel := context.WithTimeout(ctx, gatewayTimeout)
	defer cancel()
	responses := map[string]T{}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(nodesAtOnce)
	for _, item := range items {
		group.Go(func() error {
			if response, err := ask(ctx, item); err == nil {
				mu.Lock()
				defer mu.Unlock()
				responses[item] = response
			}
			return nil
		})
	}
	_ = group.Wait() // a missing response is the error
	return responses
}

// observeBackends collects the gateways' reports, and the sockets of pods. Nothing is sent unless a diagnosis is requested, nor if the
// cluster has neither routes nor pods to inspect.
func (c *Console) observeBackends(snapshot *diagnose.Snapshot) diagnose.Backends {
	nodes := snapshot.GatewayNodes()
	if len(nodes) == 0 && len(snapshot.Inspected(nil)) == 0 {
		return diagnose.Backends{}
	}
	return c.backends.get(3*gatewayTimeout, func(ctx context.Context) (backends diagnose.Backends) {
		counted := make(chan map[string][]traffic.ServerErrors, 1)
		go func() { counted <- askEach(ctx, nodes, c.Nodes.GatewayErrors) }()
		reports := askEach(ctx, nodes, c.Nodes.GatewayFailures)
		counts := <-counted
		for _, node := range nodes {
			failures, reported := reports[node]
			if !reported {
				backends.Unreported = append(backends.Unreported, node)
			}
			for _, failure := range failures {
				backends.Failures = append(backends.Failures, diagnose.BackendFailure{Failure: failure, Node: node})
			}
			backends.ServerErrors = append(backends.ServerErrors, counts[node]...)
		}
		backends.Listeners = c.listeners(ctx, snapshot.Inspected(backends.Failures))
		return backends
	})
}

// listeners reads the sockets of pods, by UID.
func (c *Console) listeners(ctx context.Context, pods []*corev1.Pod) map[string][]netip.AddrPort {
	var uids []string
	nodeOf := map[string]string{}
	for _, pod := range pods[:min(len(pods), maxInspected)] {
		uids = append(uids, string(pod.UID))
		nodeOf[string(pod.UID)] = pod.Spec.NodeName
	}
	return askEach(ctx, uids, func(ctx context.Context, uid string) ([]netip.AddrPort, error) {
		return c.Nodes.Listeners(ctx, nodeOf[uid], uid)
	})
}

// Requests are those that all gateways have served for an app in the last hour.
type Requests struct {
	// Minutes has one entry per minute. The last one is not over yet.
	Minutes []traffic.Minute `json:"minutes"`
	// Unreported counts the gateways that are missing from the sums. Nodes names them, for a user who may list nodes.
	Unreported int      `json:"unreported,omitempty"`
	Nodes      []string `json:"nodes,omitempty"`
}

func (q *question) requests() (any, error) {
	app, _, whole, err := q.findApp()
	if err != nil {
		return nil, err
	}
	if !q.mayMeasure("pods", app.Namespace) {
		return nil, q.forbidden("overview", fmt.Sprintf("list pods.metrics.k8s.io in the namespace %q", app.Namespace))
	}
	out := Requests{Minutes: make([]traffic.Minute, traffic.Window)}
	first := q.Host.Now().Time().Unix()/60 - traffic.Window + 1
	for i := range out.Minutes {
		out.Minutes[i].Start = first + int64(i)
	}
	routes := app.Routes()
	if len(routes) == 0 {
		return out, nil
	}
	nodes := whole.GatewayNodes()
	reports := askEach(q.ctx, nodes, func(ctx context.Context, node string) ([]traffic.Minute, error) {
		return q.Nodes.GatewayRequests(ctx, node, routes)
	})
	for _, node := range nodes {
		minutes, reported := reports[node]
		if !reported {
			out.Unreported++
			if q.mayKind(diagnose.Nodes, "") {
				out.Nodes = append(out.Nodes, node)
			}
		}
		for _, m := range minutes {
			if i := min(m.Start-first, traffic.Window-1); i >= 0 { // another node's clock may be ahead
				out.Minutes[i].Requests += m.Requests
				out.Minutes[i].Errors += m.Errors
			}
		}
	}
	return out, nil
}
