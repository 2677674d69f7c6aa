package pki

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shoal/internal/cidrs"
	"shoal/internal/rules/protocol"
	"shoal/internal/testkit/testport"
)

// joinFixture is a peer that admits hosts, on a real TLS port on loopback.
type joinFixture struct {
	peer    *Peer
	server  *JoinServer
	address string
	token   Token

	mu      sync.Mutex
	clock   time.Time
	tokens  map[string]TokenRecord
	peers   map[string]PeerRecord // by name
	lookups atomic.Int64
	broken  error
	levels  protocol.Peers
	newest  func() (*Cluster, error) // nil: those of the peer
}

// LookupToken implements Registry.
func (d *joinFixture) LookupToken(_ context.Context, id string) (TokenRecord, bool, error) {
	d.lookups.Add(1)
	record, found := d.tokens[id]
	return record, found, d.broken
}

// NameTaken implements Registry.
func (d *joinFixture) NameTaken(_ context.Context, name, peerID string) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	record, found := d.peers[name]
	return name == "founder" || found && record.PeerID != peerID, nil
}

// RegisterPeer implements Registry.
func (d *joinFixture) RegisterPeer(_ context.Context, record PeerRecord) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.peers[record.Name] = record
	return nil
}

// NewestKeys implements Registry.
func (d *joinFixture) NewestKeys(context.Context) (*Cluster, error) {
	if d.newest != nil {
		return d.newest()
	}
	return d.peer.Cluster(), nil
}

// Members implements Registry.
func (d *joinFixture) Members() []string { return []string{"192.0.2.1:7443"} }

// LiveLevels implements Registry.
func (d *joinFixture) LiveLevels() protocol.Peers { return d.levels }

// Now implements Clock.
func (d *joinFixture) Now() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.clock
}

func newJoinFixture(t *testing.T, now time.Time) *joinFixture {
	t.Helper()
	cluster := newCluster(t, now)
	d := &joinFixture{clock: now, peers: map[string]PeerRecord{}}
	d.peer, _ = newPeer(t, cluster, "founder", now)
	var err error
	if d.token, err = NewToken(cluster.Pin()); err != nil {
		t.Fatal(err)
	}
	d.tokens = map[string]TokenRecord{d.token.ID: {ID: d.token.ID, Secret: d.token.Secret, Expires: now.Add(time.Hour), Usable: true}}
	d.server = &JoinServer{
		Peer: d.peer, Version: "test", Logger: slog.New(slog.DiscardHandler),
		Registry: d, Clock: d,
	}
	listener, err := tls.Listen("tcp", "127.0.0.1:0",
		&tls.Config{NextProtos: []string{JoinService}, GetCertificate: d.peer.GetCertificate, MinVersion: tls.VersionTLS13})
	if err != nil {
		t.Fatal(err)
	}
	d.address = listener.Addr().String()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- d.server.Run(ctx, plainListener{listener}) }()
	t.Cleanup(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	})
	return d
}

// plainListener hides the TLS type, as the link does: http.Server would look
// for a handler of the negotiated protocol otherwise.
type plainListener struct{ net.Listener }

func (l plainListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return struct{ net.Conn }{conn}, err
}

// newJoiner returns a joining host with an empty data directory.
func (d *joinFixture) newJoiner(t *testing.T, name string) (Joiner, string) {
	t.Helper()
	dir := t.TempDir()
	pending, err := Prepare(dir)
	if err != nil {
		t.Fatal(err)
	}
	return Joiner{
		Token: d.token, Pending: pending, Name: name, Version: "test", Zone: "z1", Port: 7443,
		Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}, Now: func() time.Time { return d.clock },
	}, dir
}

func TestJoin(t *testing.T) {
	d := newJoinFixture(t, noon)
	joiner, dir := d.newJoiner(t, "second")
	joined, err := joiner.Join(t.Context(), []string{d.address})
	if err != nil {
		t.Fatal(err)
	}
	record := d.peers["second"]
	if record.PeerID != joined.Peer.ID || record.Zone != "z1" || record.Port != 7443 || record.WireGuard != joiner.Pending.WireGuard.Public() ||
		record.Addresses[0] != joined.Advertise || !record.Joined.Equal(noon) {
		t.Errorf("registered %+v", record)
	}
	if joined.Members[0] != "192.0.2.1:7443" {
		t.Errorf("members %v", joined.Members)
	}
	read, err := Load(dir, noon)
	if err != nil {
		t.Fatal(err)
	}
	if read.Cluster().ID != d.peer.Cluster().ID || read.Founder || !bytes.Equal(read.Cluster().GossipKey, d.peer.Cluster().GossipKey) {
		t.Error("the joined peer does not hold the cluster's secrets")
	}
	// Only the CA's key can sign the next one.
	if third, _ := newPeer(t, read.Cluster(), "third", noon); third.Cluster().ID != d.peer.Cluster().ID {
		t.Error("the joined peer cannot let the next one in")
	}
}

func TestJoinTakesTheConnectionsAddress(t *testing.T) {
	d := newJoinFixture(t, noon)
	joiner, _ := d.newJoiner(t, "second")
	joiner.Addresses = nil
	joined, err := joiner.Join(t.Context(), []string{d.address})
	if err != nil || joined.Advertise.String() != "127.0.0.1" {
		t.Errorf("%v, %+v", err, joined)
	}
}

// The answer got lost, or the host crashed before it wrote it down.
func TestJoinAgainIsTheSamePeer(t *testing.T) {
	d := newJoinFixture(t, noon)
	joiner, dir := d.newJoiner(t, "second")
	d.peers["second"] = PeerRecord{Name: "second", PeerID: joiner.Pending.ID}
	if _, err := joiner.Join(t.Context(), []string{d.address}); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(dir, noon); err != nil {
		t.Error(err)
	}
}

func TestJoinRefusals(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(t *testing.T, d *joinFixture, j *Joiner)
		want  string
	}{
		{"wrong secret", func(_ *testing.T, _ *joinFixture, j *Joiner) { j.Token.Secret = "aaaaaaaaaaaaaaaa" },
			"the token is not known to this cluster"},
		{"unknown token", func(_ *testing.T, _ *joinFixture, j *Joiner) { j.Token.ID = "zzzzzz" }, "the token is not known to this cluster"},
		{"expired token", func(_ *testing.T, d *joinFixture, _ *Joiner) {
			d.clock = noon.Add(2 * time.Hour)
		}, "the token expired at 2026-06-01 13:00:00 UTC"},
		{"a clock ahead", func(_ *testing.T, d *joinFixture, j *Joiner) {
			j.Now = func() time.Time { return noon.Add(3 * time.Minute) }
		},
			"this host's clock says 2026-06-01 12:03:00 UTC, the cluster's says 2026-06-01 12:00:00 UTC, 3m0s apart"},
		{"a clock a year behind", func(_ *testing.T, d *joinFixture, j *Joiner) {
			j.Now = func() time.Time { return noon.AddDate(-1, 0, 0) }
		},
			"set this host's clock"},
		{"a member that is too old", func(_ *testing.T, d *joinFixture, _ *Joiner) { d.levels = protocol.Peers{"stray": 0} }, "stray runs 0.6"},
		{"name taken", func(_ *testing.T, _ *joinFixture, j *Joiner) { j.Name = "founder" }, `the name "founder" is taken by another peer`},
		{"no DNS name", func(_ *testing.T, _ *joinFixture, j *Joiner) { j.Name = "Not_A_Name" }, "not a DNS name"},
		{"an address nobody reaches", func(_ *testing.T, _ *joinFixture, j *Joiner) { j.Addresses[0] = netip.IPv4Unspecified() }, "--advertise"},
		{"an address among the pods", func(_ *testing.T, _ *joinFixture, j *Joiner) {
			j.Addresses[0] = netip.MustParseAddr("10.33.1.1")
		}, "inside the cluster's pod range"},
		{"a DNS server among the pods", func(_ *testing.T, _ *joinFixture, j *Joiner) {
			j.Uses = []cidrs.Use{cidrs.Address("DNS server", netip.MustParseAddr("10.42.0.2"))}
		}, "its DNS server 10.42.0.2 collides with the cluster's CIDR 10.32.0.0/12"},
		{"a store without quorum", func(_ *testing.T, d *joinFixture, _ *Joiner) { d.broken = errors.New("secret internals") },
			"its store is unavailable"},
		{"another cluster's token", func(t *testing.T, _ *joinFixture, j *Joiner) {
			j.Token.Pin = newCluster(t, noon).Pin()
		}, "belongs to another cluster than the token"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newJoinFixture(t, noon)
			joiner, dir := d.newJoiner(t, "second")
			c.spoil(t, d, &joiner)
			_, err := joiner.Join(t.Context(), []string{d.address})
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %v does not say %q", err, c.want)
			}
			if err != nil && (strings.Contains(err.Error(), "\n") || strings.Contains(err.Error(), "secret internals") ||
				strings.Contains(err.Error(), joiner.Token.Secret)) {
				t.Errorf("says too much: %q", err)
			}
			if retryable := strings.Contains(c.name, "clock") || c.name == "a store without quorum"; IsRetryable(err) != retryable {
				t.Errorf("is it worth trying again after %v? %t", err, IsRetryable(err))
			}
			if _, err := Load(dir, noon); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("a refused host has an identity: %v", err)
			}
			if len(d.peers) != 0 {
				t.Errorf("a refused host was registered: %v", d.peers)
			}
		})
	}
}

// The secret must not be told to a server that did not prove to be the pinned
// cluster, nor while the clocks disagree.
func TestSecretIsToldLast(t *testing.T) {
	d := newJoinFixture(t, noon)
	joiner, _ := d.newJoiner(t, "second")
	foreign := joiner
	foreign.Token.Pin = newCluster(t, noon).Pin()
	late := joiner
	late.Now = func() time.Time { return noon.Add(time.Hour) }
	for _, j := range []Joiner{foreign, late} {
		if _, err := j.Join(t.Context(), []string{d.address}); err == nil {
			t.Error("joined")
		}
	}
	if n := d.lookups.Load(); n != 0 {
		t.Errorf("the token was presented %d times", n)
	}
}

// A thief with a token's text and any certificate of his own is no peer.
func TestJoinRefusesImpostorServers(t *testing.T) {
	d := newJoinFixture(t, noon)
	other := newCluster(t, noon)
	thief, _ := newPeer(t, other, "founder", noon)
	// He shows the real CA's certificate, which is public, above his own leaf.
	certificate := tls.Certificate{
		Certificate: [][]byte{thief.Certificate().Certificate[0], d.peer.Cluster().CA.Raw}, PrivateKey: thief.key,
	}
	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.TLS = &tls.Config{Certificates: []tls.Certificate{certificate}, NextProtos: []string{JoinService}}
	server.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	server.StartTLS()
	t.Cleanup(server.Close)
	joiner, _ := d.newJoiner(t, "second")
	_, err := joiner.Join(t.Context(), []string{server.Listener.Addr().String()})
	if err == nil || !strings.Contains(err.Error(), "not a Shoal peer") {
		t.Errorf("%v", err)
	}
}

func TestJoinAtDeadAddresses(t *testing.T) {
	d := newJoinFixture(t, noon)
	dead := testport.Reserve(t)
	web := httptest.NewServer(http.NotFoundHandler())
	t.Cleanup(web.Close)
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	secure.StartTLS()
	t.Cleanup(secure.Close)
	for _, c := range []struct {
		address, want string
		retryable     bool
	}{
		{dead, "no peer is reachable at " + dead + " (connection refused): check the address", true},
		{web.Listener.Addr().String(), "is not a Shoal peer", false},
		{secure.Listener.Addr().String(), "is not a Shoal peer", true}, // so a peer answers that is about to begin
		{"no-such-host.invalid:7443", "no peer is reachable at no-such-host.invalid:7443", true},
	} {
		joiner, _ := d.newJoiner(t, "second")
		_, err := joiner.Join(t.Context(), []string{c.address})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.address, err, c.want)
		}
		if IsRetryable(err) != c.retryable {
			t.Errorf("%s: is it worth trying again after %v? %t", c.address, err, IsRetryable(err))
		}
	}
	joiner, _ := d.newJoiner(t, "second")
	if _, err := joiner.Join(t.Context(), []string{dead, d.address}); err != nil {
		t.Errorf("one living address of two: %v", err)
	}
	if _, err := joiner.Join(t.Context(), nil); err == nil {
		t.Error("joined through no address")
	}
}

func TestGuessingIsSlowedDown(t *testing.T) {
	d := newJoinFixture(t, noon)
	joiner, _ := d.newJoiner(t, "second")
	wrong := joiner
	wrong.Token.Secret = "aaaaaaaaaaaaaaaa"
	var err error
	for range attemptsPerToken + 1 {
		_, err = wrong.Join(t.Context(), []string{d.address})
	}
	if err == nil || !strings.Contains(err.Error(), "too many failed joins") {
		t.Errorf("after %d attempts: %v", attemptsPerToken+1, err)
	}
	before := d.lookups.Load()
	if _, err := joiner.Join(t.Context(), []string{d.address}); err == nil || d.lookups.Load() != before {
		t.Error("the right token was looked at too during the pause")
	}
	d.mu.Lock()
	d.clock = noon.Add(attemptWindow)
	d.mu.Unlock()
	if _, err := joiner.Join(t.Context(), []string{d.address}); err != nil {
		t.Errorf("after the pause: %v", err)
	}
}

func TestAttemptsOfOneSourceLeaveOthersAlone(t *testing.T) {
	var a attempts
	bad := newAttempt(netip.MustParseAddr("192.0.2.1"), "abcdef")
	good := newAttempt(netip.MustParseAddr("192.0.2.2"), "abcdef")
	for range attemptsPerToken {
		a.failed(bad, noon)
	}
	if a.allowed(bad, noon) || !a.allowed(good, noon) {
		t.Error("the wrong source is held up")
	}
	if !a.allowed(bad, noon.Add(attemptWindow)) || !a.allowed(bad, noon.Add(-time.Hour)) {
		t.Error("the pause does not end")
	}
}

// TestFailingJoinersBlockNoValidToken: hosts keep restarting with an expired token, each at its own address or all behind one NAT.
func TestFailingJoinersBlockNoValidToken(t *testing.T) {
	var a attempts
	nat := netip.MustParseAddr("198.51.100.1")
	for i := range 40 {
		for _, source := range []netip.Addr{netip.AddrFrom4([4]byte{192, 0, 2, byte(i)}), nat} {
			for failing := newAttempt(source, fmt.Sprintf("old%03d", i)); a.allowed(failing, noon); {
				a.failed(failing, noon)
			}
		}
	}
	for _, source := range []netip.Addr{netip.MustParseAddr("203.0.113.1"), netip.MustParseAddr("192.0.2.1"), nat} {
		if !a.allowed(newAttempt(source, "valid1"), noon) {
			t.Errorf("a valid token from %s is blocked", source)
		}
	}
}

func TestAttemptsAreBounded(t *testing.T) {
	var a attempts
	source := netip.MustParseAddr("192.0.2.1")
	tried := 0
	for ; a.allowed(newAttempt(source, fmt.Sprintf("%06d", tried)), noon) && tried < 2*attemptsPerSource; tried++ {
		a.failed(newAttempt(source, fmt.Sprintf("%06d", tried)), noon)
	}
	if tried != attemptsPerSource {
		t.Errorf("one address tried %d tokens", tried)
	}
	for range 2 * attemptsRemembered {
		source = source.Next()
		a.failed(newAttempt(source, strings.Repeat("x", 1000)), noon)
	}
	if len(a.byToken) > attemptsRemembered || len(a.bySource) > attemptsRemembered || a.byToken[attempt{source: source}] != 1 {
		t.Errorf("%d tokens and %d addresses are remembered", len(a.byToken), len(a.bySource))
	}
}

func TestCheckAddress(t *testing.T) {
	d := newJoinFixture(t, noon)
	stranger, _ := newPeer(t, newCluster(t, noon), "stranger", noon)
	if err := stranger.CheckAddress(t.Context(), nil, d.address); err == nil ||
		!strings.Contains(err.Error(), "belongs to another cluster than this data directory") {
		t.Errorf("%v", err)
	}
	if err := d.peer.CheckAddress(t.Context(), nil, d.address); err != nil {
		t.Error(err)
	}
	if err := d.peer.CheckAddress(t.Context(), nil, "127.0.0.1:1"); err != nil {
		t.Errorf("a dead address must not stop a resume: %v", err)
	}
	if err := stranger.CheckToken(d.token); err == nil || !strings.Contains(err.Error(), "the token is for another one") {
		t.Errorf("%v", err)
	}
	if err := d.peer.CheckToken(d.token); err != nil {
		t.Error(err)
	}
}

// FuzzJoinRequest sends any bytes to the handler: it answers with a refusal
// and registers nobody, whatever they are.
func FuzzJoinRequest(f *testing.F) {
	cluster, err := Found(noon, podRange, serverRange)
	if err != nil {
		f.Fatal(err)
	}
	good, err := json.Marshal(JoinRequest{TokenID: "abcdef", TokenSecret: "0123456789abcdef", Name: "n", Time: noon, Port: 1,
		Addresses: []netip.Addr{homeAddress}})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	f.Add([]byte(`{"csr":"AAAA","addresses":[null]}`))
	f.Add([]byte(`[`))
	f.Add([]byte{})
	self := &Peer{}
	self.cluster.Store(cluster)
	f.Fuzz(func(t *testing.T, body []byte) {
		server := &JoinServer{
			Peer: self, Logger: slog.New(slog.DiscardHandler), Clock: &joinFixture{clock: noon}, Registry: closed{t, self},
		}
		recorder := httptest.NewRecorder()
		server.Handler().ServeHTTP(recorder, httptest.NewRequest(http.MethodPost, joinPath, bytes.NewReader(body)))
		var refused Refusal
		if recorder.Code == http.StatusOK || json.Unmarshal(recorder.Body.Bytes(), &refused) != nil || refused.Message == "" {
			t.Errorf("status %d, %s", recorder.Code, recorder.Body)
		}
	})
}

// closed is a registry with one token, by which no peer is to be registered.
type closed struct {
	t    *testing.T
	self *Peer
}

func (closed) LookupToken(context.Context, string) (TokenRecord, bool, error) {
	return TokenRecord{ID: "abcdef", Secret: "0123456789abcdef", Usable: true}, true, nil
}
func (closed) NameTaken(context.Context, string, string) (bool, error) { return false, nil }
func (c closed) RegisterPeer(context.Context, PeerRecord) error        { c.t.Error("registered"); return nil }
func (c closed) NewestKeys(context.Context) (*Cluster, error)          { return c.self.Cluster(), nil }
func (closed) Members() []string                                       { return nil }

func (closed) LiveLevels() protocol.Peers { return nil }

// FuzzBundle reads any bytes as a cluster's secrets.
func FuzzBundle(f *testing.F) {
	cluster, err := Found(noon, podRange, serverRange)
	if err != nil {
		f.Fatal(err)
	}
	good, err := json.Marshal(cluster)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	f.Add([]byte(`{}`))
	f.Add([]byte(`{"ca":"-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----"}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		var read Cluster
		if err := json.Unmarshal(text, &read); err == nil && read.check() != nil {
			t.Error("an inconsistent cluster was accepted")
		}
	})
}

func TestGuestRequests(t *testing.T) {
	d := newJoinFixture(t, noon)
	joiner, _ := d.newJoiner(t, "edge")
	from := netip.MustParseAddr("198.51.100.1")
	at := func(addresses ...string) func(*JoinRequest) {
		return func(r *JoinRequest) {
			r.Addresses = nil
			for _, address := range addresses {
				r.Addresses = append(r.Addresses, netip.MustParseAddr(address))
			}
		}
	}
	for want, change := range map[string]func(*JoinRequest){
		"not a valid label value": func(r *JoinRequest) { r.Zone = "a b" },
		"not printable":           func(r *JoinRequest) { r.Version = "\x1b[2J" },
		"at most 64":              func(r *JoinRequest) { r.Version = strings.Repeat("1", 65) },
		"between 1 and 32":        at(),
		"127.0.0.1 is not":        at("127.0.0.1"),
		"fe80::1 is not":          at("192.0.2.9", "fe80::1%eth0"),
		"lies inside":             at("::ffff:" + podRange.Addr().Next().String()),
	} {
		request, err := joiner.request(nil)
		if err != nil {
			t.Fatal(err)
		}
		change(&request)
		if _, err := d.server.admitGuest(t.Context(), request, from, noon); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got: %v", want, err)
		}
	}
}

// For 0.7: its peers and joiners read these fields.
func TestJoinMessagesSuitTheLastRelease(t *testing.T) {
	d := newJoinFixture(t, noon)
	joiner, _ := d.newJoiner(t, "second")
	request, err := joiner.request(nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		message any
		field   string
	}{
		{request, `"keys":2`}, {request, `"domains":true`}, {request, `"guests":true`}, {d.peer.hello("test", noon), `"guests":true`},
	} {
		if text, err := json.Marshal(c.message); err != nil || !strings.Contains(string(text), c.field) {
			t.Errorf("%T lacks %s: %s (%v)", c.message, c.field, text, err)
		}
	}
}
