package relay

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http/httptest"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/yamux"

	"shoal/internal/testkit/polling"
)

func TestAddresses(t *testing.T) {
	const id = "69de3e06b0f37b0a"
	address, err := Address(id)
	if err != nil || !address.IsPrivate() {
		t.Fatalf("%v, %v", address, err)
	}
	if back, ok := PeerAt(address); !ok || back != id {
		t.Errorf("%v is that of %q, %v", address, back, ok)
	}
	for _, other := range []string{"192.168.1.5", "fd00::1", "::1", "::ffff:10.0.0.1"} {
		if peer, ok := PeerAt(netip.MustParseAddr(other)); ok {
			t.Errorf("%s is taken for peer %s", other, peer)
		}
	}
	for _, wrong := range []string{"", "x", "69de", id + "00"} {
		if _, err := Address(wrong); err == nil {
			t.Errorf("%q has an address", wrong)
		}
	}
}

// TestOrder: everybody gets its share, and one that goes changes the first choice only of those that had it.
func TestOrder(t *testing.T) {
	relays := []string{"a0", "b1", "c2", "d3", "e4"}
	first := map[string]int{}
	for i := range 1000 {
		peer := fmt.Sprint("peer-", i)
		order := Order(peer, relays)
		backwards := slices.Clone(relays)
		slices.Reverse(backwards)
		if !slices.Equal(order, Order(peer, backwards)) {
			t.Fatal("the order depends on that of the list")
		}
		if without := Order(peer, slices.DeleteFunc(slices.Clone(relays), func(r string) bool { return r == order[1] })); without[0] != order[0] {
			t.Fatal("the first choice changes when another goes")
		}
		first[order[0]]++
	}
	for relay, n := range first {
		if n < 140 || n > 260 {
			t.Errorf("%s is the first choice of %d in 1000", relay, n)
		}
	}
	if Pair("a", "b") != Pair("b", "a") || Pair("a", "b") == Pair("a", "c") {
		t.Error("pairs are not told apart by who they are alone")
	}
}

// world is a network in which relays can be called, and nobody else.
type world struct {
	t      *testing.T
	mu     sync.Mutex
	relays map[string]*site
}

type site struct {
	relay        *Relay
	homes, calls net.Listener
	end          context.CancelFunc
	ended        chan error
}

// from is a connection whose caller is known, as the peers' port gives it.
type from struct {
	net.Conn
	id string
}

func (f from) PeerID() string { return f.id }

// identifying gives a listener the callers' names, which they write first.
type identifying struct{ net.Listener }

func (l identifying) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	id := make([]byte, 16)
	if _, err := io.ReadFull(conn, id); err != nil {
		return nil, err
	}
	return from{conn, string(id)}, nil
}

func newWorld(t *testing.T, relays ...string) *world {
	w := &world{t: t, relays: map[string]*site{}}
	for _, id := range relays {
		s := &site{relay: &Relay{Log: slog.New(slog.DiscardHandler)}, ended: make(chan error, 1)}
		for _, l := range []*net.Listener{&s.homes, &s.calls} {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			*l = identifying{listener}
		}
		var ctx context.Context
		ctx, s.end = context.WithCancel(t.Context())
		go func() { s.ended <- s.relay.Run(ctx, s.homes, s.calls) }()
		w.relays[id] = s
	}
	return w
}

func (w *world) ids() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var ids []string
	for id := range w.relays {
		ids = append(ids, id)
	}
	return ids
}

// kill ends a relay. Those who were connected there notice it.
func (w *world) kill(id string) {
	w.mu.Lock()
	s := w.relays[id]
	delete(w.relays, id)
	w.mu.Unlock()
	s.end()
	if err := <-s.ended; err != nil {
		w.t.Error(err)
	}
}

func (w *world) dialer(self string) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, peerID, service string) (net.Conn, error) {
		w.mu.Lock()
		s := w.relays[peerID]
		w.mu.Unlock()
		if s == nil {
			return nil, errors.New("nobody there")
		}
		at := s.calls.Addr()
		if service == HomeService {
			at = s.homes.Addr()
		}
		conn, err := (&net.Dialer{}).DialContext(ctx, "tcp", at.String())
		if err == nil {
			_, err = io.WriteString(conn, self)
		}
		return conn, err
	}
}

const (
	hidden  = "00000000000000b0"
	visitor = "00000000000000a0"
)

// hide has a peer be at home at others. What it is sent as a connection it sends back in capitals.
func (w *world) hide(id string, packets *Packets) {
	home := &Home{ID: id, Dial: w.dialer(id), Relays: w.ids, Packets: packets, Log: slog.New(slog.DiscardHandler), Take: func(conn net.Conn) {
		defer conn.Close()
		b := make([]byte, 5)
		if _, err := io.ReadFull(conn, b); err == nil {
			_, _ = conn.Write(bytes.ToUpper(b))
		}
	}}
	ctx, end := context.WithCancel(w.t.Context())
	done := make(chan error, 1)
	go func() { done <- home.Run(ctx) }()
	w.t.Cleanup(func() {
		end()
		if err := <-done; err != nil {
			w.t.Error(err)
		}
	})
}

func (w *world) away(id string) *Away {
	at, err := Address(id)
	if err != nil {
		w.t.Fatal(err)
	}
	return &Away{ID: id, Self: netip.AddrPortFrom(at, 7443), Dial: w.dialer(id), Relays: w.ids, Here: &Relay{}}
}

func (w *world) eventually(what string, f func() error) {
	w.t.Helper()
	polling.Soon(w.t, what, func(context.Context) error { return f() })
}

func ask(t *testing.T, a *Away) error {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
	defer cancel()
	conn, err := a.Connect(ctx, hidden)
	if err != nil {
		return err
	}
	defer conn.Close()
	if _, err := io.WriteString(conn, "hello"); err != nil {
		return err
	}
	answer, err := io.ReadAll(conn)
	if err == nil && string(answer) != "HELLO" {
		err = fmt.Errorf("the answer is %q", answer)
	}
	return err
}

func TestConnectionsFindTheirWay(t *testing.T) {
	relays := []string{"0000000000000001", "0000000000000002", "0000000000000003", "0000000000000004"}
	w := newWorld(t, relays...)
	visitor := w.away(visitor)
	if err := ask(t, visitor); !errors.Is(err, errNotHere) {
		t.Errorf("before the peer is at home anywhere: %v", err)
	}
	w.hide(hidden, nil)
	w.eventually("the first connection", func() error { return ask(t, visitor) })
	// One goes after the other, the first choice first, down to a single one.
	for range len(relays) - 1 {
		w.kill(Order(hidden, w.ids())[0])
		w.eventually("after a relay has died", func() error { return ask(t, visitor) })
	}
	last := w.ids()[0]
	here := &Away{ID: last, Dial: w.dialer(last), Relays: w.ids, Here: w.relays[last].relay}
	if err := ask(t, here); err != nil {
		t.Errorf("from the very peer at which it is at home: %v", err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
	defer cancel()
	led, err := visitor.Connect(ctx, hidden)
	if err != nil {
		t.Fatal(err)
	}
	visitor.Lost(last)
	if _, err := led.Read([]byte{0}); !errors.Is(err, net.ErrClosed) {
		t.Errorf("a connection through a peer that is lost goes on: %v", err)
	}
}

// TestADeadlineDoesNotEndTLS: an HTTP server sets one, and takes it back, before it hands a connection over to a handler.
func TestADeadlineDoesNotEndTLS(t *testing.T) {
	one, other := net.Pipe()
	client, err := yamux.Client(one, multiplexing())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	server, err := yamux.Server(other, multiplexing())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	opened, err := client.Open()
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := server.Accept()
	if err != nil {
		t.Fatal(err)
	}
	certificate := httptest.NewUnstartedServer(nil)
	certificate.StartTLS()
	defer certificate.Close()
	there := tls.Server(stream{accepted}, certificate.TLS)
	here := tls.Client(stream{opened}, &tls.Config{InsecureSkipVerify: true})
	shaken := make(chan error, 1)
	go func() { shaken <- there.Handshake() }()
	if err := errors.Join(here.Handshake(), <-shaken); err != nil {
		t.Fatal(err)
	}
	if err := there.SetReadDeadline(time.Unix(1, 0)); err != nil {
		t.Fatal(err)
	}
	if _, err := there.Read([]byte{0}); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("behind the deadline: %v", err)
	}
	if err := there.SetReadDeadline(time.Time{}); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(here, "x"); err != nil {
		t.Fatal(err)
	}
	if n, err := there.Read([]byte{0}); n != 1 || err != nil {
		t.Errorf("after it was taken back: %d bytes, %v", n, err)
	}
}

// TestPacketsSurviveARelay: with two homes, the end of one loses no packet.
func TestPacketsSurviveARelay(t *testing.T) {
	w := newWorld(t, "0000000000000001", "0000000000000002")
	ends := map[string]*Packets{}
	for _, id := range []string{hidden, visitor} {
		ends[id] = NewPackets(w.away(id))
		defer ends[id].Close()
		w.hide(id, ends[id])
	}
	to := net.UDPAddrFromAddrPort(ends[hidden].away.Self)
	exchange := func(text string) error {
		if _, err := ends[visitor].WriteTo([]byte(text), to); err != nil {
			return err
		}
		heard := make(chan string, 1)
		go func() {
			b := make([]byte, 100)
			for {
				n, from, err := ends[hidden].ReadFrom(b)
				if err != nil || string(b[:n]) == text {
					heard <- fmt.Sprint(from, err)
					return
				}
			}
		}()
		select {
		case from := <-heard:
			if want := ends[visitor].away.Self.String() + "<nil>"; strings.ReplaceAll(from, " ", "") != want {
				return fmt.Errorf("from %s, want %s", from, want)
			}
			return nil
		case <-time.After(5 * time.Second):
			return errors.New("it did not come")
		}
	}
	w.eventually("the first packet", func() error { return exchange("first") })
	w.kill(Order(hidden, w.ids())[0])
	if err := exchange("second"); err != nil {
		t.Errorf("after one relay has ended: %v", err)
	}
}

func FuzzCall(f *testing.F) {
	for _, c := range []call{
		{connection, hidden, netip.MustParseAddrPort("192.168.1.5:7443")},
		{packets, visitor, netip.MustParseAddrPort("[fd73::1]:1")},
	} {
		b, err := c.encode()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Add([]byte("GET / HTTP/1.1\r\nHost: peer\r\n\r\n"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := readCall(bytes.NewReader(b))
		if err != nil {
			return
		}
		again, err := c.encode()
		if err != nil || len(again) != callSize {
			t.Fatalf("%+v: %v", c, err)
		}
		if back, err := readCall(bytes.NewReader(again)); err != nil || back != c {
			t.Errorf("%+v comes back as %+v, %v", c, back, err)
		}
	})
}
