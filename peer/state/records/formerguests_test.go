package records

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/internal/testkit/polling"
	"shoal/peer/pki"
	"shoal/peer/wire/storekey"
)

// TestRecordsOfFormerGuestsExpire writes records with a clock in the past, so that the store's own sweep finds them expired.
func TestRecordsOfFormerGuestsExpire(t *testing.T) {
	ctx := t.Context()
	host := consensustest.NewHost(t, 1)
	ago := func(days int) *Records {
		return New(host, func() time.Time { return time.Now().AddDate(0, 0, -days) })
	}
	check := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	now := ago(0)
	join := func(id, name string) {
		t.Helper()
		_, err := now.RegisterGuest(ctx, pki.PeerRecord{PeerID: id, Name: name, Guest: true}, netip.MustParsePrefix("10.32.0.0/12"))
		check(err, now.NoteServedSecret(ctx, name, "shop", "of-"+id))
	}
	for name, days := range map[string]int{"recent": 89, "old": 366, "ancient": 401, "reused": 401} {
		join(name, name)
		check(ago(days).RemovePeer(ctx, name, name))
	}
	join("successor", "reused")
	check(now.Register(ctx, nil, pki.PeerRecord{PeerID: "full", Name: "full"}), ago(4000).RemovePeer(ctx, "full", "full"))

	want := map[string][]string{
		storekey.FormerGuests: {"recent"},
		storekey.Revoked:      {"full", "old", "recent"},
		storekey.Served:       {"recent/shop/of-recent", "reused/shop/of-reused", "reused/shop/of-successor"},
	}
	polling.Soon(t, "the expired records are deleted", func(ctx context.Context) error {
		check(now.forgetOrphanedSecrets(ctx))
		for prefix, names := range want {
			stored, err := ago(5000).list(ctx, prefix, consensus.Linearizable) // by that clock nothing has expired
			if got := slices.Sorted(maps.Keys(stored)); err != nil || !slices.Equal(got, names) {
				return errors.Join(err, fmt.Errorf("%s has %v, want %v", prefix, got, names))
			}
		}
		return nil
	})
}

func TestServedSecretsKeepTheNewestDeletedOnes(t *testing.T) {
	ctx := t.Context()
	r := New(consensustest.NewHost(t, 1), time.Now)
	for guest, secrets := range map[string][]string{"busy": {"db", "job-9", "job-8", "job-7", "job-6"}, "idle": {"job-9", "job-8"}} {
		_, err := r.RegisterGuest(ctx, pki.PeerRecord{PeerID: guest, Name: guest, Guest: true}, netip.MustParsePrefix("10.32.0.0/12"))
		for _, name := range secrets {
			err = errors.Join(err, r.NoteServedSecret(ctx, guest, "shop", name))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if err := r.trimServedSecrets(ctx, 2, func(_ context.Context, _, name string) (bool, error) { return name == "db", nil }); err != nil {
			t.Fatal(err)
		}
	}
	for guest, want := range map[string][]string{
		"busy": {"shop/db", "shop/job-6", "shop/job-7", servedOmitted},
		"idle": {"shop/job-8", "shop/job-9"},
	} {
		if got, err := r.ServedSecrets(ctx, guest); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s was served %q, want %q: %v", guest, got, want, err)
		}
	}
}
