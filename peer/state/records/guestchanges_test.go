package records

import (
	"net/netip"
	"strings"
	"testing"

	"shoal/consensus"
	"shoal/peer/pki"
	"shoal/peer/wire/storekey"
)

// For 0.7: it refuses guests while a peer's record lacks the field, and warns of a guest's record without it.
func TestPeerRecordsSuitTheLastRelease(t *testing.T) {
	b, ctx := newBook(t, "full", "demoted"), t.Context()
	for _, name := range []string{"guest", "promoted"} {
		_, err := b.RegisterGuest(ctx, pki.PeerRecord{PeerID: name, Name: name, Guest: true}, netip.MustParsePrefix("10.42.0.0/16"))
		b.must(err)
	}
	_, err := b.ChangeGuest(ctx, "promoted", func(record *pki.PeerRecord) { *record = pki.PeerRecord{PeerID: "promoted", Name: "promoted"} })
	b.must(err)
	b.must(b.Demote(ctx, "demoted", pki.PeerRecord{PeerID: "successor", Name: "demoted", Guest: true}))
	for _, key := range []string{storekey.Peers + "full", storekey.Peers + "promoted", storekey.Guests + "guest", storekey.Guests + "successor"} {
		kv, _, err := b.get(ctx, key, consensus.Linearizable)
		if err != nil || !strings.Contains(string(kv.Value), `"SupportsGuests":true`) {
			t.Errorf("%s is %s (%v)", key, kv.Value, err)
		}
	}
}
