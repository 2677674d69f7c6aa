package lab

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"

	"shoal/runtime/containerd"
)

// PowerOff is [Peer.Kill], after which the host's pods also lose every tmpfs: their Secrets, tokens, memory volumes and /dev/shm.
func (p *Peer) PowerOff() error {
	if err := p.Kill(); err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(mountinfo.FSTypeFilter("tmpfs"))
	if err != nil {
		return err
	}
	var failed []error
	for _, mount := range slices.Backward(mounts) { // a later mount may lie on an earlier one
		switch {
		case strings.HasPrefix(mount.Mountpoint, p.Dir+"/"): // the next peer mounts a new one
			if err := unix.Unmount(mount.Mountpoint, unix.MNT_DETACH); err != nil {
				failed = append(failed, fmt.Errorf("unmounting %s: %w", mount.Mountpoint, err))
			}
		case mount.Source == "shm" && strings.HasPrefix(mount.Mountpoint, containerd.StateDir(p.Dir)+"/"): // its sandbox may be used again
			failed = append(failed, removeEntries(mount.Mountpoint))
		}
	}
	return errors.Join(failed...)
}

func removeEntries(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, entry := range entries {
		err = errors.Join(err, os.RemoveAll(filepath.Join(dir, entry.Name())))
	}
	return err
}
