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

// replaceCA takes a cluster through the replacement of its CA, as far as no old one counts.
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

// knownPeer is the only one on record.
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

// TestAHostThatWasOffForAYear: its certificate has ended and its CA is no more. It may do one thing, get the cluster's keys, and that only if it is
// on record. Then it is a peer like the others.
func TestAHostThatWasOffForAYear(t *testing.T) {
	cluster, where := found(t), &book{addresses: map[string]string{}}
	sleeper, stranger := member(t, cluster, "sleeper", time.Now().AddDate(0, -11, 0)), member(t, cluster, "stranger", time.Now())
	awake := member(t, cluster, "awake", time.Now())
	if _, err := awake.Adopt(time.Now(), replaceCA(t, cluster, time.Now())); err != nil {
		t.Fatal(err)
	}
	home := open(t, awake, where, func(c *Config) {
		c.Refuse = func(peer pki.PeerCertificate) error { // who was removed is told so, and has nothing else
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
	back := open(t, sleeper, where, nil)
	if conn, err := back.Dial(t.Context(), awake.ID, "raft"); err == nil {
		if said, err := ask(conn, "hello"); err == nil {
			t.Errorf("with an ended certificate it is answered: %s", said)
		}
		_ = conn.Close()
	}
	address := home.Addr().String()
	if _, err := stranger.Returned(t.Context(), nil, address, pki.Token{}); !pki.Removed(err) ||
		!strings.Contains(err.Error(), "join again") {
		t.Errorf("who is not on record: %v", err)
	}
	told, err := sleeper.Returned(t.Context(), nil, address, pki.Token{})
	if err != nil {
		t.Fatal(err)
	}
	if told.Incarnation != 7 || told.Time.IsZero() {
		t.Errorf("it is told %+v", told.Standing)
	}
	if _, err := sleeper.Adopt(time.Now(), told.Cluster); err != nil {
		t.Fatal(err)
	}
	conn, err := back.Dial(t.Context(), awake.ID, "raft")
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if said, err := ask(conn, "hello"); err != nil || said != sleeper.ID+" hello" {
		t.Errorf("%q, %v", said, err)
	}

	// After a theft nothing leads from the old CA to the new one but a token.
	if _, err := awake.Adopt(time.Now(), replaceCA(t, awake.Cluster().Condemn(), time.Now())); err != nil {
		t.Fatal(err)
	}
	if _, err := sleeper.Returned(t.Context(), nil, address, pki.Token{}); !errors.Is(err, pki.ErrForeignCluster) {
		t.Errorf("a CA that nobody vouches for: %v", err)
	}
	if told, err = sleeper.Returned(t.Context(), nil, address, pki.Token{Pin: awake.Cluster().Pin()}); err != nil ||
		told.Cluster.Generation != awake.Cluster().Generation {
		t.Errorf("with a token: %v", err)
	}
}

// TestConnectionsOfTheRefusedEnd: those that are open when a peer is shut out, and no others.
func TestConnectionsOfTheRefusedEnd(t *testing.T) {
	cluster, where := found(t), &book{addresses: map[string]string{}}
	refused := ""
	home := open(t, member(t, cluster, "home", time.Now()), where, func(c *Config) {
		c.Refuse = func(peer pki.PeerCertificate) error {
			if peer.PeerID == refused {
				return errors.New("it was removed")
			}
			return nil
		}
	})
	echo(t, home, "raft")
	good, bad := open(t, member(t, cluster, "good", time.Now()), where, nil), open(t, member(t, cluster, "bad", time.Now()), where, nil)
	for _, l := range []*Link{good, bad} {
		conn, err := l.Dial(t.Context(), home.config.Identity.ID, "raft")
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := ask(conn, "before"); err != nil {
			t.Fatal(err)
		}
		refused = bad.config.Identity.ID
		home.EndRefused()
		if _, err := ask(conn, "after"); (err == nil) != (l == good) {
			t.Errorf("%s: %v", l.config.Identity.Name, err)
		}
		refused = ""
	}
}
