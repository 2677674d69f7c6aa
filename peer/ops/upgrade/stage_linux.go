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
)

// Names of the programs that lie beside a peer's, by what is added to its own.
const (
	// Next is the one that is to take its place, Previous the one whose place it took.
	Next     = ".next"
	Previous = ".previous"
)

// slack is what must stay free on a disk that takes a program: the peer stops when its own has less than 48 MiB.
const slack = 64 << 20

// Stage writes a program of a known size and digest beside the one at path, and returns it if it can take that one's place. Otherwise nothing
// is left of it.
func Stage(ctx context.Context, path string, content io.Reader, size int64, digest string, now Formats) (Program, error) {
	next, err := stage(ctx, path+Next, content, size, digest, now)
	if err != nil {
		err = errors.Join(err, remove(path+Next))
	}
	return next, err
}

func stage(ctx context.Context, path string, content io.Reader, size int64, digest string, now Formats) (Program, error) {
	// One that was left by an interrupted upgrade takes room.
	if err := remove(path); err != nil {
		return Program{}, err
	}
	if err := room(filepath.Dir(path), size); err != nil {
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

func room(dir string, size int64) error {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(dir, &disk); err != nil {
		return fmt.Errorf("the directory %s: %w", dir, err)
	}
	if free := int64(disk.Bavail) * int64(disk.Bsize); free < size+slack {
		return fmt.Errorf("the disk of %s is too full: %s are free, and the new binary needs %s",
			dir, bytesize.Format(free), bytesize.Format(size+slack))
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

// ExchangeFile is where the last exchange is written down, in the data directory.
const ExchangeFile = "upgrade.json"

// Begin writes down that a program is about to take over.
func Begin(dataDir string, next Program) error {
	return note(dataDir, Exchange{Digest: next.Digest, Version: next.Version})
}

// End writes down how an exchange went. With an error the former program runs again.
func End(dataDir string, next Program, failed error) error {
	last := Exchange{Digest: next.Digest, Version: next.Version, Ended: true}
	if failed != nil {
		last.Error = failed.Error()
	}
	return note(dataDir, last)
}

func note(dataDir string, last Exchange) error {
	text, err := json.Marshal(last)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dataDir, ExchangeFile), text, atomicfile.Volatile) // it is of use until the upgrade has gone on
}
