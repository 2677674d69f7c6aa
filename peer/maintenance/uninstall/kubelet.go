package uninstall

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"shoal/runtime/csi"
)

// deleteSockets removes this peer's sockets and directories from a kubelet directory, unless a kubelet now listens there.
// Directories that contain files of other software are kept.
func deleteSockets(kubelet string) error {
	var failed []error
	remove := func(path string) {
		harmless := []error{nil, unix.ENOENT, unix.ENOTEMPTY, unix.ENOTDIR, unix.EBUSY}
		if err := unix.Rmdir(path); !slices.Contains(harmless, err) {
			failed = append(failed, fmt.Errorf("remove %s: %w", path, err))
		}
	}
	for _, name := range []string{"device-plugins", "pod-resources"} {
		dir := filepath.Join(kubelet, name)
		socket := filepath.Join(dir, "kubelet.sock")
		if conn, err := net.Dial("unix", socket); err == nil {
			_ = conn.Close()
			return nil
		}
		if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
			failed = append(failed, err)
		}
		remove(dir)
	}
	for _, dir := range csi.Dirs(kubelet) {
		remove(dir)
	}
	failed = append(failed, csi.Unshare(kubelet))
	remove(kubelet)
	return errors.Join(failed...)
}
