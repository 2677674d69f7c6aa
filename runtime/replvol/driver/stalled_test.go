package driver

import (
	"context"
	"errors"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
	"shoal/runtime/replvol/device"
	"shoal/runtime/replvol/fuse"
)

// stalledDisk completes no write until resume is closed.
type stalledDisk struct {
	resume chan struct{}
	writes atomic.Int32
}

func (*stalledDisk) Size() int64                  { return 64 << 20 }
func (*stalledDisk) Read(p []byte, _ int64) error { clear(p); return nil }
func (*stalledDisk) Flush(done func(error))       { done(nil) }
func (*stalledDisk) Unplug()                      {}

func (d *stalledDisk) Write(_ []byte, _, _ int64, done func(error)) {
	d.writes.Add(1)
	go func() {
		<-d.resume
		done(nil)
	}()
}

// TestStalledVolumeReportsItsStatus: e2fsck and resize2fs ask every mounted loop device for its status. If a stalled volume did not respond, no
// other volume could be mounted on its host.
func TestStalledVolumeReportsItsStatus(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk := &stalledDisk{resume: make(chan struct{})}
	m, err := device.NewMount()
	check(err)
	memory, err := fuse.NewSlotPool()
	check(err)
	defer memory.Close()
	server, err := fuse.New(m.Kernel, memory, disk)
	check(err)
	var running sync.WaitGroup
	defer running.Wait()
	defer server.Close()
	running.Go(func() { _ = server.Run() })
	loop, err := m.Attach("shoal-test-stalled")
	m.Close()
	check(err)
	defer func() { check(loop.Detach()) }()
	file, err := os.OpenFile(loop.Path, os.O_RDWR|unix.O_DIRECT, 0)
	check(err)
	defer file.Close()
	aligned, err := unix.Mmap(-1, 0, 4096, unix.PROT_READ, unix.MAP_ANON|unix.MAP_PRIVATE)
	check(err)
	var writers sync.WaitGroup
	defer writers.Wait()
	defer close(disk.resume)

	for n := range int64(100) { // apart, so that the kernel does not merge them
		writers.Go(func() {
			if _, err := file.WriteAt(aligned, n*16384); err != nil {
				t.Error(err)
			}
		})
	}
	before := int32(0)
	polling.Until(t, 200*time.Millisecond, polling.Timeout(), "the kernel sends no more writes", func(context.Context) error {
		if now := disk.writes.Load(); now == 0 || now != before {
			before = now
			return errors.New("writes are arriving")
		}
		return nil
	})
	status := make(chan error, 1)
	go func() {
		_, err := unix.IoctlLoopGetStatus64(int(file.Fd()))
		status <- err
	}()
	select {
	case err := <-status:
		check(err)
	case <-time.After(polling.Timeout()):
		t.Errorf("with %d writes pending, the device does not report its status", before)
	}
}
