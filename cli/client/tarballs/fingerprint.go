package tarballs

import (
	"archive/tar"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"path"
)

// Fingerprint reads an archive to its end, and identifies the names and contents of its files and links. Their order, owners and times depend on
// who reads a directory, and do not count. The result is "" for an archive without files.
func Fingerprint(archive io.Reader) (string, error) {
	var total [sha256.Size]byte
	contents := map[string][]byte{} // for hard links
	for reader := tar.NewReader(archive); ; {
		header, err := reader.Next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return "", err
		}
		name := path.Clean(header.Name)
		switch header.Typeflag {
		case tar.TypeReg:
			content := sha256.New()
			if _, err := io.Copy(content, reader); err != nil {
				return "", err
			}
			contents[name] = content.Sum(nil)
		case tar.TypeLink:
			contents[name] = contents[path.Clean(header.Linkname)]
		case tar.TypeSymlink:
			contents[name] = []byte(header.Linkname)
		default:
			continue
		}
		sum := sha256.Sum256(fmt.Appendf(nil, "%q %x", name, contents[name]))
		subtle.XORBytes(total[:], total[:], sum[:])
	}
	if _, err := io.Copy(io.Discard, archive); err != nil || len(contents) == 0 {
		return "", err
	}
	return hex.EncodeToString(total[:]), nil
}

// WithFingerprint passes an archive to use, which must read all of it, and returns its [Fingerprint].
func WithFingerprint(archive io.Reader, use func(io.Reader) error) (fingerprint string, err error) {
	from, to := io.Pipe()
	done := make(chan error, 1)
	go func() {
		var err error
		fingerprint, err = Fingerprint(from)
		_ = from.CloseWithError(err)
		done <- err
	}()
	err = use(io.TeeReader(archive, to))
	_ = to.Close()
	if unread := <-done; err == nil {
		err = unread
	}
	return fingerprint, err
}
