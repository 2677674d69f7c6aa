package acme

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/miekg/dns"

	"shoal/mesh/gateway/table"
)

// internet is a prober's whole network. It maps a few addresses to servers on loopback, and never dials the address that it is given.
type internet struct {
	cache   map[string][]string // of the host's resolver
	servers map[string]string

	mu     sync.Mutex
	dialed []string
}

func (n *internet) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	if n.cache[host] == nil {
		return nil, &net.DNSError{IsNotFound: true}
	}
	return seenAt(n.cache[host]...).views[0].addresses, nil
}

func (n *internet) LookupNS(_ context.Context, name string) ([]*net.NS, error) {
	if name != "test." {
		return nil, &net.DNSError{IsNotFound: true}
	}
	return []*net.NS{{Host: "ns.test."}}, nil
}

func (n *internet) prober() prober {
	return prober{n, func(ctx context.Context, network, address string) (net.Conn, error) {
		n.mu.Lock()
		n.dialed = append(n.dialed, address)
		n.mu.Unlock()
		if n.servers[address] == "" {
			return nil, errors.New("no route")
		}
		return new(net.Dialer).DialContext(ctx, network, n.servers[address])
	}, func(*http.Request) (*url.URL, error) { return nil, nil }, time.Minute}
}

// nameServer serves some records. If the first is an NS record, it refers all queries there.
func nameServer(t *testing.T, lines ...string) string {
	var records []dns.RR
	for _, line := range lines {
		record, err := dns.NewRR(line)
		if err != nil {
			t.Fatal(err)
		}
		records = append(records, record)
	}
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		response, q := new(dns.Msg).SetReply(query), query.Question[0]
		response.Authoritative = records[0].Header().Rrtype != dns.TypeNS
		if !response.Authoritative {
			response.Ns = records[:1]
			response.Extra = records[1:]
		}
		for _, record := range records {
			if h := record.Header(); response.Authoritative && h.Name == q.Name && (h.Rrtype == q.Qtype || h.Rrtype == dns.TypeCNAME) {
				response.Answer = append(response.Answer, record)
			}
		}
		_ = w.WriteMsg(response)
	})}
	served := make(chan struct{})
	go func() { defer close(served); _ = server.ActivateAndServe() }()
	t.Cleanup(func() { _ = conn.Close(); <-served })
	return conn.LocalAddr().String()
}

func TestProbeSeesThePublicZone(t *testing.T) {
	n := &internet{
		cache: map[string][]string{"ns.test.": {"192.0.2.53"}, "split.example.test.": {"10.0.0.1"}, "lb.other.test.": {"192.0.2.9"}},
		servers: map[string]string{
			"192.0.2.53:53": nameServer(t, "example.test. NS ns.example.test.", "ns.example.test. A 192.0.2.54"),
			"192.0.2.54:53": nameServer(t, "new.example.test. A 192.0.2.1", "new.example.test. AAAA 2001:db8::1", "split.example.test. A 192.0.2.2",
				"alias.example.test. CNAME lb.other.test."),
		},
	}
	for host, want := range map[string]string{
		"new.example.test":    "[{true [192.0.2.1 2001:db8::1]} {true []}]",
		"split.example.test":  "[{true [192.0.2.2]} {true [10.0.0.1]}]",
		"alias.example.test":  "[{true [192.0.2.9]} {true []}]",
		"absent.example.test": "[{true []} {true []}]",
		"app.internal":        "[{false []} {true []}]",
	} {
		var got []string
		for _, v := range n.prober().probe(t.Context(), host, table.Challenge{}).views {
			got = append(got, fmt.Sprintf("{%t %v}", v.known, v.addresses))
		}
		if fmt.Sprint(got) != want {
			t.Errorf("%s: %v, want %s", host, got, want)
		}
	}
	n.servers["192.0.2.53:53"] = nameServer(t, "example.test. NS ns.test.")
	if v := n.prober().authoritative(t.Context(), "loop.example.test."); v.known {
		t.Errorf("a loop of referrals gives %+v", v)
	}
}

func TestProbeRecognizesTheCluster(t *testing.T) {
	expect := table.Challenge{Token: "token", Answer: "answer"}
	gateway := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Host == "a.example" && r.URL.Path == "/.well-known/acme-challenge/token" {
			fmt.Fprint(w, expect.Answer)
		}
	})
	secure := httptest.NewTLSServer(gateway)
	defer secure.Close()
	for name, test := range map[string]struct {
		port80 http.Handler
		want   bool
	}{
		"a gateway":    {gateway, true},
		"the old site": {http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "welcome") }), false},
		"a redirect":   {http.RedirectHandler("https://elsewhere.example:8443/admin", http.StatusFound), true}, // whose target is ignored
	} {
		plain := httptest.NewServer(test.port80)
		n := &internet{
			cache:   map[string][]string{"a.example.": {"192.0.2.1"}},
			servers: map[string]string{"192.0.2.1:80": plain.Listener.Addr().String(), "192.0.2.1:443": secure.Listener.Addr().String()},
		}
		p := n.prober()
		if got := p.probe(t.Context(), "a.example", expect).reached; got != test.want {
			t.Errorf("%s: reached is %t, after dialing %v", name, got, n.dialed)
		}
		p.proxy = http.ProxyURL(&url.URL{Host: "proxy.test"})
		if p.probe(t.Context(), "a.example", expect).reached {
			t.Errorf("%s: the probe has bypassed the HTTP proxy", name)
		}
		plain.Close()
	}
}

func TestProbeConnectsToNoInternalAddress(t *testing.T) {
	n := &internet{
		cache:   map[string][]string{"ns.test.": {"192.0.2.53"}, "a.example.test.": {"10.0.0.1"}, "ns.example.test.": {"10.0.0.53"}},
		servers: map[string]string{"192.0.2.53:53": nameServer(t, "example.test. NS ns.example.test.")},
	}
	seen := n.prober().probe(t.Context(), "a.example.test", table.Challenge{})
	if fmt.Sprint(n.dialed) != "[192.0.2.53:53]" || strings.Contains(describe([]sighting{seen}), "10.0.0.") {
		t.Errorf("it dialed %v, and says %q", n.dialed, describe([]sighting{seen}))
	}
	for address := range strings.FieldsSeq(`0.0.0.0 0.1.2.3 127.0.0.1 10.1.2.3 172.16.0.1 192.168.0.1 169.254.0.1 100.64.0.1 168.63.129.16 192.0.0.1
		198.18.0.1 224.0.0.1 255.255.255.255 :: ::1 fe80::1 fd00::1 fec0::1 ff02::1 ::ffff:10.0.0.1 64:ff9b::a00:1 2002:a00:1:: 2001::1`) {
		if isPublic(netip.MustParseAddr(address)) {
			t.Errorf("%s counts as public", address)
		}
	}
}
