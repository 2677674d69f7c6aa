package tarballs

import (
	"archive/tar"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"strings"

	"shoal/internal/archive"
)

// parseOwner reads the value of --owner.
func parseOwner(text string) (archive.Owner, error) {
	if text == "" {
		return archive.KeepOwner, nil
	}
	user, group, _ := strings.Cut(text, ":")
	uid, badUser := strconv.ParseUint(user, 10, 32)
	gid, badGroup := strconv.ParseUint(group, 10, 32)
	if badUser != nil || badGroup != nil {
		return nil, fmt.Errorf("--owner %q is not UID:GID, such as 999:999", text)
	}
	return func(*tar.Header) (int, int) { return int(uid), int(gid) }, nil
}

// pack writes a directory as an archive. It follows no symbolic link in the directory.
func pack(to io.Writer, dir string, owner archive.Owner) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer root.Close()
	packer := archive.NewPacker(to, archive.PackOptions{HardLinks: true, Special: true, Edit: func(header *tar.Header, _ fs.FileInfo) {
		header.Format = tar.FormatPAX // keeps fractions of seconds
		header.Uid, header.Gid = owner(header)
	}})
	if err := packer.Add(archive.Tree{Root: root}, ".", "."); err != nil {
		return err
	}
	return packer.Close()
}
