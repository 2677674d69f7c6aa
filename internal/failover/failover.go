// Package failover chooses one of several equivalent servers, for the command line and the web UI's proxy.
package failover

import (
	"context"
	"time"
)

// First probes servers in order and returns the first that passes. The probe of servers[i+1] starts headStart(i) after that of servers[i], or
// as soon as any probe fails. found is false if all probes fail or ctx ends. Probes that still run when First returns are cancelled.
func First[T any](ctx context.Context, servers []T, headStart func(i int) time.Duration, probe func(context.Context, T) bool) (_ T, found bool) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	passed := make(chan T, len(servers))
	failed := make(chan struct{}, len(servers))
	for started, failures := 0, 0; failures < len(servers) && ctx.Err() == nil; {
		var next <-chan time.Time
		if started < len(servers) {
			server := servers[started]
			go func() {
				if probe(ctx, server) {
					passed <- server
				} else {
					failed <- struct{}{}
				}
			}()
			next = time.After(headStart(started))
			started++
		}
		select {
		case server := <-passed:
			return server, true
		case <-failed:
			failures++
		case <-next:
		case <-ctx.Done():
		}
	}
	var none T
	return none, false
}
