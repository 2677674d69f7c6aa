package membership

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"testing"
	"time"
)

func TestFar(t *testing.T) {
	for distances, want := range map[[5]uint16]string{
		{Nearby, Nearby, Nearby, Nearby, Nearby}: "[]",
		{Nearby, Nearby, Nearby, 100, 40}:        "[3 4]",
		{Nearby, Nearby, Nearby, Nearby, 20}:     "[]",
		{80, 80, 90, 100, 150}:                   "[]",
		{80, 80, 90, 100, 250}:                   "[4]",
		{Nearby, Nearby, 100, 100, 100}:          "[]",
		{0, Nearby, Nearby, Nearby, 100}:         "[]", // a peer that announces no distance
	} {
		members := []Member{{PeerID: "down", Status: Failed}}
		for i, distance := range distances {
			members = append(members, Member{PeerID: fmt.Sprint(i), Status: Alive, Tags: Tags{Distance: distance}})
		}
		if got := fmt.Sprint(slices.Sorted(maps.Keys(Far(members)))); got != want {
			t.Errorf("%v: %s are far", distances, got)
		}
	}
}

func TestApart(t *testing.T) {
	server := Member{PeerID: "aaaa1111", Tags: Tags{Distance: Nearby}}
	home := Member{PeerID: "bbbb1111", Tags: Tags{Distance: 100, Near: NewPeerSet([]string{"cccc1111"})}}
	beside := Member{PeerID: "cccc1111", Tags: Tags{Distance: 100}}
	if got := fmt.Sprint(Apart(server, home), Apart(beside, home), Apart(home, home), Apart(server, Member{})); got != "100ms 0s 0s 0s" {
		t.Error(got)
	}
}

func TestPathTagsRoundTrip(t *testing.T) {
	peers := NewPeerSet([]string{"cccc1111", "bbbb1111"})
	tags := Tags{Local: netip.MustParseAddrPort("10.0.0.2:7443"), Direct: peers, Tunnels: "bbbb", Distance: 40, Near: "cccc"}
	if got := decodeTags(tags.encode("name")); got != tags || peers != "bbbb,cccc" || peers.Has("dddd1111") {
		t.Errorf("%+v", got)
	}
}

// TestDistanceIgnoresLoad feeds ten minutes of probes of two other members, and lists what is announced.
func TestDistanceIgnoresLoad(t *testing.T) {
	const ms = time.Millisecond
	between := func(from, to int, during, otherwise time.Duration) func(int) time.Duration {
		return func(second int) time.Duration {
			if second >= from && second < to {
				return during
			}
			return otherwise
		}
	}
	for name, test := range map[string]struct {
		roundTrip func(second int) time.Duration
		want      string
	}{
		"a LAN":                 {between(0, 0, 0, ms/5), "[]"},
		"one probe in 30 fast":  {func(s int) time.Duration { return time.Duration(min(s%30, 1)) * 90 * ms }, "[]"},
		"always a queue":        {func(s int) time.Duration { return time.Duration(30+s*37%400) * ms }, "[]"},
		"always a long queue":   {func(s int) time.Duration { return time.Duration(100+s*137%900) * ms }, "[]"},
		"slow for 50 s":         {between(100, 150, 80*ms, ms), "[]"},
		"far, with jitter":      {func(s int) time.Duration { return time.Duration(40+s%7+s/100) * ms }, "[40]"},
		"far, probes are late":  {between(0, 0, 0, 150*ms), "[150]"},
		"far for three minutes": {between(100, 280, 80*ms, ms), "[80 1]"},
	} {
		var r roundTrips
		others := map[netip.AddrPort]string{netip.MustParseAddrPort("192.0.2.1:7443"): "a", netip.MustParseAddrPort("192.0.2.2:7443"): "b"}
		filter := DistanceFilter{Announced: Distance{Milliseconds: Nearby}}
		var announced []uint16
		for second := range 600 {
			for address := range others {
				r.keep(address, test.roundTrip(second))
			}
			if measured, valid := r.distance(others); filter.Update(measured, valid, time.Unix(int64(second), 0)) {
				announced = append(announced, measured.Milliseconds)
			}
		}
		if got := fmt.Sprint(announced); got != test.want {
			t.Errorf("%s: %s", name, got)
		}
		r.distance(nil)
		if len(r.recent) > 0 {
			t.Errorf("%s: the samples of former members are kept", name)
		}
	}
}

func TestDistanceIsMeasuredByProbes(t *testing.T) {
	for _, roundTrip := range []time.Duration{40 * time.Millisecond, 150 * time.Millisecond} {
		bubble(t, func(t *testing.T) {
			n := newNetwork(7, 0.005, roundTrip/2)
			var all []*Membership
			for i := 1; i <= 3; i++ {
				all = append(all, virtual(t, n, i, nil))
				join(t, all[i-1], all[0])
			}
			within(t, 2*time.Minute, fmt.Sprint("a distance of ", roundTrip), func() bool {
				d, valid := all[0].MeasureDistance()
				return valid && int64(d.Milliseconds) == roundTrip.Milliseconds()
			})
		})
	}
}
