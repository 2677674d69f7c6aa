package setup

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"shoal/cli/client/setup/hostcheck"
	"shoal/cli/client/setup/remote"
	"shoal/peer/wire/adminapi"
)

func TestCandidates(t *testing.T) {
	for _, test := range []struct{ advertised, ssh, want string }{
		{"10.0.0.4:7443", "a.example.com", "a.example.com:7443 10.0.0.4:7443"},
		{"203.0.113.4:7000", "a.example.com", "203.0.113.4:7000 a.example.com:7000"},
		{"[fd00::4]:7443", "2001:db8::4", "[2001:db8::4]:7443 [fd00::4]:7443"},
		{"10.0.0.4:7443", "10.0.0.4", "10.0.0.4:7443"},
		{"api.example.com:7443", "", "api.example.com:7443"},
	} {
		if got := strings.Join(candidates(test.advertised, test.ssh), " "); got != test.want {
			t.Errorf("%s via %s: %s", test.advertised, test.ssh, got)
		}
	}
}

// TestClocksAreComparedBetweenHosts: the laptop's own clock does not matter to a join.
func TestClocksAreComparedBetweenHosts(t *testing.T) {
	at := func(name string, seconds int) *host {
		out := fmt.Sprintf("system=Linux\nmachine=x86_64\nsystemd=1\nhostname=%s\ntime=%d\n", name, seconds)
		return &host{target: remote.Target{Host: name}, facts: parseFacts(out, time.Unix(0, 0))}
	}
	err := checkFacts([]*host{at("a", 9000), at("b", 9060), at("c", 8000)}, nil)
	if err == nil || !strings.HasPrefix(err.Error(), "c: its clock differs from that of a by 16m40s") || strings.Contains(err.Error(), "b:") {
		t.Error(err)
	}
}

func TestSettled(t *testing.T) {
	three := []adminapi.PeerStatus{{State: "alive"}, {State: "alive"}, {State: "alive"}}
	for name, test := range map[string]struct {
		peers []adminapi.PeerStatus
		shard adminapi.ShardStatus
		want  bool
	}{
		"one peer":            {three[:1], adminapi.ShardStatus{Voters: []string{"a"}}, true},
		"no move planned yet": {three, adminapi.ShardStatus{Voters: []string{"a"}}, false},
		"moving":              {three, adminapi.ShardStatus{Voters: []string{"a", "b", "c"}, Moves: []string{"a move"}}, false},
		"three voters":        {three, adminapi.ShardStatus{Voters: []string{"a", "b", "c"}}, true},
	} {
		if got := settled(&adminapi.Status{Peers: test.peers, Shards: []adminapi.ShardStatus{test.shard}}); got != test.want {
			t.Errorf("%s: %v", name, got)
		}
	}
}

// FuzzConfig: whatever file is accepted can be given the join keys, and is the same once they are removed.
func FuzzConfig(f *testing.F) {
	example, err := os.ReadFile("../../../examples/peer.yaml")
	if err != nil {
		f.Fatal(err)
	}
	for _, seed := range []string{
		string(example), "", "---\n", "{name: a}", "  name: a", "name: a\n---\n", "label:\n  a: b", "zone: |\n  x", "a: 1\r",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		c, err := parseConfig(content)
		if err != nil || c.joins {
			return
		}
		text := c.starting("", "[2001:db8::1]:7443")
		var keys struct{ Peer []string }
		if err := yaml.Unmarshal([]byte(text), &keys); err != nil || !slices.Equal(keys.Peer, []string{"[2001:db8::1]:7443"}) {
			t.Fatalf("%v, %q from:\n%s", err, keys.Peer, text)
		}
		if again, err := parseConfig([]byte(text)); err != nil || again.text != c.text || !again.unfinished || again.joins {
			t.Fatalf("%v, %+v from:\n%s", err, again, text)
		}
	})
}

func TestGuestsNeedFewerPorts(t *testing.T) {
	at := func(name, address string, guest bool) *host {
		h := &host{target: remote.Target{Host: name}, guest: guest}
		own, tunnel := netip.MustParseAddrPort(address+":7443"), netip.MustParseAddrPort(address+":51820")
		h.report.Address = own.String()
		h.report.Ports = []hostcheck.Port{hostcheck.NewPort("tcp", own), hostcheck.NewPort("udp", own), hostcheck.NewPort("udp", tunnel)}
		return h
	}
	full, other, guest, second := at("a", "192.0.2.1", false), at("b", "192.0.2.2", false), at("g", "192.0.2.3", true), at("h", "192.0.2.4", true)
	for _, test := range []struct {
		from, to *host
		want     string
	}{
		{full, other, "TCP 7443, UDP 51820, UDP 7443"}, {full, guest, "TCP 7443, UDP 51820"}, {guest, full, "TCP 7443, UDP 51820"},
		{guest, second, "UDP 51820"},
	} {
		var names []string
		for port := range portsToReach(test.from, []*host{test.from, test.to}, nil) {
			names = append(names, port.Name())
		}
		slices.Sort(names)
		if strings.Join(names, ", ") != test.want {
			t.Errorf("from %s to %s: %v, want %s", test.from.target, test.to.target, names, test.want)
		}
	}
}

func TestTrustOfAMemberMustMatchItsFlag(t *testing.T) {
	first := &host{facts: facts{clusterID: "c", binary: "peer"}}
	for _, joined := range []bool{false, true} {
		for _, named := range []bool{false, true} {
			problems := membership(&host{facts: facts{clusterID: "c", binary: "peer", joinedAsGuest: joined}, guest: named}, first)
			if refused := strings.Contains(fmt.Sprint(problems), "peer set-trust"); refused != (joined != named) {
				t.Errorf("joined as a guest %v, named with --guest %v: %v", joined, named, problems)
			}
		}
	}
}

func TestRemovedHostIsAdvisedToKeepItsVolumes(t *testing.T) {
	h := &host{facts: facts{removed: true}}
	if advice := strings.Join(membership(h, h), ""); !strings.Contains(advice, "volumes/ and copies/") {
		t.Error(advice)
	}
}
