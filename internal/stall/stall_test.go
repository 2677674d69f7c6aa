package stall

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchAbandonsOnlyStalledWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, hung := time.Now(), make(chan struct{})
		defer close(hung)
		_, err := Watch(t.Context(), func(_ context.Context, progress func()) (int, error) {
			for range 100 {
				time.Sleep(Timeout / 2)
				progress()
			}
			<-hung // as a system call does, whatever the context says
			return 0, nil
		})
		if took := time.Since(start); err == nil || took != 51*Timeout {
			t.Errorf("after %s: %v", took, err)
		}
	})
}
