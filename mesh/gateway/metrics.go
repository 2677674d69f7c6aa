package gateway

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// limits are the upper bounds of the duration histogram's buckets, in seconds.
var limits = [...]float64{0.001, 0.005, 0.025, 0.1, 0.5, 2.5, 10, 60}

// counts holds the request metrics of one rule on one listener.
type counts struct {
	codes   atomic.Pointer[[]*codeCount] // there are few codes, so a slice is faster than a map
	mu      sync.Mutex                   // held to add a code
	buckets [len(limits) + 1]atomic.Uint64
	nanos   atomic.Int64
	rates   rates
}

type codeCount struct {
	code int
	n    atomic.Uint64
}

func (c *counts) add(code int, took time.Duration) {
	c.of(code).n.Add(1)
	seconds, i := took.Seconds(), 0
	for i < len(limits) && seconds > limits[i] {
		i++
	}
	c.buckets[i].Add(1)
	c.nanos.Add(int64(took))
}

func (c *counts) list() []*codeCount {
	if list := c.codes.Load(); list != nil {
		return *list
	}
	return nil
}

func (c *counts) of(code int) *codeCount {
	is := func(one *codeCount) bool { return one.code == code }
	if at := slices.IndexFunc(c.list(), is); at >= 0 {
		return c.list()[at]
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	list := c.list()
	if at := slices.IndexFunc(list, is); at >= 0 {
		return list[at]
	}
	made := &codeCount{code: code}
	longer := append(slices.Clip(list), made)
	c.codes.Store(&longer)
	return made
}

// place identifies a rule on a listener. An empty rule stands for the requests that matched no route.
type place struct{ listener, rule string }

// countsOf returns the metrics of a rule on a listener. They persist across tables.
func (g *Gateway) countsOf(listener, rule string) *counts {
	at := place{listener, rule}
	made, ok := g.counts[at]
	if !ok {
		made = new(counts)
		g.counts[at] = made
	}
	g.counted[at] = made
	return made
}

// WriteMetrics writes the counters in Prometheus' text format.
func (g *Gateway) WriteMetrics(to io.Writer) error {
	g.mu.Lock()
	all := maps.Clone(g.counts)
	g.mu.Unlock()
	places := slices.SortedFunc(maps.Keys(all), func(a, b place) int {
		return cmp.Or(strings.Compare(a.listener, b.listener), strings.Compare(a.rule, b.rule))
	})
	w := bufio.NewWriter(to)
	head := func(name, kind, help string) { fmt.Fprintf(w, "# HELP %s %s\n# TYPE %s %s\n", name, help, name, kind) }

	const requests = "shoal_gateway_requests_total"
	head(requests, "counter", "HTTP requests by listener, rule and status; an empty rule means that no route matched. 499: the client left.")
	for _, at := range places {
		for _, c := range all[at].list() {
			fmt.Fprintf(w, "%s{listener=%q,rule=%q,code=\"%d\"} %d\n", requests, at.listener, at.rule, c.code, c.n.Load())
		}
	}
	const seconds = "shoal_gateway_request_duration_seconds"
	head(seconds, "histogram", "Time from a request's headers to the end of its response.")
	for _, at := range places {
		c, sum := all[at], uint64(0)
		if len(c.list()) == 0 {
			continue
		}
		for i := range c.buckets {
			sum += c.buckets[i].Load()
			limit := "+Inf"
			if i < len(limits) {
				limit = strconv.FormatFloat(limits[i], 'g', -1, 64)
			}
			fmt.Fprintf(w, "%s_bucket{listener=%q,rule=%q,le=%q} %d\n", seconds, at.listener, at.rule, limit, sum)
		}
		fmt.Fprintf(w, "%s_sum{listener=%q,rule=%q} %g\n", seconds, at.listener, at.rule, time.Duration(c.nanos.Load()).Seconds())
		fmt.Fprintf(w, "%s_count{listener=%q,rule=%q} %d\n", seconds, at.listener, at.rule, sum)
	}
	single := func(name, kind, help string, value any) {
		head(name, kind, help)
		fmt.Fprintf(w, "%s %d\n", name, value)
	}
	connections := g.connections.snapshot()
	sessions := g.sessions.snapshot()
	single("shoal_gateway_connections", "gauge", "Open client connections.", connections.open+sessions.open)
	single("shoal_gateway_connection_limit", "gauge", "The current limit on client connections.", connections.limit)
	single("shoal_gateway_connection_limit_used", "gauge", "Connections and requests that count against the limit.", connections.used())
	single("shoal_gateway_connections_evicted_total", "counter", "Idle connections closed at the limit.", connections.evicted+sessions.evicted)
	single("shoal_gateway_connections_refused_total", "counter", "New connections refused at the limit.", connections.refused+sessions.refused)
	single("shoal_gateway_proxy_protocol_errors_total", "counter", "Connections with a missing, bad or stray PROXY header.", g.proxyErrors.Load())
	single("shoal_gateway_endpoint_ejections_total", "counter", "Ejections of endpoints that reset connections.", g.ejections.Load())
	return w.Flush()
}
