package datadir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"syscall"
	"time"

	"github.com/moby/sys/userns"
	"golang.org/x/sys/unix"

	"shoal/internal/atomicfile"
	"shoal/internal/sysmon"
)

// The raft log needs free space, and the raft library aborts the process when a write fails. So the peer shuts down gracefully
// before the disk is full, and keeps a reserve file whose space it releases for that shutdown.
const (
	reserveName  = "reserve"
	reserveBytes = 32 << 20
	// The headroom is a second such file, of a 256th of the disk within these bounds. The peer runs on its space once the disk is full.
	minHeadroom, maxHeadroom = 64 << 20, 256 << 20
	// minFreeBytes is how much must be free besides the reserve.
	minFreeBytes = 16 << 20
	// minFreeInodes is how many inodes should be free. The peer does not stop for a lack of them, but the store's next file would fail.
	minFreeInodes = 256
	// The disk is polled often enough to notice a writer that fills it at fillRate bytes per second, within these two bounds.
	minPollInterval, maxPollInterval = 200 * time.Millisecond, time.Second
	fillRate                         = 4 << 30
)

// Reserve sets space aside in the data directory. Its error is one sentence for the user.
func (d Dir) Reserve() error {
	if err := allocate(d.path(reserveName), reserveBytes); err != nil {
		return fmt.Errorf("the data directory cannot be written to: keeping %d MiB aside for an orderly stop: %w", reserveBytes>>20, err)
	}
	_, err := d.checkFreeSpace()
	return err
}

func allocate(path string, bytes int64) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	if err = syscall.Fallocate(int(file.Fd()), 0, 0, bytes); errors.Is(err, syscall.EOPNOTSUPP) {
		err = nil // the file system cannot preallocate; Watch still monitors the free space
	}
	return errors.Join(err, file.Close())
}

// Headroom is the file whose space lets the peer start and run on a full disk. The reserve cannot do that: a peer that stops gives it up.
func (d Dir) Headroom() string { return d.path("headroom") }

// KeepHeadroom allocates the headroom for a disk of some size, unless it exists or would take more than spare bytes. A disk below 1 GiB gets none.
func (d Dir) KeepHeadroom(size, spare int64) error {
	bytes := min(max(size/256, minHeadroom), maxHeadroom)
	if info, err := os.Stat(d.Headroom()); bytes > min(spare, size/16) || err == nil && info.Size() >= bytes {
		return nil
	}
	return allocate(d.Headroom(), bytes)
}

// ReleaseHeadroom frees the headroom, and reports whether there was any. Stop the writer that has filled the disk first.
func (d Dir) ReleaseHeadroom() bool {
	released := os.Remove(d.Headroom()) == nil
	if released {
		_ = atomicfile.SyncDir(string(d)) // a journaling file system reuses freed blocks only after a commit
	}
	return released
}

// ext4Withheld is the most blocks that ext4 withholds even from root (ext4_set_resv_clusters in fs/ext4/super.c).
const ext4Withheld = 4096

// writable returns the bytes that the peer can write. A container that runs as root also fills the part of an ext4 that is reserved for root,
// and freed space then appears only there.
func writable(disk *syscall.Statfs_t) int64 {
	blocks := int64(disk.Bavail)
	if disk.Type == unix.EXT4_SUPER_MAGIC && os.Geteuid() == 0 && !userns.RunningInUserNS() {
		blocks = max(blocks, int64(disk.Bfree)-ext4Withheld)
	}
	return blocks * disk.Bsize
}

// Room returns the free space and the size of the directory's file system, in bytes.
func (d Dir) Room() (free, size uint64, err error) {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(string(d), &disk); err != nil {
		return 0, 0, fmt.Errorf("the data directory %s: %w", d, err)
	}
	return disk.Bavail * uint64(disk.Bsize), disk.Blocks * uint64(disk.Bsize), nil
}

// checkFreeSpace fails if less than minFreeBytes bytes are free. It also returns the delay until the next check.
func (d Dir) checkFreeSpace() (next time.Duration, err error) {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(string(d), &disk); err != nil {
		return minPollInterval, fmt.Errorf("the data directory %s: %w", d, err)
	}
	free := uint64(writable(&disk))
	if free < minFreeBytes {
		return minPollInterval, fmt.Errorf(
			"the data directory cannot be written to: the disk of %s has %d MiB left and %d are needed (%w): free some "+
				"space, then start the peer again; no acknowledged write is lost",
			d, free>>20, minFreeBytes>>20, syscall.ENOSPC)
	}
	return pollInterval(free), nil
}

// pollInterval returns the delay until the next check of a disk with the given free space.
func pollInterval(free uint64) time.Duration {
	seconds := float64(free-minFreeBytes) / fillRate
	return min(max(time.Duration(seconds*float64(time.Second)), minPollInterval), maxPollInterval)
}

// ReleaseReserve frees the reserved space.
func (d Dir) ReleaseReserve() error {
	if err := os.Remove(d.path(reserveName)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// Missing returns how many bytes and inodes must be freed for the peer to run with its reserve. Both are 0 for a disk that cannot be measured.
func (d Dir) Missing() (bytes, inodes int64) {
	var disk syscall.Statfs_t
	if syscall.Statfs(string(d), &disk) != nil {
		return 0, 0
	}
	var reserve syscall.Stat_t
	_ = syscall.Stat(d.path(reserveName), &reserve) // a missing reserve has no blocks
	bytes = max(reserveBytes-reserve.Blocks*512, 0) + minFreeBytes - writable(&disk)
	if disk.Files > 0 { // some file systems do not count inodes
		inodes = minFreeInodes - int64(min(disk.Ffree, minFreeInodes))
	}
	return max(bytes, 0), inodes
}

// Watch calls relieve when the disk is nearly full, or runs out of inodes. If the disk is still nearly full afterwards, Watch releases the reserve
// for the shutdown, and returns the error that stops the peer.
func (d Dir) Watch(ctx context.Context, relieve func(context.Context)) error {
	lackedInodes := false
	for {
		next, full := d.checkFreeSpace()
		_, inodes := d.Missing()
		if errors.Is(full, syscall.ENOSPC) || inodes > 0 && !lackedInodes {
			relieve(ctx)
			next, full = d.checkFreeSpace()
			_, inodes = d.Missing()
		}
		lackedInodes = inodes > 0
		if errors.Is(full, syscall.ENOSPC) {
			return errors.Join(full, d.ReleaseReserve())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(sysmon.Together(next)):
		}
	}
}
