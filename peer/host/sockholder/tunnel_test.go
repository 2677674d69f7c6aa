package sockholder

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/mesh/nstest"
	"shoal/mesh/tunnel"
)

func TestMain(m *testing.M) { os.Exit(nstest.Main(m, nil)) }

// host is one end of a tunnel, on the loopback interface.
type host struct {
	*tunnel.Tunnel
	want tunnel.Want
	end  func() // stops its Run
}

// openEnd opens one end of the tunnel, as a starting peer does.
func openEnd(t *testing.T, name string, standIn tunnel.StandIn, want tunnel.Want) *host {
	t.Helper()
	opened, err := tunnel.Open(t.Context(), tunnel.Config{Interface: name, StandIn: standIn, Outside: true, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	if err := opened.Sync(t.Context(), want); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- opened.Run(ctx) }()
	return &host{opened, want, func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}}
}

// ends returns the tunnel configurations of two hosts that are each other's peer.
func ends(t *testing.T) (one, other tunnel.Want) {
	t.Helper()
	var wants [2]tunnel.Want
	for i := range wants {
		key, err := tunnel.NewPrivateKey()
		if err != nil {
			t.Fatal(err)
		}
		wants[i] = tunnel.Want{PrivateKey: key, ListenPort: int(free(t).Port())}
	}
	for i := range wants {
		to := wants[1-i]
		wants[i].Peers = []tunnel.Peer{{
			ID: fmt.Sprint(1 - i), PublicKey: to.PrivateKey.Public(),
			Endpoint:   netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), uint16(to.ListenPort)),
			AllowedIPs: []netip.Prefix{netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 32, byte(1 - i), 0}), 24)},
		}}
	}
	return wants[0], wants[1]
}

// traffic waits for a session newer than since, and returns this end's status of the other end.
func (h *host) traffic(t *testing.T, home tunnel.Home, since time.Time) (found tunnel.PeerStatus) {
	t.Helper()
	polling.Soon(t, "the ends have a session, and packets are carried by "+string(home), func(context.Context) error {
		s, err := h.Status()
		switch {
		case err != nil:
			return err
		case s.Home != home || len(s.Peers) != 1 || !s.Peers[0].LastHandshake.After(since):
			return fmt.Errorf("%+v", s)
		}
		found = s.Peers[0]
		return nil
	})
	return found
}

// TestTheTunnelGoesOn stops the peer and the holder in turn.
func TestTheTunnelGoesOn(t *testing.T) {
	dir := t.TempDir()
	endStandIn := standIn(t, dir, time.Minute)
	connect := func() (client *Client, end func()) {
		client = Connect(Socket(dir), quiet)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- client.Run(ctx, func(net.Conn) {}) }()
		return client, func() {
			cancel()
			if err := <-ended; err != nil {
				t.Error(err)
			}
			client.Close()
		}
	}
	here, there := ends(t)
	there.Peers[0].Endpoint = netip.AddrPort{} // or its own first handshake could arrive late, and look like a new session
	other := openEnd(t, "shltest-other", nil, there)
	defer other.Close()
	defer other.end()
	client, end := connect()
	first := openEnd(t, "shltest-one", client, here)
	before := first.traffic(t, tunnel.StandsIn, time.Time{})
	link, err := net.InterfaceByName("shltest-one")
	if err != nil {
		t.Fatal(err)
	}

	// The next peer changes nothing.
	first.end()
	end()
	client, end = connect()
	second := openEnd(t, "shltest-one", client, here)
	if now := second.traffic(t, tunnel.StandsIn, time.Time{}); now.LastHandshake != before.LastHandshake {
		t.Errorf("there is a new session:\n%+v\n%+v", before, now)
	}

	// Without a holder the peer runs the tunnel, until a holder is back. The interface stays.
	endStandIn()
	died := time.Now()
	second.traffic(t, tunnel.Here, before.LastHandshake)
	t.Logf("a session without the stand-in after %s", time.Since(died))
	endStandIn = standIn(t, dir, time.Minute)
	back := time.Now()
	second.traffic(t, tunnel.StandsIn, back.Add(-time.Millisecond))
	t.Logf("a session by the next one after %s", time.Since(back))
	if now, err := net.InterfaceByName("shltest-one"); err != nil || now.Index != link.Index {
		t.Errorf("the interface was %+v, is %+v, %v", link, now, err)
	}

	// After the interface is deleted, the holder runs the tunnel on the re-created one.
	if out, err := exec.Command("ip", "link", "del", "shltest-one").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if gone, err := second.Restore(); len(gone) != 1 || err != nil {
		t.Errorf("put back: %v, %v", gone, err)
	}
	second.traffic(t, tunnel.StandsIn, time.Time{})
	if err := second.SetMTU(1300); err != nil {
		t.Error(err)
	}
	if now, err := net.InterfaceByName("shltest-one"); err != nil || now.MTU != 1300 {
		t.Errorf("with another MTU: %+v, %v", now, err)
	}

	second.end()
	end()
	if err := second.Close(); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat("/var/run/wireguard/shltest-one.sock"); err == nil {
		t.Error("the stand-in carries packets of a tunnel that was closed")
	}
	if _, err := net.InterfaceByName("shltest-one"); err == nil {
		t.Error("the interface of a tunnel that was closed is there")
	}
	endStandIn()
}

// TestATunnelGoesWithItsPeer: the tunnel stops when its peer leaves.
func TestATunnelGoesWithItsPeer(t *testing.T) {
	dir := t.TempDir()
	end := standIn(t, dir, time.Minute)
	defer end()
	client := Connect(Socket(dir), quiet)
	defer client.Close()
	opened, err := tunnel.Open(t.Context(), tunnel.Config{Interface: "shltest-gone", StandIn: client, Outside: true, Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	if home := opened.Home(); home != tunnel.StandsIn {
		t.Errorf("packets are carried by %s", home)
	}
	if err := opened.Close(); err != nil {
		t.Error(err)
	}
	polling.Soon(t, "nobody carries packets", func(context.Context) error {
		if _, err := os.Stat("/var/run/wireguard/shltest-gone.sock"); err == nil {
			return errors.New("there is a control socket")
		}
		return nil
	})
	if _, err := net.InterfaceByName("shltest-gone"); err == nil {
		t.Error("the interface is there")
	}
}

// TestWithoutAnybodyWhoCarries: the peer runs the tunnel itself if there is no holder, or if that is in another network namespace.
func TestWithoutAnybodyWhoCarries(t *testing.T) {
	empty, foreign := t.TempDir(), t.TempDir()
	opened, err := tunnel.Open(t.Context(), tunnel.Config{Interface: "shltest-alone", StandIn: Connect(Socket(empty), quiet), Logger: quiet})
	if err != nil {
		t.Fatal(err)
	}
	if home := opened.Home(); home == tunnel.StandsIn {
		t.Errorf("the packets are carried by %s", home)
	}
	if err := opened.Close(); err != nil {
		t.Error(err)
	}

	standIn(t, foreign, time.Minute)
	conn, err := net.DialUnix("unixpacket", nil, &net.UnixAddr{Name: Socket(foreign), Net: "unixpacket"})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := send(conn, message{Tunnel: &tunnelMessage{Interface: "shltest-far"}, Network: 1}, none); err != nil {
		t.Fatal(err)
	}
	if m, _, err := receive(conn); err != nil || m.Tunnel == nil || m.Tunnel.Problem == "" {
		t.Errorf("from another namespace: %+v, %v", m, err)
	}
}
