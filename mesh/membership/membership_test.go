package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/serf/serf"

	"shoal/internal/testkit/polling"
)

func quiet() *slog.Logger { return slog.New(slog.DiscardHandler) }

func testKey(b byte) []byte { return bytes.Repeat([]byte{b}, keyBytes) }

// bubble runs f in virtual time. memberlist's pending probes and timers finish soon after the shutdown.
func bubble(t *testing.T, f func(*testing.T)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) })
		f(t)
	})
}

// virtual opens peer number i on a network in memory.
func virtual(t *testing.T, n *network, i int, change func(*Config)) *Membership {
	t.Helper()
	h := n.host(netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}), 7443))
	return open(t, h, h, h.addr, h.dial, i, change)
}

// real opens peer number i on sockets of the loopback interface.
func real(t *testing.T, i int, change func(*Config)) *Membership {
	t.Helper()
	packets, streams := samePort(t)
	addr := packets.LocalAddr().(*net.UDPAddr).AddrPort()
	dial := func(ctx context.Context, to netip.AddrPort) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp4", to.String())
	}
	return open(t, packets, streams, addr, dial, i, change)
}

// samePort listens on the same UDP and TCP port. It retries, because the kernel picks a port that is free for only one of the protocols.
func samePort(t *testing.T) (net.PacketConn, net.Listener) {
	t.Helper()
	var failed error
	for range 20 {
		packets, err := net.ListenPacket("udp4", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		streams, err := net.Listen("tcp4", packets.LocalAddr().String())
		if err == nil {
			return packets, streams
		}
		failed = errors.Join(err, packets.Close())
	}
	t.Fatal(failed)
	return nil, nil
}

func open(
	t *testing.T, packets net.PacketConn, streams net.Listener, addr netip.AddrPort,
	dial func(context.Context, netip.AddrPort) (net.Conn, error), i int, change func(*Config),
) *Membership {
	t.Helper()
	c := Config{
		PeerID: fmt.Sprintf("%016x", i), Name: fmt.Sprint("node-", i), Advertise: addr,
		Packets: packets, Streams: streams, DialStream: dial, Keys: [][]byte{testKey(1)}, Logger: quiet(),
		Tags: Tags{Zone: "east", Version: "v1", WireGuardPort: 51820, WireGuardKey: strings.Repeat("k", 43) + "="},
	}
	if change != nil {
		change(&c)
	}
	m, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := m.Shutdown(); err != nil {
			t.Errorf("shutdown: %v", err)
		}
	})
	return m
}

// within waits until ok, polling.
func within(t *testing.T, d time.Duration, what string, ok func() bool) time.Duration {
	t.Helper()
	started := time.Now()
	polling.Until(t, 5*time.Millisecond, d, what, func(context.Context) error { // wall time: tests on real sockets pass polling.Timeout
		if !ok() {
			return errors.New("it is not so")
		}
		return nil
	})
	return time.Since(started)
}

func ids(numbers ...int) []string {
	var out []string
	for _, i := range numbers {
		out = append(out, fmt.Sprintf("%016x", i))
	}
	return out
}

func join(t *testing.T, m *Membership, others ...*Membership) {
	t.Helper()
	var addrs []netip.AddrPort
	for _, o := range others {
		addrs = append(addrs, o.advertise)
	}
	ctx, cancel := context.WithTimeout(t.Context(), polling.Timeout())
	defer cancel()
	if err := m.Join(ctx, addrs); err != nil {
		t.Fatal(err)
	}
}

func sees(m *Membership, want []string) func() bool {
	return func() bool { return slices.Equal(m.Alive(), want) }
}

func TestKilledPeerIsNoticed(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := newNetwork(1, 0, time.Millisecond)
		a := virtual(t, n, 1, nil)
		b := virtual(t, n, 2, nil)
		c := virtual(t, n, 3, nil)
		join(t, b, a)
		join(t, c, a)
		for _, m := range []*Membership{a, b, c} {
			within(t, 3*time.Second, "everybody sees everybody", sees(m, ids(1, 2, 3)))
		}
		if got := a.Members()[2]; got.Name != "node-3" || got.Tags.Zone != "east" || got.Tags.WireGuardPort != 51820 || got.Address != c.advertise {
			t.Errorf("member: %+v", got)
		}
		events := a.Subscribe(t.Context())
		if err := c.Shutdown(); err != nil {
			t.Fatal(err)
		}
		took := within(t, 3*time.Second, "the dead is noticed", sees(a, ids(1, 2)))
		within(t, time.Second, "everybody notices", sees(b, ids(1, 2)))
		t.Logf("noticed after %s", took)
		if addr, ok := a.Address(ids(3)[0]); !ok || addr != c.advertise {
			t.Errorf("last known address: %s, %v", addr, ok)
		}
		var kinds []string
		for len(kinds) < 4 {
			select {
			case e := <-events:
				kinds = append(kinds, e.Kind.String()+" "+e.Member.Name)
			case <-time.After(time.Second):
				t.Fatalf("events: %v", kinds)
			}
		}
		slices.Sort(kinds[:3])
		if want := []string{"joined node-1", "joined node-2", "joined node-3", "failed node-3"}; !slices.Equal(kinds, want) {
			t.Errorf("events %v, want %v", kinds, want)
		}
	})
}

// TestBackAtAnotherAddress: a host returns with a new address, after a power failure or an address change.
func TestBackAtAnotherAddress(t *testing.T) {
	for name, away := range map[string]time.Duration{"at once": 0, "when it was given up": 10 * time.Second, "when it was forgotten": 10 * time.Minute} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				n := newNetwork(1, 0, time.Millisecond)
				a, b, old := virtual(t, n, 1, nil), virtual(t, n, 2, nil), virtual(t, n, 3, nil)
				join(t, b, a)
				join(t, old, a)
				within(t, 5*time.Second, "all there", sees(b, ids(1, 2, 3)))
				if err := old.Shutdown(); err != nil {
					t.Fatal(err)
				}
				time.Sleep(away)
				moved := virtual(t, n, 300, func(c *Config) { c.PeerID, c.Name = ids(3)[0], "node-3" })
				join(t, moved, a)
				for _, m := range []*Membership{a, b} {
					within(t, 10*time.Second, "it is known where it is now", func() bool {
						address, _ := m.Address(ids(3)[0])
						return sees(m, ids(1, 2, 3))() && address == moved.advertise
					})
				}
				time.Sleep(time.Minute)
				if stopped(moved) {
					t.Error("the peer took its previous process for a duplicate")
				}
			})
		})
	}
}

// TestDuplicateStops starts a second process with the ID of a running peer, as a copied data directory does.
func TestDuplicateStops(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := newNetwork(1, 0, time.Millisecond)
		a, b, original := virtual(t, n, 1, nil), virtual(t, n, 2, nil), virtual(t, n, 3, nil)
		join(t, b, a)
		join(t, original, a)
		time.Sleep(time.Minute)
		duplicate := virtual(t, n, 300, func(c *Config) { c.PeerID, c.Name = ids(3)[0], "node-3" })
		join(t, duplicate, a)
		within(t, nameGrace+5*time.Second, "the duplicate stops", func() bool { return stopped(duplicate) })
		time.Sleep(time.Minute)
		if stopped(original) {
			t.Error("the original stopped too")
		}
	})
}

func stopped(m *Membership) bool {
	select {
	case <-m.Done():
		return true
	default:
		return false
	}
}

func TestLeaveIsNotAFailure(t *testing.T) {
	a, b := real(t, 1, nil), real(t, 2, nil)
	join(t, b, a)
	within(t, polling.Timeout(), "both there", sees(a, ids(1, 2)))
	if err := b.Leave(t.Context()); err != nil {
		t.Error(err)
	}
	within(t, polling.Timeout(), "b has left", func() bool {
		members := a.Members()
		return len(members) == 2 && members[1].Status == Left
	})
	if len(a.Addresses()) != 0 {
		t.Errorf("addresses to come back to: %v", a.Addresses())
	}
	if !stopped(b) {
		t.Error("b is not done")
	}
}

func TestJoinRetriesUntilSomebodyIsThere(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := newNetwork(1, 0, time.Millisecond)
		a := virtual(t, n, 1, nil)
		late := netip.MustParseAddrPort("10.0.0.2:7443")
		time.AfterFunc(20*time.Second, func() { virtual(t, n, 2, nil) })
		if err := a.Join(t.Context(), []netip.AddrPort{late}); err != nil {
			t.Fatal(err)
		}
		within(t, time.Second, "both there", sees(a, ids(1, 2)))

		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		err := a.Join(ctx, []netip.AddrPort{netip.MustParseAddrPort("10.0.0.9:7443")})
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "10.0.0.9:7443") {
			t.Errorf("nobody there: %v", err)
		}
	})
}

func TestNameTaken(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := newNetwork(1, 0, time.Millisecond)
		a, b := virtual(t, n, 1, nil), virtual(t, n, 2, nil)
		join(t, b, a)
		within(t, time.Second, "a knows b", sees(a, ids(1, 2)))
		impostor := virtual(t, n, 3, func(c *Config) { c.Name = "node-2" })
		err := impostor.Join(t.Context(), []netip.AddrPort{a.advertise})
		if !errors.Is(err, ErrNameTaken) || !strings.Contains(err.Error(), ids(2)[0]) {
			t.Errorf("got %v", err)
		}
		// A wiped host rejoins under its old name while its old member still looks alive.
		if err := errors.Join(impostor.Shutdown(), b.Shutdown()); err != nil {
			t.Fatal(err)
		}
		recreated := virtual(t, n, 4, func(c *Config) { c.Name = "node-2" })
		if err := recreated.Join(t.Context(), []netip.AddrPort{a.advertise}); err != nil {
			t.Errorf("the name's owner is dead: %v", err)
		}
		within(t, 5*time.Second, "the former self is given up", func() bool { return !a.IsAlive(ids(2)[0]) })
		if found, _ := a.Named("node-2"); found.PeerID != ids(4)[0] || !a.IsAlive(found.PeerID) {
			t.Errorf("the name leads to %+v", found)
		}
	})
}

func TestRestartWithSavedAddresses(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := newNetwork(1, 0, time.Millisecond)
		var all []*Membership
		for i := 1; i <= 4; i++ {
			all = append(all, virtual(t, n, i, nil))
			join(t, all[i-1], all[0])
		}
		for _, m := range all {
			within(t, 5*time.Second, "all there", sees(m, ids(1, 2, 3, 4)))
		}
		saved := make([][]netip.AddrPort, 4)
		for i, m := range all {
			saved[i] = m.Addresses()
			if len(saved[i]) != 3 {
				t.Fatalf("saved %v", saved[i])
			}
		}
		for _, m := range all { // the whole cluster loses power
			if err := m.Shutdown(); err != nil {
				t.Fatal(err)
			}
		}
		for i := range all {
			all[i] = virtual(t, n, i+1, nil)
		}
		for i, m := range all {
			if err := m.Join(t.Context(), saved[i]); err != nil {
				t.Fatal(err)
			}
		}
		for _, m := range all {
			within(t, 30*time.Second, "all there again", sees(m, ids(1, 2, 3, 4)))
		}
	})
}

func TestKeyRotation(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := newNetwork(1, 0, time.Millisecond)
		a, b := virtual(t, n, 1, nil), virtual(t, n, 2, nil)
		join(t, b, a)
		within(t, time.Second, "a knows b", sees(a, ids(1, 2)))
		// The peers change keys one at a time, and never lose contact.
		for _, keys := range [][][]byte{{testKey(1), testKey(2)}, {testKey(2), testKey(1)}, {testKey(2)}} {
			for _, m := range []*Membership{a, b} {
				if err := m.SetKeys(keys); err != nil {
					t.Fatal(err)
				}
				time.Sleep(5 * time.Second)
				if len(a.Alive()) != 2 || len(b.Alive()) != 2 {
					t.Fatalf("with %d keys on %s, a sees %v, b sees %v", len(keys), m.name, a.Alive(), b.Alive())
				}
			}
		}
		if err := a.SetKeys([][]byte{[]byte("short")}); err == nil {
			t.Error("a short key was accepted")
		}
		late := virtual(t, n, 3, func(c *Config) { c.Keys = [][]byte{testKey(2)} })
		join(t, late, b)
		within(t, 5*time.Second, "the new key's holder is in", sees(a, ids(1, 2, 3)))
		old := virtual(t, n, 4, nil)
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := old.Join(ctx, []netip.AddrPort{a.advertise}); err == nil {
			t.Error("the old key still opens")
		}
	})
}

// Packets and streams from a sender without the key are dropped, and do not disturb the members.
func TestGarbageAndForeignKeysAreDropped(t *testing.T) {
	bubble(t, func(t *testing.T) {
		n := newNetwork(1, 0, time.Millisecond)
		a, b := virtual(t, n, 1, nil), virtual(t, n, 2, nil)
		join(t, b, a)
		foreign := virtual(t, n, 3, func(c *Config) { c.Keys = [][]byte{testKey(9)} })
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		if err := foreign.Join(ctx, []netip.AddrPort{a.advertise}); err == nil {
			t.Error("joined with a foreign key")
		}
		stranger := n.host(netip.MustParseAddrPort("10.9.9.9:1"))
		defer stranger.Close()
		chance := rand.New(rand.NewPCG(1, 1))
		for range 2000 {
			garbage := make([]byte, chance.IntN(1500))
			for i := range garbage {
				garbage[i] = byte(chance.Uint32())
			}
			if len(garbage) > 0 && chance.IntN(2) == 0 {
				garbage[0] = byte(chance.IntN(16)) // memberlist's own message types
			}
			if _, err := stranger.WriteTo(garbage, net.UDPAddrFromAddrPort(a.advertise)); err != nil {
				t.Fatal(err)
			}
			if chance.IntN(100) == 0 {
				time.Sleep(10 * time.Millisecond)
			}
		}
		for range 20 {
			conn, err := stranger.dial(ctx, a.advertise)
			if err != nil {
				break
			}
			go func() {
				_, _ = conn.Write([]byte{10, 255, 255, 255, 255, 1, 2, 3}) // refused half-way, by design
				conn.Close()
			}()
		}
		time.Sleep(10 * time.Second)
		if !slices.Equal(a.Alive(), ids(1, 2)) || !slices.Equal(b.Alive(), ids(1, 2)) {
			t.Errorf("alive: %v and %v", a.Alive(), b.Alive())
		}
	})
}

// With 5% packet loss, no live member is declared dead, and dead members are detected.
func TestLossyNetwork(t *testing.T) {
	bubble(t, func(t *testing.T) {
		const peers = 10
		n := newNetwork(7, 0.05, 2*time.Millisecond)
		var all []*Membership
		var everybody []int
		for i := 1; i <= peers; i++ {
			all = append(all, virtual(t, n, i, nil))
			everybody = append(everybody, i)
			join(t, all[i-1], all[0])
		}
		for _, m := range all {
			within(t, 4*minSyncInterval, "all there", sees(m, ids(everybody...)))
		}
		events := all[0].Subscribe(t.Context())
		time.Sleep(time.Minute)
		for range peers {
			<-events
		}
		select {
		case e := <-events:
			t.Errorf("while nobody died: %s %s", e.Kind, e.Member.Name)
		default:
		}
		if err := all[peers-1].Shutdown(); err != nil {
			t.Fatal(err)
		}
		took := within(t, 5*time.Second, "the dead is noticed", sees(all[0], ids(everybody[:peers-1]...)))
		t.Logf("noticed after %s", took)
	})
}

// Probes fall back to streams if packets are blocked, but not if they are only late.
func TestOnlySilenceCostsStreams(t *testing.T) {
	for _, peers := range []int{3, 12} {
		bubble(t, func(t *testing.T) {
			n := newNetwork(7, 0, 2*time.Millisecond)
			var all []*Membership
			var everybody []int
			for i := 1; i <= peers; i++ {
				all, everybody = append(all, virtual(t, n, i, nil)), append(everybody, i)
				join(t, all[i-1], all[0])
			}
			for _, m := range all {
				within(t, 4*minSyncInterval, "all there", sees(m, ids(everybody...)))
			}
			events := all[0].Subscribe(t.Context())
			for range peers {
				<-events
			}
			const span = time.Minute
			n.change(0, probeTimeout*3/4)
			time.Sleep(span)
			most := peers * (int(span/minSyncInterval+span/fallbackEvery) + fallbackBurst + 1)
			if dials := n.change(0, 2*time.Millisecond); dials > most {
				t.Errorf("%d peers whose answers are late dial %d streams, more than %d", peers, dials, most)
			}
			time.Sleep(span)
			n.change(1, 0)
			time.Sleep(span)
			select {
			case e := <-events:
				t.Errorf("%d peers, of whom nobody died: %s %s", peers, e.Kind, e.Member.Name)
			default:
			}
		})
	}
}

func TestConfigIsChecked(t *testing.T) {
	for what, c := range map[string]Config{
		"ID":      {},
		"address": {PeerID: "a", Name: "a", Advertise: netip.MustParseAddrPort("0.0.0.0:7443")},
		"key":     {PeerID: "a", Name: "a", Advertise: netip.MustParseAddrPort("10.0.0.1:7443"), Keys: [][]byte{[]byte("short")}},
		"stream":  {PeerID: "a", Name: "a", Advertise: netip.MustParseAddrPort("10.0.0.1:7443"), Keys: [][]byte{testKey(1)}},
	} {
		if _, err := Open(c); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestTagsFit(t *testing.T) {
	tags := Tags{Zone: strings.Repeat("z", 63), Version: strings.Repeat("v", 32), WireGuardPort: 65535, WireGuardKey: strings.Repeat("k", 44)}
	all := tags
	all.MTU, all.Witness, all.Announces, all.Both, all.Bare, all.Registry = 65535, true, true, true, true, true
	all.Level = 99
	for name, tags := range map[int]Tags{253: tags, 63: all} { // the longest name of a Node, and of a peer
		size := 0
		for key, value := range tags.encode(strings.Repeat("n", name)) {
			size += len(key) + len(value) + 4
		}
		if size > 512 {
			t.Errorf("with a name of %d bytes the tags have %d", name, size)
		}
		if got := decodeTags(tags.encode("n")); got != tags {
			t.Errorf("got %+v, want %+v", got, tags)
		}
	}
}

// FuzzTags decodes arbitrary tags of another peer.
func FuzzTags(f *testing.F) {
	f.Add("peer-1", "x", "v1", "51820", "key", []byte{192, 0, 2, 1})
	f.Add("", "", "", "-1", "", []byte{})
	f.Add("\x00", "zone\n", "\xff", "99999999999999999999", "=", []byte{1, 2, 3})
	f.Fuzz(func(t *testing.T, name, zone, version, port, key string, address []byte) {
		m := decodeMember(serf.Member{Name: name, Addr: address, Tags: map[string]string{
			tagName: name, tagZone: zone, tagVersion: version, tagWireGuardPort: port, tagWireGuardKey: key,
		}})
		if m.Address.IsValid() && len(address) != 4 && len(address) != 16 {
			t.Errorf("%x is the address %v", address, m.Address)
		}
		if again := decodeTags(m.Tags.encode(m.Name)); again != m.Tags {
			t.Errorf("%+v became %+v", m.Tags, again)
		}
	})
}
