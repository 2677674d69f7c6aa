package sockholder

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"shoal/internal/rules/deadlines"
	"shoal/internal/testkit/polling"
)

// TestStalledPeerIsVouchedFor: the holder vouches only for a peer that does not respond, however old its lease is. A Client without
// Run acts as a stalled peer.
func TestStalledPeerIsVouchedFor(t *testing.T) {
	var looks atomic.Int64
	var vouching atomic.Bool
	s := &StandIn{
		Socket: Socket(t.TempDir()), Log: quiet,
		LeaseAge: func() (time.Duration, bool) {
			looks.Add(1)
			return time.Hour, true
		},
		Vouch: func(ctx context.Context) {
			vouching.Store(true)
			<-ctx.Done()
			vouching.Store(false)
		},
	}
	go func() { _ = s.Run(t.Context()) }()
	until := func(what string, holds func() bool) {
		t.Helper()
		polling.Soon(t, what, func(context.Context) error {
			if !holds() {
				return errors.New("not yet")
			}
			return nil
		})
	}
	var client *Client
	until("there is a stand-in", func() bool {
		client = Connect(s.Socket, quiet)
		return client.conn != nil
	})
	defer client.Close()

	until("the stand-in has seen the old lease", func() bool { return looks.Load() > 3 })
	if vouching.Load() {
		t.Fatal("a peer that is still starting is taken for stalled")
	}
	client.RenewsLease()
	until("the stand-in vouches", vouching.Load)
	if client.Vouched() {
		t.Error("the peer would withdraw the announcement while the stand-in vouches")
	}
	go func() { _ = client.Run(t.Context(), func(net.Conn) {}) }()
	until("the peer learns that it was vouched for", client.Vouched)
	until("the stand-in has stopped", func() bool { return !vouching.Load() })
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.probe.timeout <= firstPingTimeout {
		t.Errorf("after a stall, a ping's timeout is %s", s.probe.timeout)
	}
}

// TestSlowPeerStallsRarely: the peer of an overloaded host takes a second for each response, for ten minutes.
func TestSlowPeerStallsRarely(t *testing.T) {
	var p probe
	now := time.Unix(0, 0)
	stalls := 0
	for range 600 {
		if p.nextTimeout(now) < time.Second {
			stalls++
			p.endStall()
		}
		now = now.Add(time.Second)
	}
	if stalls != 4 {
		t.Errorf("the peer has stalled %d times", stalls)
	}
	p.endStall()
	if got := p.nextTimeout(now); got != maxPingTimeout {
		t.Errorf("the timeout has grown to %s", got)
	}
	if got := p.nextTimeout(now.Add(calmAfter + time.Second)); got != firstPingTimeout {
		t.Errorf("after the overload, the timeout is %s", got)
	}
}

// TestVouchingPrecedesTheVerdict: earlier stalls have raised the timeout to its maximum, and the peer stops right after a renewal.
func TestVouchingPrecedesTheVerdict(t *testing.T) {
	renewed := time.Now()
	for pingedAt, want := range map[time.Duration]time.Duration{
		deadlines.Stall: vouchBy,
		deadlines.Lost:  deadlines.Lost + maxPingTimeout, // without a leader, or too late: haste would only add load
	} {
		p := probe{timeout: maxPingTimeout, lastCheck: renewed, pingedAt: renewed.Add(pingedAt)}
		age := pingedAt
		for !p.overdue(renewed.Add(age), age) {
			age += firstPingTimeout
		}
		if age != want {
			t.Errorf("after a ping at the lease age %s, vouching begins at %s, want %s", pingedAt, age, want)
		}
	}
}

// TestOldLeaseWakesTheHolderRarely: the lease is not renewed for a minute, as in a cluster without a leader.
func TestOldLeaseWakesTheHolderRarely(t *testing.T) {
	var early, late int
	for age := time.Duration(0); age < time.Minute; age += nextLook(age) {
		switch {
		case age >= deadlines.Lost:
			late++
		case age >= deadlines.Stall:
			early++
		}
		if nextLook(age) > deadlines.Stall {
			t.Fatalf("at the age %s, the holder could sleep through a renewal and a stall", age)
		}
	}
	if early != 12 || late != 116 {
		t.Errorf("the holder pings %d times before the verdict, and %d times after it", early, late)
	}
}

// For 0.7: its holder pings only a peer that sends "pongs".
func TestPeerOffersPongs(t *testing.T) {
	path := Socket(t.TempDir())
	listener, err := net.ListenUnix("unixpacket", &net.UnixAddr{Name: path, Net: "unixpacket"})
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	client := &Client{path: path}
	if err := client.dial(); err != nil {
		t.Fatal(err)
	}
	client.sendState()
	client.RenewsLease()
	client.Close()
	conn, err := listener.AcceptUnix()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	sent, err := io.ReadAll(conn)
	if want := `{"renews":false,"pongs":true}{"renews":true,"pongs":true}`; err != nil || !strings.HasSuffix(string(sent), want) {
		t.Errorf("the peer sends %s, %v", sent, err)
	}
}
