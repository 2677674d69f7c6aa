package target

import (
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
	"shoal/peer/backup/backupplan"
)

// dir is a Depot. It is never made: what should be mounted there may be missing.
type dir string

func (f dir) check() error {
	info, err := os.Stat(string(f))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("there is no directory %s on this host: create it, or mount the backup storage there", string(f))
	case err != nil:
		return fmt.Errorf("backup directory: %w", err)
	case !info.IsDir():
		return fmt.Errorf("%s is not a directory", string(f))
	}
	return nil
}

// Put implements Depot.
func (f dir) Put(_ context.Context, name string, _ int64, write func(io.Writer) error) (int64, error) {
	if err := f.check(); err != nil {
		return 0, err
	}
	file, err := atomicfile.CreateShared(filepath.Join(string(f), name))
	if err != nil {
		return 0, fmt.Errorf("backup directory: %w", err)
	}
	counted := &counter{to: file}
	if err := write(counted); err != nil {
		return 0, errors.Join(err, file.Abort())
	}
	if err := file.Commit(atomicfile.Durable); err != nil {
		return 0, fmt.Errorf("backup directory: %w", err)
	}
	return counted.n, nil
}

// List implements Depot.
func (f dir) List(context.Context) ([]backupplan.File, error) {
	if err := f.check(); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, fmt.Errorf("backup directory: %w", err)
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
	if err := f.check(); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return nil, fmt.Errorf("backup directory: %w", err)
	}
	for _, entry := range entries {
		if !strings.HasPrefix(entry.Name(), prefix) || strings.HasSuffix(entry.Name(), atomicfile.Partial) {
			continue
		}
		info, err := os.Stat(filepath.Join(string(f), entry.Name()))
		if err == nil {
			files = append(files, Entry{Name: entry.Name(), Size: info.Size(), Version: strconv.FormatInt(info.ModTime().UnixNano(), 36)})
		} else if !errors.Is(err, fs.ErrNotExist) {
			return nil, fmt.Errorf("backup directory: %w", err)
		}
	}
	return files, nil
}

// Open implements Depot.
func (f dir) Open(_ context.Context, name string) (io.ReadSeekCloser, error) {
	file, err := os.Open(filepath.Join(string(f), name))
	if err != nil {
		return nil, fmt.Errorf("backup: %w", err)
	}
	return file, nil
}

// Remove implements Depot.
func (f dir) Remove(_ context.Context, name string) error {
	if err := os.Remove(filepath.Join(string(f), name)); !errors.Is(err, fs.ErrNotExist) { // as in a bucket
		return err
	}
	return nil
}

// Tidy implements Depot.
func (f dir) Tidy(_ context.Context, before time.Time) error {
	entries, err := os.ReadDir(string(f))
	if err != nil {
		return fmt.Errorf("backup directory: %w", err)
	}
	var failed error
	for _, entry := range entries {
		name, partial := strings.CutSuffix(entry.Name(), atomicfile.Partial)
		_, ours := ParseName(strings.TrimRight(name, ".0123456789")) // the writer's number; version 0.3 adds none
		ours = ours || isData(name) || strings.HasPrefix(name, ManifestPrefix)
		if info, err := entry.Info(); partial && ours && err == nil && info.ModTime().Before(before) {
			failed = errors.Join(failed, os.Remove(filepath.Join(string(f), entry.Name())))
		}
	}
	return failed
}
