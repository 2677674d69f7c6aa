package target

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"shoal/internal/atomicfile"
	"shoal/peer/wire/backupplan"
)

// dir is a Depot. It is never made: what should be mounted there may be missing.
type dir string

// CheckDirectory returns a transport error unless path is a directory.
func CheckDirectory(path string) error {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return Transport(fmt.Errorf("there is no directory %s on this host: create it, or mount the backup storage there", path))
	case err != nil:
		return directoryError(err)
	case !info.IsDir():
		return Transport(fmt.Errorf("%s is not a directory", path))
	}
	return nil
}

func directoryError(err error) error { return Transport(fmt.Errorf("backup directory: %w", err)) }

// Put implements Depot.
func (f dir) Put(_ context.Context, name string, _ int64, write func(io.Writer) error) (int64, error) {
	if err := CheckDirectory(string(f)); err != nil {
		return 0, err
	}
	file, err := atomicfile.CreateShared(filepath.Join(string(f), name))
	if err != nil {
		return 0, directoryError(err)
	}
	counted := &counter{to: file}
	if err := write(counted); err != nil {
		if counted.failed {
			err = Transport(err)
		}
		return 0, errors.Join(err, file.Abort())
	}
	if err := file.Commit(atomicfile.Durable); err != nil {
		return 0, directoryError(err)
	}
	return counted.n, nil
}

// List implements Depot.
func (f dir) List(context.Context) ([]backupplan.File, error) {
	if err := CheckDirectory(string(f)); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, directoryError(err)
	}
	var files []backupplan.File
	for _, entry := range entries {
		file, ours := ParseName(entry.Name())
		if info, err := entry.Info(); ours && err == nil && info.Mode().IsRegular() {
			file.Size = info.Size()
			files = append(files, file)
		}
	}
	return sorted(files), nil
}

// Files implements Depot.
func (f dir) Files(_ context.Context, prefix string) (files []Entry, err error) {
	if err := CheckDirectory(string(f)); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, directoryError(err)
	}
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), prefix) || strings.HasSuffix(entry.Name(), atomicfile.Partial) {
			continue
		}
		info, err := os.Stat(filepath.Join(string(f), entry.Name()))
		if err == nil {
			files = append(files, Entry{Name: entry.Name(), Size: info.Size(), Version: strconv.FormatInt(info.ModTime().UnixNano(), 36)})
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, directoryError(err)
		}
	}
	return files, nil
}

// Open implements Depot.
func (f dir) Open(_ context.Context, name string) (io.ReadSeekCloser, error) {
	file, err := os.Open(filepath.Join(string(f), name))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, cmp.Or(CheckDirectory(string(f)), fmt.Errorf("backup: %w", err))
	case err != nil:
		return nil, directoryError(err)
	}
	return file, nil
}

// Remove implements Depot.
func (f dir) Remove(_ context.Context, name string) error {
	if err := os.Remove(filepath.Join(string(f), name)); !errors.Is(err, fs.ErrNotExist) { // as in a bucket
		return Transport(err)
	}
	return nil
}

// Tidy implements Depot.
func (f dir) Tidy(_ context.Context, before time.Time) error {
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return directoryError(err)
	}
	var failed error
	for _, entry := range entries {
		name, partial := strings.CutSuffix(entry.Name(), atomicfile.Partial)
		_, ours := ParseName(strings.TrimRight(name, ".0123456789")) // the writer's number, if it has one
		ours = ours || isData(name) || strings.HasPrefix(name, ManifestPrefix) || strings.HasPrefix(name, MarkerPrefix)
		if info, err := entry.Info(); partial && ours && err == nil && info.ModTime().Before(before) {
			failed = errors.Join(failed, os.Remove(filepath.Join(string(f), entry.Name())))
		}
	}
	return Transport(failed)
}
