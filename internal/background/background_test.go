package background

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestPanicEndsTheGoroutinesAndContinues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended := false
		defer func() {
			if cause := recover(); cause != "bug" || !ended {
				t.Errorf("recovered %v, and the goroutine has ended: %t", cause, ended)
			}
		}()
		ctx, group := New(t.Context())
		defer group.Stop()
		group.Go(func() {
			<-ctx.Done()
			time.Sleep(time.Second)
			ended = true
		})
		panic("bug")
	})
}
