package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/mesh/tunnel"
	"shoal/runtime/containerd"
	"shoal/sim/lab"
)

const (
	// noPause is longer than a busy machine delays packets by itself, and far shorter than a peer's start.
	noPause = time.Second
	// shortPause is how long packets may wait when who carries them has died.
	shortPause = 3 * time.Second
)

// TestTheTunnelOutlivesThePeer has packets go between two hosts while one's peer ends in every way, and while the process dies that carries them.
func TestTheTunnelOutlivesThePeer(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 2)
	victim := c.Peers[1]
	link := tunnelLink(t, victim)
	tunnelOutlives(t, victim)
	crash := func(*testing.T) error { return victim.KillProcess() }
	for _, end := range []struct {
		name string
		do   func(t *testing.T) error
		most time.Duration
	}{
		{"the peer crashes", crash, noPause},
		{"the peer restarts", func(t *testing.T) error { return victim.Stop(t.Context()) }, noPause},
		{"the peer crashes again", crash, noPause},
		{"who stands in for it dies", func(t *testing.T) error { return replaceStandIn(t, victim) }, shortPause},
		{"the peer crashes after that", crash, noPause},
	} {
		t.Run(end.name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), soon)
			defer cancel()
			packets, err := lab.SendPackets(c.Peers[0], victim)
			if err != nil {
				t.Fatal(err)
			}
			err = end.do(t)
			if err == nil && victim.Pid() == 0 {
				err = errors.Join(victim.Start(), victim.Await(ctx))
			}
			tunnelOutlives(t, victim)
			pause, lost := packets.End()
			if err != nil {
				t.Fatal(err)
			}
			t.Logf("no packet for %s, %d lost", pause, lost)
			if pause > end.most {
				t.Errorf("no packet came through for %s, want %s at most", pause, end.most)
			}
			if now := tunnelLink(t, victim); now.Index != link.Index {
				t.Errorf("interface %s was re-created", now.Name)
			}
		})
	}
	if _, err := victim.Command(t.Context(), "leave"); err != nil {
		t.Fatal(err)
	}
	polling.Until(t, often, soon, "the tunnel goes with the peer that leaves", func(context.Context) error {
		if _, err := linkOf(victim, link.Name); err == nil {
			return errors.New("its interface is there")
		}
		return nil
	})
}

// tunnelOutlives waits until a host's tunnel would go on without its peer.
func tunnelOutlives(t *testing.T, peer *lab.Peer) {
	t.Helper()
	polling.Until(t, often, soon, "the tunnel does not depend on "+peer.Name, func(context.Context) error {
		s, err := status(t, peer)
		if err == nil && s.Tunnel != string(tunnel.Kernel) && s.Tunnel != string(tunnel.StandsIn) {
			err = fmt.Errorf("it is carried by %q", s.Tunnel)
		}
		return err
	})
}

// tunnelLink is the tunnel's interface on a peer's host.
func tunnelLink(t *testing.T, peer *lab.Peer) *net.Interface {
	t.Helper()
	s, err := status(t, peer)
	if err != nil {
		t.Fatal(err)
	}
	link, err := linkOf(peer, "shl"+s.PeerID[:12])
	if err != nil {
		t.Fatal(err)
	}
	return link
}

func linkOf(peer *lab.Peer, name string) (link *net.Interface, err error) {
	err = peer.Host.Do(func() (err error) {
		link, err = net.InterfaceByName(name)
		return err
	})
	return link, err
}

// replaceStandIn ends a peer's containerd, which stands in for it, and waits for the next one: until the peer has noticed, its status is of the last.
func replaceStandIn(t *testing.T, peer *lab.Peer) error {
	file := filepath.Join(containerd.StateDir(peer.Dir), "containerd.pid")
	last := strings.TrimSpace(read(t, file))
	pid, err := strconv.Atoi(last)
	if err != nil {
		return err
	}
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return err
	}
	polling.Until(t, often, soon, "another containerd runs", func(context.Context) error {
		next, err := os.ReadFile(file)
		if now := strings.TrimSpace(string(next)); err == nil && (now == last || now == "") {
			err = errors.New("it has not been started")
		}
		return err
	})
	return nil
}
