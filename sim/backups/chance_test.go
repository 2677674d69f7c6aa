package backups

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

type actorKey struct{}

// actingAs labels a context with the component that uses it.
func actingAs(ctx context.Context, actor string) context.Context {
	return context.WithValue(ctx, actorKey{}, actor)
}

// chance provides the randomness for faults and delays. With one shared generator, goroutine scheduling would decide which operation gets which
// value.
type chance struct {
	seed     uint64
	mu       sync.Mutex
	attempts map[string]int
}

func newChance(seed uint64) *chance { return &chance{seed: seed, attempts: map[string]int{}} }

// of returns a generator that depends only on the seed, the actor, the operation, and how often that actor has attempted that operation.
func (c *chance) of(ctx context.Context, operation string) *rand.Rand {
	key := fmt.Sprintln(c.seed, ctx.Value(actorKey{}), operation)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.attempts[key]++
	return rand.New(rand.NewChaCha8(sha256.Sum256(fmt.Append(nil, key, c.attempts[key]))))
}

// lag sleeps for up to a millisecond. It keeps the timers of different goroutines apart: synctest fires those of one instant in random order.
func lag(random *rand.Rand) { time.Sleep(1 + time.Duration(random.Int64N(int64(time.Millisecond)))) }

// spawn runs an actor after a lag.
func (c *chance) spawn(ctx context.Context, actor string, run func(context.Context)) {
	ctx = actingAs(ctx, actor)
	random := c.of(ctx, "start")
	go func() {
		lag(random)
		run(ctx)
	}()
}
