package transport

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"shoal/peer/pki"
)

// replaceCA rotates a cluster's CA until the old one is no longer trusted.
func replaceCA(t *testing.T, cluster *pki.Cluster, now time.Time) *pki.Cluster {
	t.Helper()
	next, err := cluster.Begin(pki.KeyCA, now)
	for err == nil && next.Turn(pki.KeyCA).Phase != pki.Settled {
		now = now.Add(time.Minute)
		next, err = next.Hurry(pki.KeyCA).Next(pki.KeyCA, now)
	}
	if err != nil {
		t.Fatal(err)
	}
	return next
}

// knownPeer is the only peer in the cluster's records.
type knownPeer string

func (p knownPeer) OnRecord(_ context.Context, id string) error {
	if id != string(p) {
		return pki.RemovedRefusal(id)
	}
	return nil
}

func (knownPeer) Standing(context.Context, string, netip.Addr) pki.Standing {
	return pki.Standing{Incarnation: 7}
}
func (knownPeer) Now() time.Time { return time.Now() }

// A host returns after its CA was replaced, so its certificate is no longer valid. It may only fetch the cluster's keys, and only if it is in the
// cluster's records. After that it is a normal peer.
func TestReturnAfterCARotation(t *testing.T) {
	cluster, book := newCluster(t), &addressBook{addresses: map[string]string{}}
	sleeper, stranger := member(t, cluster, "sleeper", time.Now().AddDate(0, -11, 0)), member(t, cluster, "stranger", time.Now())
	awake := member(t, cluster, "awake", time.Now())
	if _, err := awake.Adopt(time.Now(), replaceCA(t, cluster, time.Now())); err != nil {
		t.Fatal(err)
	}
	home := open(t, awake, book, func(c *Config) {
		c.Refuse = func(peer pki.PeerCertificate) error { // a removed peer only learns that it was removed
			if peer.PeerID == stranger.ID {
				return errors.New("it was removed")
			}
			return nil
		}
	})
	echo(t, home, "raft")
	listener, err := home.ListenFor(pki.ReturnService, AnyKey)
	if err != nil {
		t.Fatal(err)
	}
	server := &pki.ReturnServer{Peer: awake, Version: "v", Caller: Caller, Clock: knownPeer(sleeper.ID), Known: knownPeer(sleeper.ID),
		Logger: slog.New(slog.DiscardHandler)}
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- Serve(ctx, listener, server.Handler(), slog.New(slog.DiscardHandler)) }()
	defer func() {
		cancel()
		if err := <-served; err != nil {
			t.Error(err)
		}
	}()
	back := open(t, sleeper, book, nil)
	if conn, err := back.Dial(t.Context(), awake.ID, "raft"); err == nil {
		if line, err := roundTrip(conn, "hello"); err == nil {
			t.Errorf("a peer with an outdated certificate got a response: %s", line)
		}
		_ = conn.Close()
	}
	address := home.Addr().String()
	if _, err := stranger.Returned(t.Context(), nil, address, pki.Token{}); !pki.Removed(err) ||
		!strings.Contains(err.Error(), "join again") {
		t.Errorf("a peer without a record: %v", err)
	}
	state, err := sleeper.Returned(t.Context(), nil, address, pki.Token{})
	if err != nil {
		t.Fatal(err)
	}
	if state.Incarnation != 7 || state.Time.IsZero() {
		t.Errorf("the standing is %+v", state.Standing)
	}
	if _, err := sleeper.Adopt(time.Now(), state.Cluster); err != nil {
		t.Fatal(err)
	}
	conn, err := back.Dial(t.Context(), awake.ID, "raft")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if line, err := roundTrip(conn, "hello"); err != nil || line != sleeper.ID+" hello" {
		t.Errorf("%q, %v", line, err)
	}

	// After a CA is compromised, only a token establishes trust in the new one.
	if _, err := awake.Adopt(time.Now(), replaceCA(t, awake.Cluster().Condemn(), time.Now())); err != nil {
		t.Fatal(err)
	}
	if _, err := sleeper.Returned(t.Context(), nil, address, pki.Token{}); !errors.Is(err, pki.ErrForeignCluster) {
		t.Errorf("an untrusted CA: %v", err)
	}
	if state, err = sleeper.Returned(t.Context(), nil, address, pki.Token{Pin: awake.Cluster().Pin()}); err != nil ||
		state.Cluster.Generation != awake.Cluster().Generation {
		t.Errorf("with a token: %v", err)
	}
}

// EndRefused closes the open connections of a revoked peer, and no others.
func TestEndRefused(t *testing.T) {
	cluster, book := newCluster(t), &addressBook{addresses: map[string]string{}}
	refused := ""
	home := open(t, member(t, cluster, "home", time.Now()), book, func(c *Config) {
		c.Refuse = func(peer pki.PeerCertificate) error {
			if peer.PeerID == refused {
				return errors.New("it was removed")
			}
			return nil
		}
	})
	echo(t, home, "raft")
	good, bad := open(t, member(t, cluster, "good", time.Now()), book, nil), open(t, member(t, cluster, "bad", time.Now()), book, nil)
	for _, l := range []*Link{good, bad} {
		conn, err := l.Dial(t.Context(), home.config.Identity.ID, "raft")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := roundTrip(conn, "before"); err != nil {
			t.Fatal(err)
		}
		refused = bad.config.Identity.ID
		home.EndRefused()
		if _, err := roundTrip(conn, "after"); (err == nil) != (l == good) {
			t.Errorf("%s: %v", l.config.Identity.Name, err)
		}
		refused = ""
	}
}
