package driver

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"shoal/internal/testkit/polling"
	"shoal/runtime/replvol/device"
	"shoal/runtime/replvol/fuse"
)

// TestMain lets the test binary stand in for peer-volumes.
func TestMain(m *testing.M) {
	if len(os.Args) != 3 || os.Args[1] != device.CommandSync {
		m.Run()
	} else if err := device.Sync(os.Args[2]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// memoryDisk holds its flushes back while stall is locked.
type memoryDisk struct {
	stall   sync.RWMutex
	flushes atomic.Int32 // that have arrived

	mu   sync.Mutex
	data []byte
}

func (d *memoryDisk) Size() int64 { return MinExt4 }
func (*memoryDisk) Unplug()       {}

func (d *memoryDisk) Read(p []byte, at int64) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	copy(p, d.data[at:])
	return nil
}

func (d *memoryDisk) Write(data []byte, at, length int64, done func(error)) {
	d.mu.Lock()
	clear(d.data[at:][:length])
	copy(d.data[at:], data)
	d.mu.Unlock()
	done(nil)
}

func (d *memoryDisk) Flush(done func(error)) {
	d.flushes.Add(1)
	go func() {
		d.stall.RLock()
		defer d.stall.RUnlock()
		done(nil)
	}()
}

func (d *memoryDisk) contains(text string) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return strings.Contains(string(d.data), text)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func serveMemory(t *testing.T, name string) (*memoryDisk, device.Loop) {
	disk := &memoryDisk{data: make([]byte, MinExt4)}
	m, err := device.NewMount()
	noError(t, err)
	defer m.Close()
	memory, err := fuse.NewSlotPool()
	noError(t, err)
	defer memory.Close()
	server, err := fuse.New(m.Kernel, memory, disk)
	noError(t, err)
	var running sync.WaitGroup
	running.Go(func() { _ = server.Run() })
	t.Cleanup(running.Wait)
	t.Cleanup(server.Close)
	loop, err := m.Attach(name)
	noError(t, err)
	t.Cleanup(func() { noError(t, loop.Detach()) })
	return disk, loop
}

// The sync command of uutils, which Ubuntu ships, syncs the whole host and waits for every stalled mount. The one in PATH here fails instead.
func TestSyncNeedsNoSyncCommand(t *testing.T) {
	tools := t.TempDir()
	noError(t, os.WriteFile(filepath.Join(tools, "sync"), []byte("#!/bin/sh\necho the sync command was called\nexit 1\n"), 0o700))
	t.Setenv("PATH", tools+string(os.PathListSeparator)+os.Getenv("PATH"))
	stateDir := fmt.Sprint("test-sync-", os.Getpid())
	files, filesLoop := serveMemory(t, prefix(stateDir, "files")+"1")
	block, blockLoop := serveMemory(t, prefix(stateDir, "block")+"1")
	staging := t.TempDir()
	noError(t, mountFileSystem(filesLoop.Path, staging, "ext4", nil))
	t.Cleanup(func() { noError(t, unmountFileSystem(os.Executable, filesLoop, staging)) })
	raw, err := os.OpenFile(blockLoop.Path, os.O_WRONLY, 0)
	noError(t, err)
	defer raw.Close()

	_, err = raw.WriteString("to the device")
	noError(t, err)
	noError(t, unmountFileSystem(os.Executable, blockLoop, t.TempDir()))
	if !block.contains("to the device") || block.flushes.Load() == 0 {
		t.Error("a block volume is not synced before it is detached")
	}

	// A stalled volume blocks neither the caller nor the sync of another volume.
	block.stall.Lock()
	defer block.stall.Unlock()
	before := block.flushes.Load()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stalled := make(chan error, 1)
	go func() { stalled <- Sync(ctx, os.Executable, stateDir, "block") }()
	polling.Soon(t, "the flush arrives", func(context.Context) error {
		if block.flushes.Load() == before {
			return errors.New("not yet")
		}
		return nil
	})
	noError(t, os.WriteFile(filepath.Join(staging, "file"), []byte("to a file"), 0o600))
	noError(t, Sync(t.Context(), os.Executable, stateDir, "files"))
	if !files.contains("to a file") {
		t.Error("the file system is not written back")
	}
	cancel()
	if err := <-stalled; !errors.Is(err, context.Canceled) {
		t.Errorf("the sync of a stalled volume returns %v", err)
	}
}
