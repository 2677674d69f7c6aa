package keyring

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"shoal/peer/pki"
)

// Controllers read their keys at startup. They must restart when those keys change, and only then.
func TestWhileEndsWhenKeysChange(t *testing.T) {
	found := func() *pki.Cluster {
		cluster, err := pki.Found(time.Now(), netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16"))
		if err != nil {
			t.Fatal(err)
		}
		return cluster
	}
	first, second := found(), found()
	synctest.Test(t, func(t *testing.T) {
		var keys InUse
		keys.Begin(first)
		ended := make(chan error, 1)
		go func() {
			ended <- keys.While(t.Context(), func(ctx context.Context) error {
				<-ctx.Done()
				return ctx.Err()
			})
		}()
		synctest.Wait()
		if tokens, others := keys.Change(first); tokens || others {
			t.Errorf("the same keys are others: %t, %t", tokens, others)
		}
		synctest.Wait()
		select {
		case err := <-ended:
			t.Fatalf("ended with the same keys: %v", err)
		default:
		}
		if tokens, others := keys.Change(second); !tokens || !others || !keys.Are(second) {
			t.Errorf("other keys are the same: %t, %t", tokens, others)
		}
		if err := <-ended; !errors.Is(err, ErrChanged) {
			t.Errorf("%v, want %v", err, ErrChanged)
		}
	})
}
