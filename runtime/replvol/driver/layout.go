package driver

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// MinExt4 is the smallest ext4 volume. Below half of it mkfs.ext4 leaves out the journal, which a failover needs.
const MinExt4 = 16 << 20

// emptyLabel marks a file system that starts out as the directory of a local volume does: empty, and writable for all users. A file system
// without the label keeps its lost+found and its mode.
const emptyLabel = "shoal"

// superblock is the first 4 KiB of a device, where both ext4 and xfs have theirs.
// https://docs.kernel.org/filesystems/ext4/super.html; struct xfs_dsb in fs/xfs/libxfs/xfs_format.h
type superblock [4096]byte

func readSuperblock(source string) (*superblock, error) {
	file, err := os.Open(source)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var s superblock
	_, err = io.ReadFull(file, s[:])
	return &s, err
}

// isBlank reports whether the device was never formatted. mkfs writes the superblock last.
func (s *superblock) isBlank() bool { return *s == superblock{} }

func (s *superblock) isExt4() bool { return binary.LittleEndian.Uint16(s[1024+0x38:]) == 0xef53 }

func (s *superblock) isXFS() bool { return bytes.HasPrefix(s[:], []byte("XFSB")) }

// ext4Size is the size of an ext4 in bytes. The high half of its block count is zero without the feature 64bit.
func (s *superblock) ext4Size() int64 {
	le := binary.LittleEndian
	blocks := int64(le.Uint32(s[1024+0x150:]))<<32 | int64(le.Uint32(s[1024+0x4:]))
	return blocks << (10 + le.Uint32(s[1024+0x18:])%8)
}

func (s *superblock) hasEmptyLabel() bool {
	label := []byte(emptyLabel + "\x00")
	return s.isExt4() && bytes.HasPrefix(s[1024+0x78:], label) || s.isXFS() && bytes.HasPrefix(s[108:], label)
}

// needsJournal reports whether it is an ext4 that was created too small for a journal, and has grown since.
func (s *superblock) needsJournal() bool {
	const hasJournal = 0x4
	return s.isExt4() && binary.LittleEndian.Uint32(s[1024+0x5c:])&hasJournal == 0 && s.ext4Size() >= MinExt4
}

// makeEmpty gives a mounted file system with emptyLabel its layout. It runs at every mount: the first may have been interrupted, and a full
// fsck creates lost+found again. A lost+found with recovered files stays.
func makeEmpty(target string) error {
	if lost := filepath.Join(target, "lost+found"); isEmptyDir(lost) {
		if err := run("rmdir", lost); err != nil {
			return err
		}
	}
	info, err := os.Stat(target)
	if err != nil {
		return err
	}
	if asCreated := info.Mode() == fs.ModeDir|0o755 && info.Sys().(*syscall.Stat_t).Uid == 0; asCreated && isEmptyDir(target) {
		return run("chmod", "777", target)
	}
	return nil
}

func isEmptyDir(path string) bool {
	dir, err := os.OpenFile(path, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW|syscall.O_NOATIME, 0)
	if err != nil {
		return false
	}
	defer dir.Close()
	_, err = dir.Readdirnames(1)
	return errors.Is(err, io.EOF)
}

func isReadOnly(flags []string) bool { return slices.Contains(flags, "ro") }
