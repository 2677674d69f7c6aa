package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// overloadGuests must not be much smaller. The CPU is scaled down to the fleet, and what full peers send each other is not: beside 40 guests, that
// traffic alone would take most of the spare capacity.
const overloadGuests = 100

// overloadShare is the meta leader's load before the fault: that of about 6,000 guests on one core.
const overloadShare = 0.6

// recovery measures the recovery from an overload.
type recovery struct {
	calm       time.Duration // until all nodes stayed ready, and a new pod ran
	handshakes float64       // at the peers, per guest, from the kill until calm
	refreshes  float64       // certificate refreshes per guest, from the overload's start until calm
	queued     int           // the most machines whose handshakes were ahead of a peer's raft messages
	marked     int           // live nodes that were marked lost
}

// Bounds of a recovery. That the handshakes for each guest are bounded makes the work linear in the number of guests.
const (
	calmWithin         = 30 * time.Second
	handshakesPerGuest = 10
	refreshesPerGuest  = 0.5
	queuedMachines     = 8 // twice what is expected: two other voters, the test's client, and one guest
)

func (r recovery) check() error {
	if r.calm > calmWithin || r.handshakes > handshakesPerGuest || r.refreshes > refreshesPerGuest || r.queued > queuedMachines || r.marked > 0 {
		return fmt.Errorf("%+v; want at most %+v", r, recovery{calmWithin, handshakesPerGuest, refreshesPerGuest, queuedMachines, 0})
	}
	return nil
}

// TestOverloadEnds looks for a metastable failure: an overload that outlasts its trigger. All peers get a tenth of their CPU for 30 s,
// the leader is killed, and the CPU is restored. SHOAL_FLEET_PEERS sets the number of guests.
func TestOverloadEnds(t *testing.T) {
	got, err := overload(t, peersWanted(t, overloadGuests), func() {})
	t.Logf("%+v", got)
	if err := errors.Join(err, got.check()); err != nil {
		t.Error(err)
	}
}

// overload calls settled before the fault.
func overload(t *testing.T, guests int, settled func()) (got recovery, err error) {
	dir := t.TempDir()
	inBubble(t, func() {
		f := Open(dir, 1, peerLog)
		defer f.Close()
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		if err = errors.Join(f.Grow(ctx, 3), f.AddGuests(ctx, guests)); err != nil {
			return
		}
		until(t, time.Minute, "every shard has three voters", func() error { return f.votersAre(3) })
		time.Sleep(10 * time.Second)
		settled()
		got, err = f.overload(ctx, t)
	})
	return got, err
}

func (f *Fleet) overload(ctx context.Context, t *testing.T) (got recovery, err error) {
	const sample = 10 * time.Second
	leader := f.choose(Leader)[0]
	charged := &f.Network.cpu(leader.Address).charged
	before := charged.Load()
	time.Sleep(sample)
	capacity := float64(charged.Load()-before) / sample.Seconds() / overloadShare
	t.Logf("each peer handles %.0f messages a second", capacity)
	limit := func(messages float64) { limitCPU(messages)(f, f.trusted()) }
	defer limit(0)
	limit(capacity)
	time.Sleep(5 * time.Second)
	guests := guestsOf(f.Machines())
	refreshes := func() (sum int64) {
		for _, m := range guests {
			sum += f.Network.cpu(m.Address).refreshes.Load()
		}
		return sum
	}
	refreshed := refreshes()
	begun := time.Now()
	limit(capacity / 10)
	time.Sleep(30 * time.Second)
	f.LimitCPU(leader, 0) // or Kill would wait for its queue
	f.Kill(leader)
	limit(capacity)
	survivors := slices.DeleteFunc(f.trusted(), func(m *Machine) bool { return m == leader })
	handshakes := func() int64 {
		return f.Network.cpu(survivors[0].Address).handshakes.Load() + f.Network.cpu(survivors[1].Address).handshakes.Load()
	}
	shaken := handshakes()
	got.calm, got.marked, err = f.awaitCalm(ctx, survivors[0], leader, begun)
	got.handshakes = float64(handshakes()-shaken) / float64(len(guests))
	got.refreshes = float64(refreshes()-refreshed) / float64(len(guests))
	got.queued = max(f.Network.cpu(survivors[0].Address).longestQueue(), f.Network.cpu(survivors[1].Address).longestQueue())
	return got, err
}

// awaitCalm creates a pod, and returns how long it took until the pod ran and all nodes but the dead one stayed ready for ten seconds. It also counts
// the live nodes whose readiness changed after since.
func (f *Fleet) awaitCalm(ctx context.Context, through, dead *Machine, since time.Time) (took time.Duration, marked int, err error) {
	client, err := f.Client(through)
	if err != nil {
		return 0, 0, err
	}
	defer closeIdle(client)
	begun := time.Now()
	look := func() error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		if !slices.ContainsFunc(f.Machines(), func(m *Machine) bool { return len(m.runningIn(stockNamespace)) > 0 }) {
			return errors.Join(errors.New("no new pod runs"), create(ctx, client, kindReplica, "new", nil))
		}
		nodes, err := client.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		marked = 0
		for _, node := range nodes.Items {
			if node.Name == dead.Name {
				continue
			}
			if readySince(&node).After(since) {
				marked++
			}
			if !isReady(node.Status.Conditions) {
				err = fmt.Errorf("%s is not ready", node.Name)
			}
		}
		return err
	}
	for ; time.Since(begun) < took+10*time.Second; time.Sleep(time.Second) {
		if err = look(); err != nil {
			took = time.Since(begun)
		}
		if took > 2*calmWithin {
			return took, marked, fmt.Errorf("the overload has not ended: %w", err)
		}
	}
	return took, marked, nil
}
