package keyring

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"time"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/internal/testkit/polling"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/storekey"
)

// gossip is the set of live peers, shared by all peers of a test.
type gossip struct {
	mu    sync.Mutex
	alive []string
	keys  map[string][][]byte
}

// gossipView is one peer's view of gossip.
type gossipView struct {
	*gossip
	id string
}

func (h gossipView) Alive() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.alive)
}

func (h gossipView) SetKeys(keys [][]byte) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.keys[h.id] = keys
	return nil
}

// cluster is several peers on one store, with a fake clock.
type cluster struct {
	host   *consensus.Host
	gossip *gossip
	peers  []*Keyring
	mu     sync.Mutex
	now    time.Time
	renew  error
}

// FetchKeys implements Peer, and returns the first peer's keys.
func (c *cluster) FetchKeys(context.Context) (*pki.Cluster, error) {
	return c.peers[0].Self.Cluster(), nil
}
func (c *cluster) UseKeys(*pki.Cluster) error         { return nil }
func (c *cluster) RenewSecrets(context.Context) error { return c.renew }
func (c *cluster) ForgetCAs(context.Context) error    { return nil }

// Now implements pki.Clock.
func (c *cluster) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *cluster) pass(d time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
}

func newCluster(t *testing.T, names ...string) *cluster {
	t.Helper()
	c := &cluster{host: consensustest.NewHost(t, 1), gossip: &gossip{keys: map[string][][]byte{}}, now: time.Now()}
	shared, err := pki.Found(c.now, netip.MustParsePrefix("10.32.0.0/12"), netip.MustParsePrefix("10.96.0.0/16"))
	if err != nil {
		t.Fatal(err)
	}
	written := records.New(c.host, c.Now)
	for _, name := range names {
		pending, err := pki.Prepare(t.TempDir())
		if err != nil {
			t.Fatal(err)
		}
		self, err := pending.Found(c.now, shared, name, nil)
		if err != nil {
			t.Fatal(err)
		}
		c.gossip.alive = append(c.gossip.alive, self.ID)
		c.peers = append(c.peers, New(Keyring{
			Self: self, Records: written, Members: gossipView{c.gossip, self.ID}, Version: "v2", Clock: c, Peer: c,
			Log: slog.New(slog.DiscardHandler),
		}))
		record := pki.PeerRecord{PeerID: self.ID, Name: name, Version: "v2", Joined: c.now}
		if err := written.Register(t.Context(), func(string) bool { return true }, record); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// poll lets the peers read the record, and then lets the leader take the steps that are due.
func (c *cluster) poll(t *testing.T, peers ...*Keyring) {
	t.Helper()
	for _, peer := range peers {
		peer.poll(t.Context())
	}
	if err := peers[len(peers)-1].step(t.Context()); err != nil && !errors.Is(err, c.renew) {
		t.Fatal(err)
	}
}

func begin(kind pki.Kind, now time.Time) func(*pki.Cluster) (*pki.Cluster, error) {
	return func(c *pki.Cluster) (*pki.Cluster, error) { return c.Begin(kind, now) }
}

// write starts a rotation as Change does, without waiting for a Follow loop.
func (c *cluster) write(t *testing.T, by *Keyring, kind pki.Kind) {
	t.Helper()
	_, at, err := by.Records.Keys(t.Context(), consensus.Linearizable)
	if err != nil {
		t.Fatal(err)
	}
	next, err := begin(kind, c.Now())(by.Self.Cluster())
	if err != nil {
		t.Fatal(err)
	}
	if written, err := by.write(t.Context(), next, at); err != nil || !written {
		t.Fatal(written, err)
	}
}

// TestRotationSurvivesItsInitiator: the peer stops right after the first step, and the others complete the rotation. When it returns, it has none of
// the current keys, and fetches them.
func TestRotationSurvivesItsInitiator(t *testing.T) {
	c := newCluster(t, "alpha", "beta", "gamma")
	gamma := c.peers[2]
	c.poll(t, c.peers...)
	if at, _, err := gamma.Records.Keys(t.Context(), consensus.Local); err != nil || at.Generation != 0 {
		t.Errorf("an idle cluster has written keys: %+v, %v", at, err)
	}
	c.write(t, gamma, pki.KeyGossip)
	gamma.poll(t.Context())
	c.write(t, gamma, pki.KeyEncryption)
	c.gossip.alive = c.gossip.alive[:2]
	here := c.peers[:2]
	c.renew = errors.New("a Secret cannot be written")
	for range 8 {
		c.poll(t, here...)
		c.pass(5 * time.Second)
	}
	turn := here[0].Self.Cluster().Turn(pki.KeyEncryption)
	if turn.Phase != pki.Used {
		t.Errorf("with Secrets that are still sealed with the old key it is %q", turn.Phase)
	}
	c.renew = nil
	for range 6 {
		c.poll(t, here...)
		c.pass(10 * time.Minute)
	}
	now := here[0].Self.Cluster()
	if now.Turning() || now.Turn(pki.KeyEncryption).Number != 2 || here[1].Self.Cluster().Generation != now.Generation {
		t.Fatalf("it stands at %+v", now.Turn(pki.KeyEncryption))
	}
	standing, err := here[0].Standing(t.Context())
	if err != nil || !slices.Equal(standing.Off, []string{"gamma"}) || len(standing.Awaited) > 0 {
		t.Errorf("%+v, %v", standing, err)
	}
	c.gossip.alive = append(c.gossip.alive, gamma.Self.ID)
	gamma.poll(t.Context())
	if !bytes.Equal(gamma.Self.Cluster().EncryptionKey, now.EncryptionKey) || !bytes.Equal(c.gossip.keys[gamma.Self.ID][0], now.GossipKey) {
		t.Error("who comes back does not have the keys")
	}
}

// unable is a peer that fails to apply new keys.
type unable struct {
	Peer
	why error
}

func (u unable) UseKeys(*pki.Cluster) error { return u.why }

// TestRotationWaitsForEveryLivePeer: a peer with a full disk is named with the reason, and blocks the next step.
func TestRotationWaitsForEveryLivePeer(t *testing.T) {
	c := newCluster(t, "alpha", "beta")
	c.poll(t, c.peers...)
	c.write(t, c.peers[0], pki.KeyGossip)
	full := errors.New("no space left on device")
	c.peers[1].Peer = unable{c, full}
	for range 3 {
		c.peers[1].poll(t.Context())
		c.peers[0].poll(t.Context())
		if err := c.peers[0].step(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.pass(time.Minute)
	}
	if phase := c.peers[0].Self.Cluster().Turn(pki.KeyGossip).Phase; phase != pki.Accepted {
		t.Errorf("without beta it is %q", phase)
	}
	standing, err := c.peers[0].Standing(t.Context())
	if err != nil || !slices.Equal(standing.Awaited, []string{"beta (no space left on device)"}) {
		t.Errorf("%+v, %v", standing, err)
	}
	c.peers[1].Peer = c
	for range 6 {
		c.poll(t, c.peers...)
		c.pass(time.Minute)
	}
	if c.peers[0].Self.Cluster().Turning() {
		t.Errorf("%+v", c.peers[0].Self.Cluster().Turn(pki.KeyGossip))
	}
}

func TestPeerWithoutAReportIsAwaitedWhileItLives(t *testing.T) {
	c := newCluster(t, "alpha", "beta", "gamma")
	c.peers[0].poll(t.Context())
	c.gossip.alive = c.gossip.alive[:2]
	standing, err := c.peers[0].Standing(t.Context())
	if err != nil || !slices.Equal(standing.Awaited, []string{"beta"}) || !slices.Equal(standing.Off, []string{"gamma"}) {
		t.Errorf("%+v, %v", standing, err)
	}
}

// For 0.7: it compares the version in a report with that in the peer's record.
func TestReportSuitsTheLastRelease(t *testing.T) {
	c := newCluster(t, "alpha")
	c.peers[0].poll(t.Context())
	kv, _, _, err := c.host.Get(t.Context(), consensus.MetaShard, storekey.KeyHolders+c.peers[0].Self.ID, consensus.Linearizable)
	if want := `{"generation":0,"version":"v2"}`; err != nil || string(kv.Value) != want {
		t.Errorf("the report is %s (%v), want %s", kv.Value, err, want)
	}
}

// TestChangeReturnsWithTheKeys: two peers start a rotation at once, and one of them learns that the other was first.
func TestChangeReturnsWithTheKeys(t *testing.T) {
	c := newCluster(t, "alpha", "beta")
	ctx, cancel := context.WithCancel(t.Context())
	var loops sync.WaitGroup
	defer loops.Wait()
	defer cancel()
	for _, peer := range c.peers {
		loops.Go(func() { _ = peer.Follow(ctx) })
	}
	results := make(chan error, 2)
	for _, peer := range c.peers {
		go func() { results <- peer.Change(ctx, begin(pki.KeyTokens, c.Now())) }()
	}
	one, other := <-results, <-results
	if (one == nil) == (other == nil) || !errors.Is(errors.Join(one, other), pki.ErrTurning) {
		t.Errorf("%v; %v", one, other)
	}
	polling.Soon(t, "both have it", func(context.Context) error {
		if c.peers[0].Self.Cluster().Generation != 1 || c.peers[1].Self.Cluster().Generation != 1 {
			return errors.New("one has not")
		}
		return nil
	})
}
