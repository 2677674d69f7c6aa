package faults

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"shoal/peer/host/datadir"
	"shoal/sim/lab"
)

// ext4's ioctl that shuts down a mounted file system (fs/ext4/ext4.h, EXT4_IOC_SHUTDOWN), and its flag to skip the journal flush.
const (
	shutdownRequest    = 0x8004587d
	shutdownNoLogFlush = 2
)

// FIFREEZE and FITHAW.
const freezeRequest, thawRequest = 0xc0045877, 0xc0045878

// diskOf returns the path of a peer's disk image.
func diskOf(peer *lab.Peer) string { return peer.Dir + ".disk" }

// giveDisk mounts an ext4 of size bytes, in a sparse file, as the peer's data directory, which must not exist yet.
func giveDisk(peer *lab.Peer, size int64, mount func(*lab.Peer) error) error {
	if err := os.Mkdir(peer.Dir, 0o700); err != nil {
		return err
	}
	image, err := os.Create(diskOf(peer))
	if err != nil {
		return err
	}
	if err := errors.Join(image.Truncate(size), image.Close()); err != nil {
		return err
	}
	if err := tool("mkfs.ext4", "-q", "-F", "-m", "0", diskOf(peer)); err != nil {
		return err
	}
	return mount(peer)
}

// mountDisk attaches a new loop device. mount would reuse one that is still attached to the file, and with it the broken file system that
// another process's mount namespace may hold.
func mountDisk(peer *lab.Peer) error {
	out, err := exec.Command("losetup", "--find", "--show", diskOf(peer)).CombinedOutput()
	if err != nil {
		return fmt.Errorf("losetup: %w: %s", err, out)
	}
	device := strings.TrimSpace(string(out))
	if err := errors.Join(tool("mount", device, peer.Dir), tool("losetup", "--detach", device)); err != nil { // it stays while it is mounted
		return err
	}
	return os.Chmod(peer.Dir, 0o700)
}

// mountNew mounts a new ext4 on a directory below a peer's. The file system is discarded on unmount.
func mountNew(dir, image string, size int64) error {
	defer os.Remove(image)
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(image, nil, 0o600), os.Truncate(image, size)); err != nil {
		return err
	}
	if err := errors.Join(tool("mkfs.ext4", "-q", "-F", "-m", "0", image), tool("mount", "-o", "loop", image, dir)); err != nil {
		return err
	}
	return os.Remove(filepath.Join(dir, "lost+found")) // or a peer would take it for a store
}

// FillDisk writes until nothing more fits on the peer's disk. Like a process that keeps writing, it also takes the headroom that the peer gives up.
func FillDisk(peer *lab.Peer) error {
	if err := fill(ballast(peer)); err != nil {
		return err
	}
	datadir.Dir(peer.Dir).ReleaseHeadroom()
	return fill(ballast(peer))
}

// FreeDisk undoes FillDisk.
func FreeDisk(peer *lab.Peer) error { return os.Remove(ballast(peer)) }

func ballast(peer *lab.Peer) string { return filepath.Join(peer.Dir, "ballast") }

// HangDisk makes every write to the peer's disk wait until resume is called. No process that waits for the disk can be killed before that.
func HangDisk(peer *lab.Peer) (resume func() error, err error) { return hang(peer.Dir) }

// HangStore is HangDisk for the store alone. It needs Config.StoreDisk.
func HangStore(peer *lab.Peer) (resume func() error, err error) {
	return hang(datadir.Dir(peer.Dir).Store())
}

func hang(mount string) (resume func() error, err error) {
	if is, err := mountinfo.Mounted(mount); err != nil || !is { // or the machine's own file system would hang
		return nil, errors.Join(fmt.Errorf("%s is not a disk of the lab", mount), err)
	}
	dir, err := os.Open(mount)
	if err != nil {
		return nil, err
	}
	dismiss, err := thawAtExit(dir)
	if err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	if err := unix.IoctlSetInt(int(dir.Fd()), freezeRequest, 0); err != nil {
		return nil, errors.Join(fmt.Errorf("freezing %s: %w", mount, err), dismiss(), dir.Close())
	}
	return sync.OnceValue(func() error {
		return errors.Join(unix.IoctlSetInt(int(dir.Fd()), thawRequest, 0), dismiss(), dir.Close())
	}), nil
}

// thawAtExit starts a process that thaws a file system if this one exits before it calls dismiss, as a test that times out does.
func thawAtExit(dir *os.File) (dismiss func() error, err error) {
	guard := exec.Command("sh", "-c", "read -r _ || exec fsfreeze --unfreeze /proc/self/fd/3")
	guard.ExtraFiles = []*os.File{dir}
	guard.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // out of Ctrl-C's reach
	input, err := guard.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := guard.Start(); err != nil {
		return nil, err
	}
	return func() error {
		_, err := io.WriteString(input, "\n")
		return errors.Join(err, guard.Wait())
	}, nil
}

// BreakDisk makes every further write and fsync on the peer's disk fail with EIO, and drops unsynced writes: the worst case of a disk
// failure or a power loss. RepairDisk undoes it.
func BreakDisk(peer *lab.Peer) error {
	dir, err := os.Open(peer.Dir)
	if err != nil {
		return err
	}
	defer dir.Close()
	if err := unix.IoctlSetPointerInt(int(dir.Fd()), shutdownRequest, shutdownNoLogFlush); err != nil {
		return fmt.Errorf("ending the file system of %s: %w", peer.Name, err)
	}
	return nil
}

// RepairDisk remounts a broken disk, in the state that was synced before it broke. No process of the peer may run.
func RepairDisk(peer *lab.Peer) error {
	if err := lab.UnmountBelow(peer.Dir); err != nil {
		return err
	}
	device, err := deviceOf(peer)
	if err != nil {
		return err
	}
	defer device.Close() // frees the device, unless a process holds its file system
	if err := tool("umount", peer.Dir); err != nil {
		return err
	}
	if err := unplug(device); err != nil {
		return fmt.Errorf("unplugging %s: %w", device.Name(), err)
	}
	return mountDisk(peer)
}

// deviceOf opens the loop device of a peer's disk.
func deviceOf(peer *lab.Peer) (*os.File, error) {
	out, err := exec.Command("findmnt", "--noheadings", "--output", "SOURCE", "--mountpoint", peer.Dir).Output()
	if err != nil {
		return nil, fmt.Errorf("findmnt %s: %w", peer.Dir, err)
	}
	return os.OpenFile(strings.TrimSpace(string(out)), os.O_RDWR, 0)
}

// unplug flushes a loop device's cache and shrinks the device to its first sector, which ext4 does not use. A broken file system that a
// process still holds would otherwise write stale blocks over those of the next mount, up to half a minute later.
func unplug(device *os.File) error {
	status, err := unix.IoctlLoopGetStatus64(int(device.Fd()))
	if err != nil {
		return err
	}
	status.Sizelimit = 512
	return errors.Join(device.Sync(), unix.IoctlLoopSetStatus64(int(device.Fd()), status))
}

// FlipBit flips one bit near the end of the store's log. where is the position, from 0 (the very end) to 1. The peer must not run.
func FlipBit(peer *lab.Peer, where float64) error {
	newest, err := newestLog(peer)
	if err != nil {
		return err
	}
	text, err := os.ReadFile(newest)
	if err != nil {
		return err
	}
	const reach = 4096
	end := len(bytes.TrimRight(text, "\x00")) // log files are preallocated
	at := end - 1 - int(where*reach)
	if at < reach {
		return nil // the file is new
	}
	text[at] ^= 1 << (at % 8)
	file, err := os.OpenFile(newest, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close()
	if _, err := file.WriteAt(text[at:at+1], int64(at)); err != nil {
		return err
	}
	return file.Sync()
}

// DropStore stops the peer's process and removes its shard replicas, as a peer advises when it cannot read them.
func DropStore(peer *lab.Peer) error {
	return errors.Join(peer.KillProcess(), os.RemoveAll(filepath.Join(peer.Dir, "consensus")))
}

// newestLog is the file that the peer's store has written to last.
func newestLog(peer *lab.Peer) (string, error) {
	files, err := filepath.Glob(filepath.Join(peer.Dir, "consensus", "raft", "*", "*", "logstore", "*.segment"))
	if err != nil || len(files) == 0 {
		return "", errors.Join(fmt.Errorf("%s has no log", peer.Name), err)
	}
	var newest string
	var changed time.Time
	for _, file := range files {
		info, err := os.Stat(file)
		if err != nil {
			return "", err
		}
		if newest == "" || info.ModTime().After(changed) {
			newest, changed = file, info.ModTime()
		}
	}
	return newest, nil
}

// removeDisk removes a peer's disk. No process of the peer may run.
func removeDisk(peer *lab.Peer) error {
	if err := tool("umount", peer.Dir); err != nil {
		return errors.Join(err, unix.Unmount(peer.Dir, unix.MNT_DETACH))
	}
	return nil
}

// fill writes to a new file until the file system is full.
func fill(path string) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer file.Close()
	var disk unix.Statfs_t
	if at, err := file.Seek(0, io.SeekEnd); err == nil && unix.Fstatfs(int(file.Fd()), &disk) == nil {
		_ = unix.Fallocate(int(file.Fd()), 0, at, int64(disk.Bavail)*disk.Frsize) // faster than the writes, which take the rest
	}
	for size := 1 << 20; size > 0; {
		if _, err := file.Write(make([]byte, size)); errors.Is(err, syscall.ENOSPC) {
			size /= 2
		} else if err != nil {
			return err
		}
	}
	return nil
}

func tool(name string, args ...string) error {
	if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s %s: %w: %s", name, strings.Join(args, " "), err, out)
	}
	return nil
}
