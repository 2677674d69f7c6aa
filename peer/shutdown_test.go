package peer

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestShutdownHasADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		blocked, failure := make(chan struct{}), errors.New("the disk has failed")
		defer close(blocked)
		ctx, cancel := context.WithCancelCause(t.Context())
		time.AfterFunc(time.Hour, func() { cancel(failure) })
		begun := time.Now()
		err := awaitStop(ctx, "the node", func() error { <-blocked; return nil })
		if took := time.Since(begun); took != time.Hour+stopTimeout || !errors.Is(err, failure) || !strings.Contains(err.Error(), "did not stop") {
			t.Errorf("after %s: %v", took, err)
		}
		if err := awaitStop(ctx, "the node", func() error { time.Sleep(stopTimeout - time.Second); return nil }); err != nil {
			t.Errorf("a slow stop: %v", err)
		}
	})
}
