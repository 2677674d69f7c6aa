package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/peer/host/datadir"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestAPeerIsOneMachine does to hosts what people do who know machines and not peers: clones, snapshots, moves, and hosts that were given up and
// come back. No pod with an identity ever runs twice, and each host that may not go on says in one sentence what to do.
func TestAPeerIsOneMachine(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 3)
	recording := recordDir(t)
	c.apply(t, "default", recorded("db", 3, recording))
	c.readyPods(t, 2*soon, "default", "app=db", 3)
	spare, err := c.AddPeer()
	if err != nil {
		t.Fatal(err)
	}
	t.Run("a clone beside the running machine", func(t *testing.T) { cloned(t, c, spare) })
	t.Run("a clone that begins unseen", func(t *testing.T) { clonedUnseen(t, c, spare) })
	c.readyPods(t, 2*soon, "default", "app=db", 3)
	t.Run("the directory on other hardware", func(t *testing.T) { movedDir(t, c.Peers[1]) })
	t.Run("an old snapshot", func(t *testing.T) { oldSnapshot(t, c, c.Peers[1], spare) })
	t.Run("a host whose node was deleted", func(t *testing.T) { removedHost(t, c, c.Peers[2]) })
	neverTwo(t, recording)
}

func cloned(t *testing.T, c *cluster, spare *lab.Peer) {
	second, err := faults.Copy(c.Peers[1], spare)
	if err != nil {
		t.Fatal(err)
	}
	fails(t, second, []string{"peer peer-2 is already running at " + c.Peers[1].Address, "copy of its data directory", "empty the directory and join with a token"})
}

// clonedUnseen lets a copy begin while it reaches no peer.
func clonedUnseen(t *testing.T, c *cluster, spare *lab.Peer) {
	second, err := faults.Copy(c.Peers[1], spare)
	if err == nil {
		err = errors.Join(c.Cut(second), second.Start())
	}
	if err != nil {
		t.Fatal(err)
	}
	polling.Until(t, often, soon, "the copy runs", func(context.Context) error {
		return said(second, "no other peer is reachable at its known address")
	})
	if err := c.Reconnect(second); err != nil {
		t.Fatal(err)
	}
	select {
	case <-second.Exited():
	case <-time.After(soon):
		t.Error("the copy goes on")
	}
	if err := said(second, "copy of its data directory"); err != nil {
		t.Error(err)
	}
	polling.Until(t, often, soon, "nothing of the copy's pods is left", func(context.Context) error {
		if pids := processesIn(second.Cgroup + "/"); len(pids) > 0 {
			return fmt.Errorf("processes %v", pids)
		}
		return nil
	})
}

// said fails if a peer's log lacks some words.
func said(peer *lab.Peer, words string) error {
	text, err := os.ReadFile(peer.Log)
	if err == nil && !strings.Contains(string(text), words) {
		err = fmt.Errorf("%s does not say %q:\n%s", peer.Name, words, text[max(0, len(text)-2000):])
	}
	return err
}

// movedDir gives a peer another machine, as far as its directory can tell, and then says that this was meant.
func movedDir(t *testing.T, peer *lab.Peer) {
	ctx, cancel := context.WithTimeout(t.Context(), 3*soon)
	defer cancel()
	if err := peer.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	dir := datadir.Dir(peer.Dir)
	machine, err := dir.Machine()
	if err != nil || machine.System == "" && machine.Board == "" && len(machine.Links) == 0 {
		t.Fatalf("the machine was not noted: %+v, %v", machine, err)
	}
	if err := dir.NoteMachine(datadir.Machine{Architecture: machine.Architecture, Board: "another", Links: []string{"another"},
		System: "another"}); err != nil {
		t.Fatal(err)
	}
	if here := datadir.ThisMachine("/"); here.IsAnother(datadir.Machine{Board: "another", Links: []string{"another"}, System: "another"}) {
		fails(t, peer, []string{peer.Dir + " belongs to another machine", "touch " + dir.Path(datadir.Moved)})
	} else {
		t.Logf("this machine shows too little of itself to be told from another: %+v", here)
	}
	if err := dir.NoteMachine(datadir.Machine{Architecture: "mips"}); err != nil {
		t.Fatal(err)
	}
	fails(t, peer, []string{"a machine of architecture mips", "join again"})
	if err := errors.Join(dir.NoteMachine(datadir.Machine{Architecture: machine.Architecture, Board: "another", System: "another"}),
		dir.Set(datadir.Moved), peer.Boot(ctx)); err != nil {
		t.Fatal(err)
	}
	if moved, err := dir.Has(datadir.Moved); moved || err != nil {
		t.Errorf("the next machine is taken for this one, too: %v", err)
	}
}

// oldSnapshot puts a snapshot of a data directory back after its peer has gone on.
func oldSnapshot(t *testing.T, c *cluster, peer, spare *lab.Peer) {
	ctx, cancel := context.WithTimeout(t.Context(), 4*soon)
	defer cancel()
	if _, err := faults.Copy(peer, spare); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(peer.Stop(ctx), peer.Boot(ctx)); err != nil {
		t.Fatal(err)
	}
	awaitStatus(t, peer, "it has gone on", settledOn(9, 3))
	if err := peer.Stop(ctx); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(faults.DropStore(peer),
		run(peer.Dir, "cp", "-a", filepath.Join(spare.Dir, "consensus"), filepath.Join(spare.Dir, "incarnation"), peer.Dir)); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(peer.Boot(ctx), said(peer, "outdated replicas are quarantined"), faults.Discard(spare)); err != nil {
		t.Fatal(err)
	}
	awaitStatus(t, peer, "its replicas are rebuilt", settledOn(9, 3))
	awaitStatus(t, c.Peers[0], "all copies are there again", settledOn(9, 3))
}

// removedHost gives a dead host up, which then comes back.
func removedHost(t *testing.T, c *cluster, peer *lab.Peer) {
	if err := peer.Kill(); err != nil {
		t.Fatal(err)
	}
	awaitStatus(t, c.Peers[0], "it is missed", func(s *adminapi.Status) error {
		if i := slices.IndexFunc(s.Peers, func(p adminapi.PeerStatus) bool { return p.Name == peer.Name }); i < 0 || s.Peers[i].State == "alive" {
			return fmt.Errorf("peers are %+v", s.Peers)
		}
		return nil
	})
	c.kubectl(t, "delete", "node", peer.Name)
	begun := time.Now()
	polling.Until(t, often, soon, "the deletion counts", func(context.Context) error {
		one, other := said(c.Peers[0], "a peer without Node is removed from the cluster"), said(c.Peers[1],
			"a peer without Node is removed from the cluster")
		if one != nil && other != nil {
			return one
		}
		return nil
	})
	t.Logf("its deletion counts after %s", time.Since(begun).Round(time.Millisecond))
	fails(t, peer, []string{"this peer was removed from its cluster: empty " + peer.Dir, "join again"})
	awaitShards(t, c.Peers[0], 1, 1) // its vote is not waited for
	for _, other := range c.Peers[:2] {
		if err := other.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	fails(t, peer, []string{"this peer was removed from its cluster"}) // also when there is no peer to ask
}
