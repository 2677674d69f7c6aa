package fleet

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// TestFarHostLeadsNothing also shows that a short delay moves no leader, and that a host leads again when it is near.
func TestFarHostLeadsNothing(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(Epoch))
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		f := Open(dir, 1, peerLog)
		defer f.Close()
		if err := f.Grow(ctx, 3); err != nil {
			t.Fatal(err)
		}
		host := f.Machines()[2]
		leads := func() error {
			if leadsNothing(f, host) == nil {
				return errors.New("it leads nothing")
			}
			return nil
		}
		holds := func(span time.Duration, what string, check func() error) {
			for end := time.Now().Add(span); time.Now().Before(end); time.Sleep(time.Second) {
				if err := check(); err != nil {
					t.Fatalf("%s: %v", what, err)
				}
			}
		}
		until(t, time.Minute, "the host leads its share", leads)
		f.Network.Slow(host.Address, 25*time.Millisecond)
		holds(30*time.Second, "after a short delay", leads)
		until(t, 45*time.Second, "the far host hands over", func() error { return leadsNothing(f, host) })
		holds(20*time.Second, "while it is far", func() error { return leadsNothing(f, host) })
		f.Network.Slow(host.Address, 0)
		until(t, time.Minute, "the host leads again", leads)
	})
}
