package consensus_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lni/vfs"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
	"shoal/internal/testkit/polling"
)

// powered is a host whose disk forgets what was not synced when the power fails.
type powered struct {
	name string
	fs   *vfs.MemFS
	host *consensus.Host
	slow sync.RWMutex // syncs wait while it is locked
}

// slowDisk is a host's, with syncs of new files that can be held up.
type slowDisk struct {
	vfs.FS
	slow *sync.RWMutex
}

func (d slowDisk) Create(name string) (vfs.File, error) {
	file, err := d.FS.Create(name)
	return slowFile{file, d.slow}, err
}

func (d slowDisk) ReuseForWrite(old, name string) (vfs.File, error) {
	file, err := d.FS.ReuseForWrite(old, name)
	return slowFile{file, d.slow}, err
}

type slowFile struct {
	vfs.File
	slow *sync.RWMutex
}

func (f slowFile) Sync() error {
	f.slow.RLock()
	defer f.slow.RUnlock()
	return f.File.Sync()
}

func newPowered(t *testing.T, name string) *powered {
	p := &powered{name: name, fs: vfs.NewStrictMem()}
	if err := p.fs.MkdirAll("/shoal", 0o700); err != nil {
		t.Fatal(err)
	}
	root, err := p.fs.OpenDir("/")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(root.Sync(), root.Close()); err != nil {
		t.Fatal(err)
	}
	return p
}

func (p *powered) start(t *testing.T, n *consensustest.Network) {
	p.host = n.Open(t, p.name, "/shoal/store", func(c *consensus.Config) {
		c.FS, c.DataShards, c.SnapshotEntries = slowDisk{p.fs, &p.slow}, 1, 40
	})
}

// fail takes the power away: the others hear nothing more, and what is synced from now on is not.
func (p *powered) fail(n *consensustest.Network, peers []*powered) {
	for _, other := range peers {
		if other != p {
			n.Cut(p.name, other.name)
		}
	}
	p.fs.SetIgnoreSyncs(true)
}

// end ends what is left of the process, and leaves what the disk remembers.
func (p *powered) end(t *testing.T) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	if err := p.host.Shutdown(ctx); err != nil {
		t.Fatal(err)
	}
	p.fs.ResetToSyncedState()
	p.fs.SetIgnoreSyncs(false)
}

// TestAcknowledgedWritesSurvivePowerLoss takes the power from one or all of the hosts while clients write, again and again. Whatever was
// acknowledged before must be there after, on one voter and on three.
func TestAcknowledgedWritesSurvivePowerLoss(t *testing.T) {
	for _, voters := range []int{1, 3} {
		t.Run(fmt.Sprint(voters), func(t *testing.T) {
			network := consensustest.NewNetwork()
			var peers []*powered
			var want []shardmap.Want
			for i := range voters {
				p := newPowered(t, fmt.Sprint("peer", i))
				p.start(t, network)
				peers = append(peers, p)
				want = append(want, shardmap.Want{Peer: p.name, Voter: true})
			}
			consensustest.Found(t, peers[0].host)
			for shard := range uint64(2) {
				consensustest.Place(t, peers[0].host, shard, want...)
			}
			w := &writes{acked: map[string]bool{}}
			for round := range 6 {
				failing := peers
				if round%2 == 1 {
					failing = peers[round/2%voters:][:1]
				}
				w.during(t, peers, 150*time.Millisecond, func() {
					for _, p := range failing {
						p.fail(network, peers)
					}
				})
				for _, p := range failing {
					p.end(t)
				}
				network.Heal()
				for _, p := range failing {
					p.start(t, network)
				}
				w.check(t, peers[round%voters].host)
			}
			t.Logf("%d acknowledged writes", len(w.acked))
			if len(w.acked) < 50 {
				t.Errorf("only %d writes were acknowledged, that proves little", len(w.acked))
			}
		})
	}
}

// TestACopyIsNeverAheadOfTheOnlyVoter: raft commits at once where one vote is all it takes. A copy that applied what the voter then lost with its
// power would show what never happened, and follow no more.
func TestACopyIsNeverAheadOfTheOnlyVoter(t *testing.T) {
	network, voter, other := voterAndCopy(t)
	voter.slow.Lock()
	_, err := voter.host.Propose(within(t, 500*time.Millisecond), 1, store.Transaction{Ops: []store.Op{{Key: "k", Value: []byte("lost")}}})
	if early := other.has("before")(); err == nil || early != nil {
		t.Errorf("before the voter's disk has it: the write says %v, and %v", err, early)
	}
	voter.fail(network, []*powered{other})
	voter.slow.Unlock()
	voter.end(t)
	network.Heal()
	voter.start(t, network)
	mustPut(t, voter.host, 1, "k", "after")
	eventually(t, "the copy follows again", other.has("after"))
}

// TestACopyThatHasDivergedIsMadeAnew has the only voter's disk lie about its syncs.
func TestACopyThatHasDivergedIsMadeAnew(t *testing.T) {
	for _, lost := range []int{1, 5} {
		t.Run(fmt.Sprint(lost), func(t *testing.T) {
			network, voter, other := voterAndCopy(t)
			voter.fs.SetIgnoreSyncs(true)
			for n := range lost {
				mustPut(t, voter.host, 1, "k", fmt.Sprint("lost", n))
			}
			eventually(t, "the copy has what will be lost", other.has(fmt.Sprint("lost", lost-1)))
			voter.fail(network, []*powered{other})
			voter.end(t)
			network.Heal()
			voter.start(t, network)
			for range lost {
				time.Sleep(200 * time.Millisecond) // wall time: the learner responds while the voter's log is the shorter one
				mustPut(t, voter.host, 1, "k", "after")
			}
			eventually(t, "the copy follows again", other.has("after"))
		})
	}
}

// voterAndCopy are two hosts of which one votes. Both have the key k of shard 1.
func voterAndCopy(t *testing.T) (network *consensustest.Network, voter, other *powered) {
	network, voter, other = consensustest.NewNetwork(), newPowered(t, "voter"), newPowered(t, "other")
	voter.start(t, network)
	other.start(t, network)
	consensustest.Found(t, voter.host)
	consensustest.Place(t, voter.host, 1, shardmap.Want{Peer: voter.name, Voter: true}, shardmap.Want{Peer: other.name})
	mustPut(t, voter.host, 1, "k", "before")
	eventually(t, "the copy follows", other.has("before"))
	return network, voter, other
}

func (p *powered) has(want string) func() error {
	return func() error {
		view, ok := p.host.Local(1)
		if !ok {
			return errors.New("there is no local replica")
		}
		if kv, _ := view.Get("k"); string(kv.Value) != want {
			return fmt.Errorf("the copy has %q", kv.Value)
		}
		return nil
	}
}

// writes remembers what was acknowledged while the power was on.
type writes struct {
	mu    sync.Mutex
	next  int
	acked map[string]bool
}

// during writes through all peers for a span, lets the power fail, and returns when every client has noticed.
func (w *writes) during(t *testing.T, peers []*powered, span time.Duration, fail func()) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	var off atomic.Bool
	var clients sync.WaitGroup
	for i := range 8 {
		host := peers[i%len(peers)].host
		clients.Go(func() {
			for !off.Load() {
				w.mu.Lock()
				w.next++
				key := fmt.Sprint("/w/", w.next)
				w.mu.Unlock()
				_, err := host.Propose(ctx, 1, store.Transaction{Ops: []store.Op{{Key: key, Value: []byte(key)}}})
				if err == nil && !off.Load() {
					w.mu.Lock()
					w.acked[key] = true
					w.mu.Unlock()
				}
				if err != nil && !off.Load() {
					t.Errorf("write %s: %v", key, err)
				}
			}
		})
	}
	time.Sleep(span) // wall time: how long the load runs
	off.Store(true)
	fail()
	cancel()
	clients.Wait()
}

func (w *writes) check(t *testing.T, h *consensus.Host) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), polling.Timeout())
	defer cancel()
	list, err := h.List(ctx, 1, consensus.ListOptions{Prefix: "/w/"}, consensus.Linearizable)
	if err != nil {
		t.Fatal(err)
	}
	have := map[string]bool{}
	for _, kv := range list.KVs {
		have[kv.Key] = kv.Key == string(kv.Value)
	}
	for key := range w.acked {
		if !have[key] {
			t.Fatalf("%s was acknowledged and is lost", key)
		}
	}
}
