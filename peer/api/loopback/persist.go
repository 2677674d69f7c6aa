package loopback

import (
	"context"
	"log/slog"
	"time"

	"shoal/internal/sleep"
)

// Persist repeats do until it succeeds or ctx ends.
func Persist(ctx context.Context, log *slog.Logger, what string, do func(context.Context) error) {
	retry := sleep.Backoff{First: 50 * time.Millisecond, Max: 5 * time.Second}
	for {
		err := do(ctx)
		if err == nil {
			return
		}
		if ctx.Err() != nil {
			return
		}
		pause := retry.Next()
		if pause > time.Second {
			log.Warn("not done yet, will try again", "what", what, "error", err, "in", pause)
		}
		if sleep.For(ctx, pause) != nil {
			return
		}
	}
}
