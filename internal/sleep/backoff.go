package sleep

import (
	"context"
	"math/rand/v2"
	"time"
)

// Backoff paces the retries of a request to another host. The pause doubles from First up to Max, with jitter: hosts that failed together must
// not retry together. It is for one goroutine.
type Backoff struct {
	First, Max time.Duration

	bound time.Duration // of the last pause; 0 before the first
}

// Next returns the next pause.
func (b *Backoff) Next() time.Duration {
	b.bound = min(max(2*b.bound, b.First), b.Max)
	return Jitter(b.bound)
}

// Wait sleeps for the next pause. It returns the context's error if ctx ends first.
func (b *Backoff) Wait(ctx context.Context) error { return For(ctx, b.Next()) }

// Reset makes the next pause the first again.
func (b *Backoff) Reset() { b.bound = 0 }

// Jitter returns a random duration between half of d and d.
func Jitter(d time.Duration) time.Duration { return d - rand.N(d/2+1) }
