package fleet

import (
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

// TestBlockages sends a byte at the beginning of a fault of 15 s, and times its arrival.
func TestBlockages(t *testing.T) {
	a, b := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	pausing := func(machines ...netip.Addr) func(*Network, bool) {
		return func(n *Network, on bool) {
			for _, m := range machines {
				map[bool]func(netip.Addr){true: n.pause, false: n.resume}[on](m)
			}
		}
	}
	for _, test := range []struct {
		name             string
		fault            func(n *Network, on bool)
		arrives, settled time.Duration
	}{
		{"cut", func(n *Network, on bool) { n.Cut(a, b, on) }, 15 * time.Second, 15 * time.Second},
		{"drop", func(n *Network, on bool) { n.Drop(a, b, on) }, 25400 * time.Millisecond, 25400 * time.Millisecond},
		{"acknowledgements are cut", func(n *Network, on bool) { n.Cut(b, a, on) }, Calm.Delay, 15 * time.Second},
		{"the receiver pauses", pausing(b), 25400 * time.Millisecond, 25400 * time.Millisecond},
		{"both pause", pausing(a, b), 15 * time.Second, 15 * time.Second},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n := NewNetwork(1)
				client, server := connected(t, n, a, b)
				begun := time.Now()
				test.fault(n, true)
				time.AfterFunc(15*time.Second, func() { test.fault(n, false) })
				_, sent := client.Write([]byte{1})
				_, received := server.Read(make([]byte, 1))
				if took := time.Since(begun); took != test.arrives || sent != nil || received != nil {
					t.Errorf("it arrived after %s, want %s: %v", took, test.arrives, errors.Join(sent, received))
				}
				time.Sleep(time.Until(begun.Add(test.settled + time.Millisecond)))
				if !client.Delivered() || client.Stalled() {
					t.Error("it is not acknowledged")
				}
			})
			synctest.Test(t, func(t *testing.T) {
				n := NewNetwork(1)
				client, _ := connected(t, n, a, b)
				test.fault(n, true)
				time.AfterFunc(15*time.Second, func() { test.fault(n, false) })
				_, err := client.Write([]byte{1})
				time.Sleep(test.settled - time.Millisecond)
				if client.Delivered() || !client.Stalled() || err != nil {
					t.Errorf("it is acknowledged before %s: %v", test.settled, err)
				}
			})
		})
	}
}

func connected(t *testing.T, n *Network, from, to netip.Addr) (client, server *conn) {
	l, err := n.listen(to, "0.0.0.0:1")
	if err != nil {
		t.Fatal(err)
	}
	dialled, err := n.dial(t.Context(), from, l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return dialled.(*conn), accepted.(*conn)
}

// TestKillsCheck gives the checker one container's exit, and the container that runs afterwards.
func TestKillsCheck(t *testing.T) {
	victim, other := &Machine{Name: "victim"}, &Machine{Name: "other"}
	old := instance{victim, "old", 0, "ns/web-a", "ns/web"}
	for name, test := range map[string]struct {
		exposed *Machine
		after   instance
		blamed  bool
	}{
		"a successor elsewhere":         {victim, instance{other, "new", 0, "ns/web-b", "ns/web"}, false},
		"a successor on the same host":  {victim, instance{victim, "new", 0, "ns/web-b", "ns/web"}, true},
		"a restart":                     {victim, instance{victim, "old", 1, "ns/web-a", "ns/web"}, true},
		"another workload's pod":        {victim, instance{other, "new", 0, "ns/api-b", "ns/api"}, true},
		"a successor for a healthy pod": {other, instance{other, "new", 0, "ns/web-b", "ns/web"}, true},
	} {
		r, check, now := &run{reported: map[string]bool{}}, killsCheck{}, time.Now()
		r.expose([]*Machine{test.exposed})
		check.check(r, map[instance]bool{old: true}, now)
		check.check(r, map[instance]bool{test.after: true}, now)
		check.check(r, map[instance]bool{test.after: true}, now.Add(successorWithin))
		if blamed := len(r.report.Violations) > 0; blamed != test.blamed {
			t.Errorf("%s: %v", name, r.report.Violations)
		}
	}
}
