package filetree

import (
	"errors"
	"fmt"
	"strings"

	"golang.org/x/sys/unix"

	"shoal/internal/diskspace"
	"shoal/internal/warning"
)

// Attribute is an extended attribute.
type Attribute = attribute

// Attributes returns the extended attributes that a copy keeps of an entry of the directory with the descriptor dir.
func Attributes(dir int, name string) ([]Attribute, error) {
	return readAttributes(procPath(dir, name))
}

// isProperty reports whether an attribute tunes one kind of file system, such as btrfs.compression, and is no data.
func (a attribute) isProperty() bool {
	return strings.HasPrefix(a.Name, "btrfs.") || strings.HasPrefix(a.Name, "bcachefs")
}

// Unstored counts the extended attributes that a file system does not support, or that are too large for it.
type Unstored struct {
	count int
	first string
}

// Warning is "" if all attributes were stored.
func (u *Unstored) Warning() string {
	if u.count == 0 {
		return ""
	}
	return warning.Inherent.Textf("extended attributes that this file system cannot store were skipped: %d, such as %s", u.count, u.first)
}

// SetAttributes gives an entry of the directory with the descriptor dir its extended attributes. Those that the file system cannot store are
// counted in unstored. If unstored is nil they are an error, unless they are another file system's properties.
func SetAttributes(dir int, name string, attributes []Attribute, unstored *Unstored) error {
	for _, a := range attributes {
		err := unix.Lsetxattr(procPath(dir, name), a.Name, a.Value, 0)
		switch {
		case err == nil:
		case unstored == nil && a.isProperty():
		case unstored == nil || !a.isProperty() && !cannotStore(dir, err):
			return fmt.Errorf("extended attribute %s: %w", a.Name, err)
		default:
			unstored.count++
			if unstored.count == 1 {
				unstored.first = fmt.Sprintf("%.40q of %.40q", a.Name, name)
			}
		}
	}
	return nil
}

func cannotStore(dir int, err error) bool {
	if errors.Is(err, unix.ENOSPC) { // ext4 has one block for all attributes of a file
		disk, err := diskspace.MeasureFile(dir)
		return err == nil && disk.Free+disk.RootOnly >= chunkSize
	}
	return errors.Is(err, unix.ENOTSUP) || errors.Is(err, unix.E2BIG) || errors.Is(err, unix.ERANGE)
}
