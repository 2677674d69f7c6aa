package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestTurnsAlternateProtocolsNewestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all turns
		var served []string
		for _, name := range []string{"a1", "a2", "a3", "b1", "c1", "b2", "a4"} {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() {
				if all.take(ctx, name[:1]) == nil {
					served = append(served, name)
					all.release()
				}
			}()
			synctest.Wait()
			if name == "c1" || name == "a2" {
				cancel()
				synctest.Wait()
			}
		}
		all.release()
		synctest.Wait()
		if want := []string{"a4", "b2", "a3", "b1", "a1"}; !slices.Equal(served, want) {
			t.Errorf("served %v, want %v", served, want)
		}
		if all.free != 1 || len(all.backlogs) != 0 {
			t.Errorf("%d turns are free, and %d protocols wait", all.free, len(all.backlogs))
		}
	})
}

func TestTurnsRestOnlyUnderBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all turns
		if all.finish(time.Minute); !all.tryTake() {
			t.Fatal("a turn rests although no handshake waits")
		}
		for took, want := range map[time.Duration]time.Duration{time.Millisecond: time.Millisecond, time.Minute: maxRest} {
			begun, granted := time.Now(), all.enqueue("a")
			all.finish(took)
			if <-granted; time.Since(begun) != want {
				t.Errorf("after a handshake of %s, the next waited for %s", took, time.Since(begun))
			}
		}
	})
}

func TestTurnsOutlastCancellation(t *testing.T) {
	all := turns{free: 1}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for range 100 { // the turn and the cancellation are both ready
		if all.take(ctx, "a") == nil {
			all.release()
		}
	}
	if all.free != 1 {
		t.Errorf("%d turns are free", all.free)
	}
}

func TestTurnsSpareFullPeers(t *testing.T) {
	for _, reserved := range []bool{false, true} {
		cluster, where := found(t), &book{addresses: map[string]string{}}
		a := open(t, member(t, cluster, "a", time.Now()), where, nil)
		b := open(t, member(t, cluster, "b", time.Now()), where, func(c *Config) {
			c.ComputingHandshakes = 1
			c.Reserved = func(netip.Addr) bool { return reserved }
		})
		echo(t, b, "raft")
		b.turns.tryTake()
		if !reserved {
			ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
			defer cancel()
			if _, err := a.Dial(ctx, b.config.Identity.ID, "raft"); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("a handshake without a turn: %v", err)
			}
			b.turns.release()
		}
		alive(t, a, b)
	}
}

// A client that stops in the middle of its handshake must not keep the turn.
func TestTurnsDoNotWaitForClients(t *testing.T) {
	cluster, where := found(t), &book{addresses: map[string]string{}}
	a := open(t, member(t, cluster, "a", time.Now()), where, nil)
	b := open(t, member(t, cluster, "b", time.Now()), where, func(c *Config) {
		c.ComputingHandshakes = 1
		c.HandshakeTimeout = time.Hour
	})
	echo(t, b, "raft")
	raw, err := net.Dial("tcp", b.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer raw.Close()
	client := tls.Client(raw, &tls.Config{
		NextProtos: []string{canonical("raft")}, InsecureSkipVerify: true,
		VerifyConnection: func(tls.ConnectionState) error {
			alive(t, a, b)
			return nil
		},
	})
	if err := client.HandshakeContext(t.Context()); err != nil {
		t.Fatal(err)
	}
}
