package archive

import (
	"archive/tar"
	"errors"
	"io/fs"
	"os"
)

// Owner returns the owner of an extracted file.
type Owner func(*tar.Header) (uid, gid int)

// KeepOwner is the Owner that the archive names.
func KeepOwner(header *tar.Header) (uid, gid int) { return header.Uid, header.Gid }

// Portable is the [System] that every operating system has. It sets no extended attributes.
type Portable struct {
	Root *os.Root
	// Owner may be nil. Files then belong to this process, and lose their setuid and setgid bits, which would act as its user.
	Owner Owner
}

// SetMetadata implements System.
func (p Portable) SetMetadata(name string, header *tar.Header) error {
	mode := header.FileInfo().Mode()
	if p.Owner == nil {
		mode &^= fs.ModeSetuid | fs.ModeSetgid
	} else {
		uid, gid := p.Owner(header)
		if err := p.Root.Lchown(name, uid, gid); err != nil {
			return err
		}
	}
	if header.Typeflag == tar.TypeSymlink {
		return nil
	}
	return errors.Join(p.Root.Chtimes(name, header.ModTime, header.ModTime), p.Root.Chmod(name, mode))
}

// CreateSpecial skips the entry.
func (Portable) CreateSpecial(*tar.Header) error { return errors.ErrUnsupported }

// Reserve sets no limit.
func (Portable) Reserve(int) error { return nil }
