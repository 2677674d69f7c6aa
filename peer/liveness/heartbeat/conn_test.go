package heartbeat

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal/consensus/store"
	"shoal/internal/rules/nodehealth"
	"shoal/internal/testkit/polling"
	"shoal/peer/liveness/clock"
	"shoal/peer/transport"
)

// leader is a peer that leads the meta shard, on the loopback, as the link shows it to others.
type leader struct {
	server  *Server
	address string
	dials   atomic.Int64
	leads   atomic.Bool
	// While slow is locked, handshakes and answers wait. cut says that nothing reaches the leader's host.
	slow sync.RWMutex
	cut  atomic.Bool
}

func (l *leader) takeTime() {
	l.slow.RLock()
	defer l.slow.RUnlock()
}

// dialed is a connection to the leader.
type dialed struct {
	net.Conn
	to *leader
}

func (c dialed) Delivered() bool { return !c.to.cut.Load() }

// proven is a connection of a peer whose certificate has been looked at.
type proven struct{ net.Conn }

func (proven) PeerID() string { return "peer of one" }

type provenListener struct{ net.Listener }

func (l provenListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return proven{conn}, err
}

// LeadsMeta implements Peer.
func (l *leader) LeadsMeta() bool { return l.leads.Load() }

// MetaLeader implements Peer.
func (*leader) MetaLeader() string { return "" }

// NodeOf implements Peer.
func (*leader) NodeOf(peerID string) string { return strings.TrimPrefix(peerID, "peer of ") }

// Exchange implements Peer.
func (l *leader) Exchange(seen store.Revision) store.Revision {
	l.takeTime()
	return seen + 1
}

func newLeader(t *testing.T) *leader {
	t.Helper()
	l := &leader{}
	l.leads.Store(true)
	l.server = &Server{
		Table: NewTable(clock.New(nil)), Peer: l,
	}
	l.server.Table.Judge(always{}, map[string]bool{}, 1)
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l.address = listener.Addr().String()
	go func() {
		if err := l.server.Serve(ctx, provenListener{listener}); err != nil {
			t.Error(err)
		}
	}()
	return l
}

// DialWithin implements Link.
func (l *leader) DialWithin(ctx context.Context, peer, service string, _ time.Duration) (net.Conn, error) {
	conn, err := l.Dial(ctx, peer, service)
	l.takeTime()
	if err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, errors.Join(ctx.Err(), conn.Close())
	}
	return dialed{conn, l}, nil
}

func (l *leader) Dial(ctx context.Context, _, service string) (net.Conn, error) {
	l.dials.Add(1)
	if service != Service {
		return nil, fmt.Errorf("dial %s: %w", service, transport.ErrNoService)
	}
	return new(net.Dialer).DialContext(ctx, "tcp", l.address)
}

func (l *leader) ask(t *testing.T, to *leaderConn, node string) (answer, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
	defer cancel()
	return to.renew(ctx, "leader", request{Node: node, Now: time.Now(), Seen: 41, Quarantined: []uint64{3}})
}

func (l *leader) leaderConn() *leaderConn { return &leaderConn{link: l} }

// TestALeaseTakesOneConnection: a peer renews for as long as it runs, so its requests must share a connection. A refusal does not close it.
func TestALeaseTakesOneConnection(t *testing.T) {
	l := newLeader(t)
	to := l.leaderConn()
	defer to.close()
	for range 20 {
		if got, err := l.ask(t, to, "one"); err != nil || got.Seen != 42 || got.Revoked || got.Renewed.IsZero() {
			t.Fatalf("%+v, %v", got, err)
		}
	}
	if _, err := l.ask(t, to, "another"); err == nil || !strings.Contains(err.Error(), "only its own") {
		t.Errorf("renewing another's lease: %v", err)
	}
	l.leads.Store(false)
	if _, err := l.ask(t, to, "one"); err == nil || err.Error() != errNotMetaLeader.Error() {
		t.Errorf("a peer that does not lead: %v", err)
	}
	if n := l.dials.Load(); n != 1 {
		t.Errorf("%d connections", n)
	}
	if times := l.server.Table.Times(); len(times) != 1 || times["one"].IsZero() {
		t.Errorf("renewed are %v", times)
	}
}

// TestABrokenConnectionIsReplaced: what the leader's host has closed meanwhile costs no renewal.
func TestABrokenConnectionIsReplaced(t *testing.T) {
	l := newLeader(t)
	to := l.leaderConn()
	defer to.close()
	for range 3 {
		if _, err := l.ask(t, to, "one"); err != nil {
			t.Fatal(err)
		}
		if err := to.conn.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if n := l.dials.Load(); n != 3 {
		t.Errorf("%d connections", n)
	}
}

// TestASlowLeaderIsSparedHandshakes, and its late answers renew nothing. One whose host is cut off is dialed again.
func TestASlowLeaderIsSparedHandshakes(t *testing.T) {
	l := newLeader(t)
	to := l.leaderConn()
	defer to.close()
	late := func(times int, wantDials int64) {
		t.Helper()
		l.slow.Lock()
		for range times {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			if got, err := to.renew(ctx, "leader", request{Node: "one", Now: time.Now(), Seen: 6}); err == nil {
				t.Errorf("a leader that says nothing has answered %+v", got)
			}
			cancel()
		}
		l.slow.Unlock()
		if got, err := l.ask(t, to, "one"); err != nil || got.Seen != 42 {
			t.Errorf("afterwards: %+v, %v", got, err)
		}
		if n := l.dials.Load(); n != wantDials {
			t.Errorf("%d connections, want %d", n, wantDials)
		}
	}
	late(3, 1) // with its handshake
	late(3, 1) // with its answers
	late(maxOwed, 2)
	l.cut.Store(true)
	late(1, 3)
}

// After a cut, the dial of the renewal before has run out of its time. That takes nothing from this one's.
func TestADialThatFailedCostsNoFurtherRenewal(t *testing.T) {
	l := newLeader(t)
	to := l.leaderConn()
	defer to.close()
	to.peer, to.dialing = "leader", &dialing{cancel: func() {}, done: make(chan struct{}), err: os.ErrDeadlineExceeded}
	close(to.dialing.done)
	if _, err := l.ask(t, to, "one"); err != nil {
		t.Error(err)
	}
}

// TestNonsenseEndsTheConnection, and nothing else.
func TestNonsenseEndsTheConnection(t *testing.T) {
	l := newLeader(t)
	for _, nonsense := range []string{"[\n", "GET / HTTP/1.1\r\n\r\n", strings.Repeat("x", 2*longestLine), `{"node":7}` + "\n"} {
		conn, err := l.Dial(t.Context(), "leader", Service)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write([]byte(nonsense)); err != nil {
			t.Fatal(err)
		}
		if err := conn.SetReadDeadline(time.Now().Add(10 * time.Second)); err != nil {
			t.Fatal(err)
		}
		if n, err := conn.Read(make([]byte, 1)); n != 0 || err == nil || strings.Contains(err.Error(), "timeout") {
			t.Errorf("%.10q was answered: %d, %v", nonsense, n, err)
		}
		_ = conn.Close()
	}
	if times := l.server.Table.Times(); len(times) != 0 {
		t.Errorf("renewed are %v", times)
	}
}

func TestHealthRecordIsSentOnlyWhenItChanges(t *testing.T) {
	l := newLeader(t)
	to := l.leaderConn()
	defer to.close()
	renew := func(record *nodehealth.Report) (nodehealth.Report, bool) {
		l.server.Table.Reports(time.Now().Add(reportLasts)) // drops the last record
		ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
		defer cancel()
		must(to.renew(ctx, "leader", request{Node: "one", Now: time.Now(), Health: record}))
		got, known := l.server.Table.Reports(time.Time{})["one"]
		return got, known
	}
	slow := &nodehealth.Report{Symptoms: map[nodehealth.Cause]nodehealth.Level{nodehealth.DiskSlow: nodehealth.Serious}}
	healthy := &nodehealth.Report{}
	for i, record := range []*nodehealth.Report{nil, nil, slow, slow, healthy, healthy} { // a witness sends none
		if got, known := renew(record); known != (record != nil) || known && !got.Equal(*record) {
			t.Errorf("renewal %d: the leader has %+v, %t; want %+v", i, got, known, record)
		}
	}
	healthy.Singletons = true // shows whether the record is sent again
	if got, _ := renew(healthy); got.Singletons {
		t.Error("an unchanged record was sent again")
	}
	to.hangUp()
	if got, _ := renew(healthy); !got.Singletons {
		t.Error("a new connection got no record")
	}
}
