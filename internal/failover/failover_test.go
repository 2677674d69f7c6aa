package failover

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestFirst(t *testing.T) {
	type server struct {
		name   string
		delay  time.Duration
		passes bool
	}
	const limit = 10 * time.Second
	silent := server{delay: time.Hour, passes: true}
	for name, test := range map[string]struct {
		servers []server
		want    string
		took    time.Duration
	}{
		"the first is in time": {[]server{{"a", 900 * time.Millisecond, true}, {"b", 0, true}}, "a", 900 * time.Millisecond},
		"the first is late":    {[]server{{"a", 2 * time.Second, true}, {"b", 5 * time.Second, true}}, "a", 2 * time.Second},
		"the first fails":      {[]server{{"a", 0, false}, {"b", 0, true}}, "b", 0},
		"two are silent":       {[]server{silent, silent, {"c", 0, true}}, "c", 2 * time.Second},
		"all fail":             {[]server{{"a", 3 * time.Second, false}, {"b", 0, false}}, "", 3 * time.Second},
		"all are silent":       {[]server{silent, silent}, "", limit},
		"there is none":        {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), limit)
				defer cancel()
				begun := time.Now()
				got, found := First(ctx, test.servers, func(int) time.Duration { return time.Second }, func(ctx context.Context, s server) bool {
					select {
					case <-time.After(s.delay):
						return s.passes
					case <-ctx.Done():
						return false
					}
				})
				if took := time.Since(begun); got.name != test.want || found != (test.want != "") || took != test.took {
					t.Errorf("got %q, %t after %s; want %q after %s", got.name, found, took, test.want, test.took)
				}
			})
		})
	}
}
