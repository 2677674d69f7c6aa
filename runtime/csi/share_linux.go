package csi

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// Share prepares the kubelet directory for CSI drivers. It creates the subdirectories that their pods mount, and makes the directory a shared mount,
// so that a driver's mounts propagate to the host. systemd shares all mounts; on other hosts the directory is first bind-mounted on itself.
func Share(dir string) error {
	for _, name := range []string{"pods", "plugins", "plugins_registry"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o755); err != nil {
			return err
		}
	}
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	parents, err := mountinfo.GetMounts(mountinfo.ParentsFilter(dir))
	if err != nil {
		return err
	}
	nearest := innermost(parents)
	if strings.Contains(nearest.Optional, "shared:") {
		return nil
	}
	if nearest.Mountpoint != dir {
		err = unix.Mount(dir, dir, "", unix.MS_BIND|unix.MS_REC, "")
	}
	if err = errors.Join(err, unix.Mount("", dir, "", unix.MS_SHARED|unix.MS_REC, "")); err != nil {
		return fmt.Errorf("make %s a shared mount: %w", dir, err)
	}
	return nil
}

// Unshare unmounts a kubelet directory that is bind-mounted on itself. A disk or another directory that the host has mounted there stays mounted.
func Unshare(dir string) error {
	dir, err := filepath.EvalSymlinks(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	parents, err := mountinfo.GetMounts(mountinfo.ParentsFilter(dir))
	if err != nil {
		return err
	}
	top := innermost(parents)
	under := innermost(slices.DeleteFunc(parents, func(mount *mountinfo.Info) bool { return mount.ID != top.Parent }))
	itself := filepath.Join(under.Root, strings.TrimPrefix(dir, under.Mountpoint))
	if top.Mountpoint != dir || top.Major != under.Major || top.Minor != under.Minor || top.Root != itself {
		return nil
	}
	if err := unix.Unmount(dir, unix.UMOUNT_NOFOLLOW); err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	return nil
}

// innermost returns the mount that contains a directory, given the mounts of the directory and its parents.
func innermost(parents []*mountinfo.Info) (nearest mountinfo.Info) {
	for _, mount := range parents { // of several mounts at one path, the last is on top
		if len(mount.Mountpoint) >= len(nearest.Mountpoint) {
			nearest = *mount
		}
	}
	return nearest
}
