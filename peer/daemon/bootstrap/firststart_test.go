package bootstrap

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"shoal/internal/rules/protocol"
	"shoal/peer/daemon/config"
	"shoal/peer/pki"
	"shoal/peer/pki/kube"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/wire/adminapi"
)

// The versions of two releases, neither of which announces a level outside gossip.
const version06, version07 = "5825ebf", "e87ba6d"

// released starts a peer that only says hello, on one service and as the given version. It returns the address.
func (c *cluster) released(name, version, service string) string {
	link := c.open(must(must(pki.Prepare(c.t.TempDir())).Found(time.Now(), c.first.self.Cluster(), name, nil)))
	listener := must(link.ListenFor(service, transport.Anyone))
	mux := http.NewServeMux()
	mux.HandleFunc("GET /hello", func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(pki.Hello{Name: name, Version: version, Time: time.Now()}) // the caller reports a failure
	})
	c.run(func(ctx context.Context) error { return transport.Serve(ctx, listener, mux, quiet) })
	return link.Addr().String()
}

// upgraded returns a full peer's host whose data directory was last used by an earlier release, and which knows these other peers.
func (c *cluster) upgraded(seeds ...string) config.Config {
	cfg := c.host("beta")
	cfg.Token = c.token(c.first, kube.TokenSecret)
	must(c.start(cfg))
	check(c.t, os.Remove(filepath.Join(cfg.DataDir, "level")))
	check(c.t, cfg.Dir().SaveSeeds(seeds))
	return cfg
}

func wantRefusal(t *testing.T, err error, name string) {
	t.Helper()
	if !errors.As(err, new(Final)) || !strings.Contains(err.Error(), name+" runs 0.6 or earlier") {
		t.Fatalf("got %v, want a final refusal of %s", err, name)
	}
}

func TestFirstStartRefusesALiveOldPeer(t *testing.T) {
	for _, service := range []string{pki.ReturnService, pki.JoinService} {
		t.Run(service, func(t *testing.T) {
			c := newCluster(t)
			cfg := c.upgraded(c.released("last", version07, service), c.released("old", version06, service))
			before := must(cfg.Dir().Incarnation())
			for range 2 {
				_, err := c.start(cfg)
				wantRefusal(t, err, "old")
			}
			if after := must(cfg.Dir().Incarnation()); after != before {
				t.Errorf("the refused start raised the incarnation from %d to %d", before, after)
			}
			check(t, cfg.Dir().NoteLevel(protocol.Current))
			if _, err := c.start(cfg); err != nil {
				t.Errorf("an old peer that returns keeps this one from restarting: %v", err)
			}
		})
	}
}

func TestFirstStartAsksGuestsWithOldRecords(t *testing.T) {
	c := newCluster(t)
	guest, _ := c.guest("edge")
	must(c.records.ChangeGuest(t.Context(), guest.Self.ID, func(r *pki.PeerRecord) { r.Level, r.Version = 0, version06 }))
	cfg := c.upgraded(c.released("last", version07, pki.ReturnService))
	e := must(c.start(cfg))
	for _, guest := range []struct {
		version string // empty if it is down
		refused bool
	}{{version06, true}, {version07, false}, {"", false}} {
		check(t, cfg.Dir().NoteLevel(protocol.Oldest))
		var guests records.Guests
		c.run(func(ctx context.Context) error { return guests.Run(ctx, c.records) })
		err := e.RefuseOldGuests(t.Context(), &guests, func(_ context.Context, _, _ string, _, response any) error {
			if guest.version == "" {
				return errors.New("unreachable")
			}
			response.(*adminapi.Running).Version = guest.version
			return nil
		})
		if guest.refused {
			wantRefusal(t, err, "edge")
		} else {
			check(t, err)
		}
		if e.isFirstStart() != guest.refused {
			t.Errorf("a guest of version %q: the next start checks again: %t", guest.version, e.isFirstStart())
		}
	}
}

func TestJoinRefusesAnOldCluster(t *testing.T) {
	c := newCluster(t)
	cfg := c.host("beta")
	cfg.Addresses = []string{c.released("old", version06, pki.JoinService)}
	_, err := c.start(cfg)
	wantRefusal(t, err, "old")
}
