package csi

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
)

// Sweep unmounts the volumes of a Manager with this Dir and File, as a reboot would. The Manager and the drivers have stopped, so no driver is
// called. The records stay, and a new Manager mounts the volumes again.
func Sweep(dir, file string) error {
	var failed []error
	for _, vol := range openVolumes(file, slog.New(slog.DiscardHandler)).all {
		for _, mount := range vol.Pods {
			failed = append(failed, forceUnmount(dir, vol.Driver, mount.Target))
		}
		failed = append(failed, forceUnmount(dir, vol.Driver, vol.Staging))
	}
	return errors.Join(failed...)
}

// forceUnmount unmounts everything at or below a mount point, and removes the empty directories. It does not access the volume, whose server may have
// exited with the driver.
func forceUnmount(dir, driver, target string) error {
	if !within(dir, target) {
		return nil // never staged, or a damaged record
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(target))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	mounts, err := mountinfo.GetMounts(mountinfo.PrefixFilter(filepath.Join(parent, filepath.Base(target))))
	if err != nil {
		return err
	}
	for _, mount := range slices.Backward(mounts) {
		err := unix.Unmount(mount.Mountpoint, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW)
		if err != nil && !errors.Is(err, unix.EINVAL) && !errors.Is(err, unix.ENOENT) { // already unmounted with another mount
			return fmt.Errorf("unmount %s: %w", mount.Mountpoint, err)
		}
	}
	_ = removeMountPoint(dir, driver, target) // files that the driver has put there stay
	return nil
}

// Dirs returns the subdirectories of a kubelet directory that are created for drivers and outlast their volumes, children before parents.
func Dirs(dir string) []string {
	devices, _ := filepath.Glob(filepath.Join(dir, devicesDir, "*"))
	drivers, _ := filepath.Glob(filepath.Join(dir, pluginDir, "*"))
	dirs := slices.Concat(devices, drivers)
	for _, name := range []string{pluginDir, filepath.Dir(pluginDir), "plugins", "plugins_registry", "pods"} {
		dirs = append(dirs, filepath.Join(dir, name))
	}
	return dirs
}
