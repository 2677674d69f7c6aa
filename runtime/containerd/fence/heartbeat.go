//go:build linux

package fence

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/boottime"
)

// Heartbeat rewrites a peer's heartbeat at each renewal, twice a second for ever. It has two files that change names: the watchdog finds either as a
// whole, and no file is made and thrown away each time, which on some file systems goes to the disk. It is for one goroutine at a time.
type Heartbeat struct {
	Dir Dir
	// files are the one that is the heartbeat, and the one that is written next; nil before the first renewal.
	files [2]*os.File
	size  int
}

// Renewed notes that the lease was renewed at that moment, which must carry a monotonic reading, as time.Now's does.
func (h *Heartbeat) Renewed(at time.Time) error {
	now, err := boottime.Now()
	if err != nil {
		return err
	}
	text := heartbeatText(now - time.Since(at))
	if h.files[1] != nil && len(text) == h.size && h.exchange(text) == nil {
		return nil
	}
	return h.begin(text)
}

// exchange writes the spare file and gives it the heartbeat's name.
func (h *Heartbeat) exchange(text []byte) error {
	if _, err := h.files[1].WriteAt(text, 0); err != nil {
		return err
	}
	path := h.Dir.heartbeat()
	if err := unix.Renameat2(unix.AT_FDCWD, path+unfinished, unix.AT_FDCWD, path, unix.RENAME_EXCHANGE); err != nil {
		return err
	}
	h.files[0], h.files[1] = h.files[1], h.files[0]
	return nil
}

// begin creates both files, also if another process has removed one. If the spare file fails, the next renewal calls begin again.
func (h *Heartbeat) begin(text []byte) error {
	h.Close()
	path := h.Dir.heartbeat()
	if err := replace(path, text); err != nil {
		return err
	}
	current, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	spare, err := os.OpenFile(path+unfinished, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = spare.Write(text)
	}
	if err != nil {
		return errors.Join(err, current.Close())
	}
	h.files, h.size = [2]*os.File{current, spare}, len(text)
	return nil
}

// Close lets go of the files, which stay.
func (h *Heartbeat) Close() {
	for i, file := range h.files {
		if file != nil {
			_ = file.Close() // nothing waits to be written
		}
		h.files[i] = nil
	}
}

// DirOf returns the state directory of a running peer, which keeps its heartbeat open from its first renewal on. It reports false for any other
// process.
func DirOf(pid int) (Dir, bool) {
	descriptors, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	for _, descriptor := range descriptors {
		file, err := os.Readlink(descriptor)
		// The name may have a suffix: the file may be the spare one, or deleted.
		if dir := Dir(filepath.Dir(file)); err == nil && strings.HasPrefix(file, dir.heartbeat()) {
			return dir, true
		}
	}
	return "", false
}
