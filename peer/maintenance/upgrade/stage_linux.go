package upgrade

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"syscall"

	"shoal/internal/atomicfile"
	"shoal/internal/bytesize"
	"shoal/internal/rules/protocol"
	"shoal/peer/wire/adminapi"
)

// Suffixes of the binaries that an upgrade stores next to the peer's binary.
const (
	// Next marks the staged binary, and Previous the binary that was replaced.
	Next     = ".next"
	Previous = ".previous"
)

// minFreeSpace is the space that must remain free after staging a binary: the peer stops when its disk has less than 48 MiB free.
const minFreeSpace = 64 << 20

// Stage writes a binary of the given size and digest to path+Next, and verifies that it can replace the binary at path, whose
// formats are now. On failure it removes the staged file.
func Stage(ctx context.Context, path string, content io.Reader, size int64, digest string, now Formats) (Program, error) {
	next, err := stage(ctx, path+Next, content, size, digest, now)
	if err != nil {
		err = errors.Join(err, remove(path+Next))
	}
	return next, err
}

func stage(ctx context.Context, path string, content io.Reader, size int64, digest string, now Formats) (Program, error) {
	// A file left by an interrupted upgrade would take up space.
	if err := remove(path); err != nil {
		return Program{}, err
	}
	if err := checkFreeSpace(filepath.Dir(path), size); err != nil {
		return Program{}, err
	}
	if err := write(path, content, size, digest); err != nil {
		return Program{}, err
	}
	next, err := Read(path)
	if err != nil {
		return next, err
	}
	if next.Arch != runtime.GOARCH {
		return next, fmt.Errorf("the binary is for %s, and this host is %s", next.Arch, runtime.GOARCH)
	}
	if err := next.Ask(ctx); err != nil {
		return next, err
	}
	if err := (protocol.Peers{"this host": protocol.Current}).RefuseBeside(next.Level); err != nil {
		return next, err
	}
	if err := next.Formats.Follows(now); err != nil {
		return next, fmt.Errorf("version %s cannot take over: %w", next.Version, err)
	}
	return next, nil
}

func remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

func checkFreeSpace(dir string, size int64) error {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		return fmt.Errorf("the directory %s: %w", dir, err)
	}
	if free := int64(disk.Bavail) * int64(disk.Bsize); free < size+minFreeSpace {
		return fmt.Errorf("the disk of %s is too full: %s are free, and the new binary needs %s",
			dir, bytesize.Format(free), bytesize.Format(size+minFreeSpace))
	}
	return nil
}

func write(path string, content io.Reader, size int64, digest string) error {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o755)
	if errors.Is(err, syscall.EROFS) || errors.Is(err, os.ErrPermission) {
		return fmt.Errorf("the binary's directory is not writable, so upgrade this host the way it was installed: %w", err)
	}
	if err != nil {
		return err
	}
	sum := sha256.New()
	written, err := io.Copy(io.MultiWriter(file, sum), io.LimitReader(content, size+1))
	if err = errors.Join(err, file.Sync(), file.Close()); err != nil {
		return fmt.Errorf("the upload of the binary is incomplete: %w", err)
	}
	if got := hex.EncodeToString(sum.Sum(nil)); written != size || got != digest {
		return fmt.Errorf("the upload of the binary is incomplete: %d bytes of %d, with SHA-256 %.12s instead of %.12s", written, size, got, digest)
	}
	return nil
}

// ExchangeFile is the file in the data directory that records the last Exchange.
const ExchangeFile = "upgrade.json"

// Begin records that next is about to replace the peer's binary.
func Begin(dataDir string, next Program) error {
	return writeExchange(dataDir, adminapi.Exchange{Digest: next.Digest, Version: next.Version})
}

// End records the result of the replacement. A non-nil failed means that the previous binary runs again.
func End(dataDir string, next Program, failed error) error {
	last := adminapi.Exchange{Digest: next.Digest, Version: next.Version, Ended: true}
	if failed != nil {
		last.Error = failed.Error()
	}
	return writeExchange(dataDir, last)
}

func writeExchange(dataDir string, last adminapi.Exchange) error {
	text, err := json.Marshal(last)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dataDir, ExchangeFile), text, atomicfile.Volatile) // needed only until the upgrade moves on
}
