package access

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestOpenRequestsAreRecheckedPeriodically(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		open := newOpenRequests(t.Context())
		var checks, closed atomic.Int32
		var withdrawn atomic.Bool
		token := &credential{id: "token", revoked: func() bool { return false }, withdrawn: func(context.Context) bool {
			checks.Add(1)
			return withdrawn.Load()
		}}
		hanging := &credential{id: "hanging", revoked: token.revoked, withdrawn: func(ctx context.Context) bool {
			<-ctx.Done()
			return true
		}}
		removals := []func(){open.add(&openRequest{credential: hanging, close: func() { t.Error("a timeout closed a request") }}, true)}
		for range 3 {
			removals = append(removals, open.add(&openRequest{credential: token, close: func() { closed.Add(1) }}, true))
		}
		round := func(wantChecks, wantClosed int32) {
			t.Helper()
			time.Sleep(recheckInterval + recheckTimeout)
			synctest.Wait()
			if checks.Load() != wantChecks || closed.Load() != wantClosed {
				t.Errorf("%d checks closed %d requests, want %d and %d", checks.Load(), closed.Load(), wantChecks, wantClosed)
			}
		}
		round(1, 0)
		withdrawn.Store(true)
		round(2, 3)
		for _, remove := range removals {
			remove()
		}
		round(2, 3)
		if open.scheduled {
			t.Error("a timer runs without open requests")
		}
	})
}
