package faults

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"shoal/internal/testkit/polling"
	"shoal/runtime/containerd"
	"shoal/sim/lab"
	"shoal/sim/lab/labtest"
)

// soon bounds what takes a second on an idle machine.
var soon = polling.Timeout()

// idleHosts are a lab's hosts with nothing on them.
func idleHosts(t *testing.T, n int, config Config) (*Injector, []*lab.Peer) {
	t.Helper()
	injector := New(config)
	return injector, labtest.Open(t, lab.Config{Peers: n, Idle: true, Equip: injector.Equip}).Peers
}

// answering accepts connections on a host and answers one byte to each.
func answering(t *testing.T, peer *lab.Peer) string {
	t.Helper()
	var listener net.Listener
	address := net.JoinHostPort(peer.Address, "7")
	if err := peer.Host.Do(func() (err error) {
		listener, err = net.Listen("tcp", address)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				_, _ = conn.Write([]byte{1})
			}()
		}
	}()
	return address
}

// reaches waits long only for a response that is expected.
func reaches(t *testing.T, from *lab.Peer, address string, expected bool) bool {
	t.Helper()
	limit := 700 * time.Millisecond
	if expected {
		limit = soon
	}
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	conn, err := from.Dial(ctx, "tcp", address)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(limit))
	_, err = io.ReadFull(conn, make([]byte, 1))
	return err == nil
}

func TestLossIsOnlyOnThePathsThatAreNamed(t *testing.T) {
	injector, peers := idleHosts(t, 3, Config{})
	a, b, c := peers[0], peers[1], peers[2]
	address := answering(t, b)
	check := func(what string, fromA, fromB, fromC bool) {
		t.Helper()
		for _, want := range []struct {
			peer *lab.Peer
			ok   bool
		}{{a, fromA}, {b, fromB}, {c, fromC}} {
			if reaches(t, want.peer, address, want.ok) != want.ok {
				t.Errorf("%s: %s reaches %s: %v", what, want.peer.Name, b.Name, !want.ok)
			}
		}
	}
	for _, step := range []struct {
		what                string
		paths               []Path
		fromA, fromB, fromC bool
	}{
		{"no loss", nil, true, true, true},
		{"nothing from a", []Path{{From: a, To: b, Loss: 1}}, false, true, true},
		{"no answers to c", []Path{{From: b, To: c, Loss: 1}}, true, true, false},
		{"everything from a is kept", []Path{{From: a, To: b, Loss: 0}}, true, true, true},
		{"healed", nil, true, true, true},
	} {
		if err := injector.SetLoss(step.paths...); err != nil {
			t.Fatal(err)
		}
		check(step.what, step.fromA, step.fromB, step.fromC)
	}
}

// TestLossIsAShare counts packets that arrive.
func TestLossIsAShare(t *testing.T) {
	injector, peers := idleHosts(t, 2, Config{})
	a, b := peers[0], peers[1]
	var socket net.PacketConn
	if err := b.Host.Do(func() (err error) {
		socket, err = net.ListenPacket("udp", net.JoinHostPort(b.Address, "7"))
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	if err := injector.SetLoss(Path{From: a, To: b, Loss: 0.3}); err != nil {
		t.Fatal(err)
	}
	conn, err := a.Dial(t.Context(), "udp", socket.LocalAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	const sent = 2000
	arrived, all := 0, make(chan struct{})
	go func() {
		defer close(all)
		buffer := make([]byte, 8)
		for {
			// The two bytes that end it come over the line when it is sound again, behind all others.
			size, _, err := socket.ReadFrom(buffer)
			if err != nil || size == 2 {
				return
			}
			arrived++
		}
	}()
	for n := range sent {
		if _, err := conn.Write([]byte{1}); err != nil {
			t.Fatal(err)
		}
		if n%100 == 0 {
			time.Sleep(time.Millisecond) // wall time: paces the packets, or the socket's buffer overflows
		}
	}
	if err := errors.Join(injector.SetLoss(), socket.SetReadDeadline(time.Now().Add(soon))); err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write([]byte{1, 2}); err != nil {
		t.Fatal(err)
	}
	<-all
	if share := float64(sent-arrived) / sent; share < 0.25 || share > 0.35 {
		t.Errorf("%.0f %% of %d packets were lost, wanted 30 %%", 100*share, sent)
	}
}

func TestLimitedLines(t *testing.T) {
	_, peers := idleHosts(t, 2, Config{})
	address := answering(t, peers[1])
	for _, rate := range []uint64{50_000, 0, 0} {
		if err := SetRate(peers[1], rate); err != nil {
			t.Fatal(err)
		}
		if !reaches(t, peers[0], address, true) {
			t.Errorf("nothing comes through at %d", rate)
		}
	}
}

func TestPowerCutsEmptyTmpfs(t *testing.T) {
	l := labtest.Open(t, lab.Config{Peers: 1, Idle: true})
	peer := l.Peers[0]
	secrets, shm := filepath.Join(peer.Dir, "secrets"), filepath.Join(containerd.StateDir(peer.Dir), "shm")
	for name, cut := range map[string]func(*lab.Peer) error{"Cut": l.Cut, "Reset": l.Reset} {
		for _, dir := range []string{secrets, shm} {
			if err := errors.Join(os.MkdirAll(dir, 0o711), syscall.Mount(filepath.Base(dir), dir, "tmpfs", 0, "")); err != nil {
				t.Fatal(err)
			}
		}
		survives := map[string]bool{peer.Dir: true, secrets: false, shm: false}
		for dir := range survives {
			if err := os.WriteFile(filepath.Join(dir, "file"), nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := cut(peer); err != nil {
			t.Fatal(err)
		}
		for dir, want := range survives {
			if _, err := os.Stat(filepath.Join(dir, "file")); (err == nil) != want {
				t.Errorf("after %s, the file in %s exists: %t", name, dir, err == nil)
			}
		}
	}
}

// TestBrokenDisks: a broken disk refuses what is written, and brought back it holds what was synced and nothing else.
func TestBrokenDisks(t *testing.T) {
	_, peers := idleHosts(t, 1, Config{Disk: 64 << 20})
	peer := peers[0]
	write := func(name string, sync bool) error {
		file, err := os.Create(filepath.Join(peer.Dir, name))
		if err != nil {
			return err
		}
		defer file.Close()
		if _, err := file.WriteString("text"); err != nil || !sync {
			return err
		}
		return file.Sync()
	}
	if err := write("kept", true); err != nil {
		t.Fatal(err)
	}
	if err := write("forgotten", false); err != nil {
		t.Fatal(err)
	}
	if err := BreakDisk(peer); err != nil {
		t.Fatal(err)
	}
	if err := write("refused", true); !errors.Is(err, syscall.EIO) {
		t.Errorf("writing to a broken disk: %v", err)
	}
	if err := RepairDisk(peer); err != nil {
		t.Fatal(err)
	}
	if text, err := os.ReadFile(filepath.Join(peer.Dir, "kept")); err != nil || string(text) != "text" {
		t.Errorf("what was synced is %q, %v", text, err)
	}
	for _, name := range []string{"forgotten", "refused"} {
		if _, err := os.Stat(filepath.Join(peer.Dir, name)); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("%s, which was never synced, is there: %v", name, err)
		}
	}
	if err := FillDisk(peer); err != nil {
		t.Fatal(err)
	}
	if err := write("too much", true); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("writing to a full disk: %v", err)
	}
	if err := errors.Join(FreeDisk(peer), write("enough", true)); err != nil {
		t.Errorf("with room again: %v", err)
	}
}

// Any process with a mount namespace of its own, begun meanwhile, holds a peer's file system beyond its repair.
func TestABrokenDiskThatIsHeldWritesNoMore(t *testing.T) {
	_, peers := idleHosts(t, 1, Config{Disk: 64 << 20})
	peer, held := peers[0], t.TempDir()
	in := func(name string) string { return filepath.Join(peer.Dir, name) }
	if err := tool("mount", "--bind", "--make-private", peer.Dir, held); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Unmount(held, 0) }) // unless the test has come so far
	err := errors.Join(os.MkdirAll(in("old/one"), 0o700), tool("sync", in("old")), BreakDisk(peer), RepairDisk(peer))
	err = errors.Join(err, os.RemoveAll(in("old")), os.MkdirAll(in("new/one/two"), 0o700), tool("umount", peer.Dir), syscall.Unmount(held, 0))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(tool("e2fsck", "-fn", diskOf(peer)), mountDisk(peer)); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(in("new/one/two")); err != nil {
		t.Error(err)
	}
}
