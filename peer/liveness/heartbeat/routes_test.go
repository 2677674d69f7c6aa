package heartbeat

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/peer/liveness/clock"
)

// always is an authority that never expires.
type always struct{}

func (always) Within(time.Duration) bool { return true }

// trio is three voters "a", "b" and "c" in virtual time. Only "a" renews, and it reaches the others through pipes.
type trio struct {
	servers map[string]*Server
	relays  atomic.Int64
	dials   atomic.Int64

	mu       sync.Mutex
	leader   string // the one that a quorum confirms
	believed map[string]string
	cut      string // the peer that "a" cannot reach
}

type trioPeer struct {
	*trio
	id string
}

func (p trioPeer) Within(time.Duration) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.leader == p.id
}

func (p trioPeer) MetaLeader() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.believed[p.id]
}

func (p trioPeer) LeadsMeta() bool                                { return p.MetaLeader() == p.id }
func (p trioPeer) Leader(context.Context, uint64) (string, error) { return p.MetaLeader(), nil }
func (trioPeer) ForgetLeader(uint64, string)                      {}
func (trioPeer) Voters(uint64) []string                           { return []string{"a", "b", "c"} }
func (trioPeer) NodeOf(string) string                             { return "one" }
func (trioPeer) Exchange(store.Revision) store.Revision           { return 0 }
func (trioPeer) Quarantined() map[uint64]string                   { return nil }

func (c *trio) DialWithin(ctx context.Context, peer, _ string, connect time.Duration) (net.Conn, error) {
	if peer == c.cut {
		select {
		case <-ctx.Done():
		case <-time.After(connect):
		}
		return nil, errors.New("timeout")
	}
	c.dials.Add(1)
	near, far := net.Pipe()
	go c.servers[peer].converse(context.WithoutCancel(ctx), proven{far})
	return near, nil
}

func (c *trio) Post(_ context.Context, peer, _ string, body, response any) (err error) {
	c.relays.Add(1)
	var in relayed
	if err := json.Unmarshal(must(json.Marshal(body)), &in); err != nil {
		return err
	}
	*response.(*answer), err = c.servers[peer].takeRelayed(nil, in)
	return err
}

// leased is a node that notes the greatest age of its lease.
type leased struct {
	NoNode
	last   time.Time
	oldest time.Duration
	fenced bool
}

func (n *leased) Fence(context.Context) { n.fenced = true }

func (n *leased) Renewed(at time.Time) error {
	n.oldest = max(n.oldest, time.Since(n.last))
	n.last = at
	return nil
}

// renewer starts the servers, and returns the renewer of "a".
func (c *trio) renewer(node Node) *Renewer {
	c.servers = map[string]*Server{}
	for id := range c.believed {
		c.servers[id] = &Server{Table: NewTable(clock.New(nil)), Peer: trioPeer{c, id}, Calls: c}
		c.servers[id].Table.Judge(trioPeer{c, id}, map[string]bool{}, 3)
	}
	own := c.servers["a"].Table
	return &Renewer{
		Store: trioPeer{c, "a"}, Link: c, PeerID: "a", Name: "one", Table: own, Clock: own.clock, Node: node,
		Log: slog.New(slog.DiscardHandler),
	}
}

// renewFor runs the renewer of "a" for a minute.
func (c *trio) renewFor(t *testing.T) *leased {
	node := &leased{last: time.Now()}
	r := c.renewer(node)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := r.Run(ctx); err != nil {
		t.Error(err)
	}
	node.oldest = max(node.oldest, time.Since(node.last))
	return node
}

func TestRenewalRoutes(t *testing.T) {
	for name, test := range map[string]struct {
		cluster         *trio
		relayed, fenced bool
	}{
		"direct": {cluster: &trio{leader: "b", believed: map[string]string{"a": "b", "b": "b", "c": "b"}}},
		"the path to the leader is down": {
			cluster: &trio{leader: "b", believed: map[string]string{"a": "b", "b": "b", "c": "b"}, cut: "b"}, relayed: true,
		},
		"deposed while its disk stalls":    {cluster: &trio{leader: "b", believed: map[string]string{"a": "a", "b": "b", "c": "b"}}},
		"deposed by the other voter":       {cluster: &trio{leader: "c", believed: map[string]string{"a": "a", "b": "c", "c": "c"}}},
		"follows a deposed leader":         {cluster: &trio{leader: "c", believed: map[string]string{"a": "b", "b": "b", "c": "c"}}},
		"believes to lead, without quorum": {cluster: &trio{believed: map[string]string{"a": "a", "b": "a", "c": "a"}}, fenced: true},
		"follows a leader without quorum":  {cluster: &trio{believed: map[string]string{"a": "b", "b": "b", "c": "b"}}, fenced: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				node := test.cluster.renewFor(t)
				if node.fenced != test.fenced || test.fenced != (node.oldest >= deadlines.Lost) || test.fenced && node.oldest < time.Minute {
					t.Errorf("fenced: %t; the lease got %s old", node.fenced, node.oldest)
				}
				if relays := test.cluster.relays.Load(); relays > 0 != test.relayed {
					t.Errorf("%d renewals were relayed", relays)
				}
			})
		})
	}
}

// silentLeader is a link on which the requests to "b" time out, as on a socket.
type silentLeader struct{ *trio }

func (l silentLeader) DialWithin(ctx context.Context, peer, service string, connect time.Duration) (net.Conn, error) {
	if peer != "b" {
		return l.trio.DialWithin(ctx, peer, service, connect)
	}
	near, _ := net.Pipe()
	return near, nil
}

// The socket and the context of the first request time out at the same instant, in either order.
func TestRenewalReachesALeaderElectedDuringItsTimeout(t *testing.T) {
	for range 100 {
		synctest.Test(t, func(t *testing.T) {
			c := &trio{leader: "b", believed: map[string]string{"a": "b", "b": "b", "c": "b"}}
			r := c.renewer(NoNode{})
			r.routes.open(silentLeader{c})
			defer r.routes.close()
			time.AfterFunc(deadlines.RenewTimeout/2, func() {
				c.mu.Lock()
				defer c.mu.Unlock()
				c.leader = "c"
				c.believed = map[string]string{"a": "c", "b": "b", "c": "c"}
			})
			r.renewed = time.Now().Add(-deadlines.Renew)
			if _, err := r.renewAsPeer(t.Context()); err != nil {
				t.Fatal(err)
			}
		})
	}
}

func TestRenewalsWithoutALeaderDialEachVoterOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := &trio{believed: map[string]string{"a": "", "b": "", "c": ""}}
		cluster.renewFor(t)
		if dials := cluster.dials.Load(); dials != 2 {
			t.Errorf("%d dials in a minute, want one for each of the two other voters", dials)
		}
	})
}

func TestRenewalsAreSpreadInLargeClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for nodes, want := range map[int]int{fewNodes: 1, fewNodes + 1: phases} {
			moments := map[time.Duration]bool{}
			for name := range 200 {
				wait := (&Renewer{Name: string(rune('a' + name)), nodes: nodes}).untilNext()
				moments[wait] = true
				if wait <= 0 || wait > deadlines.Renew {
					t.Fatalf("the next renewal is in %s", wait)
				}
			}
			if len(moments) != want {
				t.Errorf("%d nodes renew at %d moments, want %d", nodes, len(moments), want)
			}
		}
	})
}

// extended is a stand-in that has vouched until a point in time.
type extended struct {
	until   time.Time
	vouched atomic.Bool
}

func (e *extended) LeaseAge() (time.Duration, bool) { return time.Since(e.until), true }
func (e *extended) Vouched() bool                   { return e.vouched.Swap(false) }

func TestVouchedPeerFencesOnlyWhenTheExtensionEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host, node, c := &alone{}, &recorded{begun: time.Now()}, clock.New(nil)
		voucher := &extended{until: time.Now().Add(10 * time.Second)}
		r := &Renewer{
			Store: host, PeerID: "self", Name: "one", Table: NewTable(c), Clock: c, Node: node, Voucher: voucher, Log: slog.New(slog.DiscardHandler),
		}
		r.Table.Judge(always{}, map[string]bool{}, 1)
		r.renewed = time.Now()
		r.endUnfencing = func() {}
		r.round(t.Context())

		time.Sleep(15 * time.Second)
		r.enforce(t.Context())
		if r.fenced {
			t.Error("the peer fences although the cluster waits for it")
		}
		time.Sleep(2 * time.Second)
		r.enforce(t.Context())
		if !r.fenced {
			t.Error("the peer does not fence when the extension has ended")
		}
		voucher.vouched.Store(true)
		r.round(t.Context())
		if last := node.log[len(node.log)-1]; last != "17s returned" {
			t.Errorf("the announcement is not withdrawn: %q", node.log)
		}
	})
}
