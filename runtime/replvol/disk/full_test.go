package disk

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"shoal/runtime/replvol/protocol"
)

// The write fails halfway. While it waits, reads go on and find no damage.
func TestFullDiskBlocksOnlyTheWrite(t *testing.T) {
	root := t.TempDir()
	must(t, unix.Mount("tmpfs", root, "tmpfs", 0, "size=3m"))
	t.Cleanup(func() { must(t, unix.Unmount(root, unix.MNT_DETACH)) })
	d, ballast := fresh(t, root), filepath.Join(root, "ballast")
	defer d.Close()
	do(t, d, save(0, 1), write(0, 0, 7, 1), syncAll)
	must(t, os.WriteFile(ballast, make([]byte, 3*extentSize/2), 0o600))
	waits := 0
	d.AwaitSpace = func(retry func() bool) {
		waits++
		data, damaged, err := d.Extent(1)
		if at(t, d, 0, 0) != 7 || damaged > 0 || err != nil || data[0] != 9 || data[extentSize-1] != 0 {
			t.Errorf("while the disk is full: %d damaged blocks, %v", damaged, err)
		}
		if !retry() {
			t.Error("a retry found space on the full disk")
		}
		must(t, os.Remove(ballast))
		if retry() {
			t.Error("a retry found no space after the ballast was removed")
		}
	}
	do(t, d, protocol.Op{Kind: protocol.OpWrite, Extent: 1, Data: bytes.Repeat([]byte{9}, extentSize)})
	if waits != 1 || at(t, d, 1, blocks-1) != 9 {
		t.Errorf("%d waits", waits)
	}
}
