package transport

import (
	"context"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/netip"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/peer/pki"
)

func guestOf(t *testing.T, cluster *pki.Cluster, name string, trusted ...*Link) *pki.Peer {
	t.Helper()
	pending, err := pki.Prepare(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	der, _ := pending.Request()
	request, err := x509.ParseCertificateRequest(der)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := cluster.SignGuest(time.Now(), request, name)
	if err != nil {
		t.Fatal(err)
	}
	var contacts []pki.Contact
	for _, l := range trusted {
		contacts = append(contacts, pki.Contact{ID: l.config.Identity.ID})
	}
	self, err := pending.CompleteGuest(time.Now(), cluster.StateFor(leaf, netip.MustParsePrefix("10.32.1.0/24"), contacts), name)
	if err != nil {
		t.Fatal(err)
	}
	return self
}

// offer serves a service that sends its callers one byte.
func offer(t *testing.T, l *Link, service string, callers Callers) {
	t.Helper()
	listener, err := l.ListenFor(service, callers)
	if err != nil {
		t.Fatal(err)
	}
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = conn.Write([]byte{1})
				_, _ = io.Copy(io.Discard, conn)
			}()
		}
	}()
}

// served returns the connection if the service has accepted it, and otherwise nil.
func served(t *testing.T, from, to *Link, service string) net.Conn {
	t.Helper()
	conn, err := from.Dial(t.Context(), to.config.Identity.ID, service)
	if err != nil {
		return nil
	}
	t.Cleanup(func() { _ = conn.Close() })
	if _, err := conn.Read(make([]byte, 1)); err != nil {
		return nil
	}
	return conn
}

func TestCallers(t *testing.T) {
	a, b, book, cluster := pair(t)
	guest, other := open(t, guestOf(t, cluster, "guest", a), book, nil), open(t, guestOf(t, cluster, "other", a), book, nil)
	for _, l := range []*Link{a, b, guest} {
		offer(t, l, "closed", Trusted)
		offer(t, l, "open", TrustedAndGuests)
	}
	for _, c := range []struct {
		what     string
		from, to *Link
		service  string
		want     bool
	}{
		{"full peers call each other", b, a, "closed", true},
		{"a guest calls a service for full peers", guest, a, "closed", false},
		{"a guest calls a service for guests", guest, a, "open", true},
		{"a pinned peer calls a guest", a, guest, "closed", true},
		{"a peer with a valid certificate but another ID calls a guest", b, guest, "closed", false},
		{"a guest calls that peer", guest, b, "open", false},
		{"guests call each other", other, guest, "open", false},
	} {
		if got := served(t, c.from, c.to, c.service) != nil; got != c.want {
			t.Errorf("%s: served is %t", c.what, got)
		}
	}
	if _, err := a.DialAddress(t.Context(), guest.Addr().String(), "closed"); !errors.Is(err, ErrWrongPeer) {
		t.Errorf("DialAddress accepts a guest: %v", err)
	}

	conn := served(t, guest, a, "open")
	if err := guest.config.Identity.SetTrusted([]pki.Contact{{ID: b.config.Identity.ID}}); err != nil {
		t.Fatal(err)
	}
	guest.EndRefused()
	if _, err := conn.Write([]byte{1}); err == nil || served(t, guest, b, "open") == nil {
		t.Errorf("the guest does not follow the full peers: %v", err)
	}
}

func TestGuestQuota(t *testing.T) {
	a, b, book, cluster := pair(t)
	greedy, modest := open(t, guestOf(t, cluster, "greedy", a), book, nil), open(t, guestOf(t, cluster, "modest", a), book, nil)
	offer(t, a, "open", TrustedAndGuests)
	var last net.Conn
	for range guestConns {
		if last = served(t, greedy, a, "open"); last == nil || served(t, b, a, "open") == nil {
			t.Fatal("refused within the quota")
		}
	}
	if served(t, greedy, a, "open") != nil || served(t, modest, a, "open") == nil || served(t, b, a, "open") == nil {
		t.Error("the quota does not apply to the greedy guest alone")
	}
	_ = last.Close()
	for deadline := time.Now().Add(polling.Timeout()); served(t, greedy, a, "open") == nil; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatal("a closed connection still counts")
		}
	}

	// All connections of a guest share one rate limit.
	first, second := &Conn{peer: pki.PeerCertificate{PeerID: "x"}}, &Conn{peer: pki.PeerCertificate{PeerID: "x"}}
	if err := errors.Join(a.admitGuest(first), a.admitGuest(second)); err != nil {
		t.Fatal(err)
	}
	first.quota.requests.ReserveN(time.Now().Add(time.Hour), guestBurst)
	first.quota.requests.SetLimit(0)
	ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
	defer cancel()
	if second.Pace(ctx) == nil {
		t.Error("another connection has another budget")
	}
}
