// Package seed fills an empty volume with the files of an image, as Docker does for a new named volume.
//
// The files are copied into a hidden directory of the volume, which is renamed when it is complete, and are then moved up. After a crash, the next
// attempt discards an incomplete copy and finishes moving a complete one, so no container starts on half of the files.
//
// The caller is root, and other containers may already use the volume. No path is therefore resolved outside the volume.
package seed

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/runtime/filetree"
	"shoal/runtime/safefile"
)

const (
	// complete holds the files that have yet to be moved up.
	complete = ".shoal-seed"
	// incomplete begins the name of a copy in progress. The rest is random, because the lock does not reach other hosts of a network volume.
	incomplete = ".shoal-seed-"
)

// ErrUnfinished says that the volume has a complete copy, which the next call moves up, whatever the source has by then.
var ErrUnfinished = errors.New("the copy is not yet in place")

// Fill gives the directory volume the files, owner and mode of the directory source, if volume is empty. Otherwise, or if volume is a file, it does
// nothing, and reports false.
func Fill(ctx context.Context, volume, source string) (filled bool, err error) {
	if info, err := os.Stat(volume); err != nil || !info.IsDir() {
		return false, err
	}
	root, err := os.OpenRoot(volume)
	if err != nil {
		return false, err
	}
	defer root.Close()
	// A volume in use is left before the lock is taken: an application may hold that lock on its data directory.
	if s, err := survey(root); err != nil || s.used && !s.complete {
		return false, err
	}
	top, err := root.Open(".")
	if err != nil {
		return false, err
	}
	defer top.Close() // releases the lock
	if err := lock(ctx, top); err != nil {
		return false, err
	}
	s, err := survey(root)
	if err != nil || s.used && !s.complete {
		return false, err
	}
	for _, name := range s.incomplete {
		// Renamed first: if another host still writes there, it must not complete a copy that is being deleted.
		trash := incomplete + rand.Text()
		if err := errors.Join(root.Rename(name, trash), root.RemoveAll(trash)); err != nil {
			return false, err
		}
	}
	if !s.complete {
		if names, err := os.ReadDir(source); err != nil {
			return false, err
		} else if len(names) == 0 { // the volume stays empty, so this happens at every start and should not cost a sync
			return true, takeOwner(top, os.Stat, source)
		}
		if err := stage(ctx, root, source); err != nil {
			return false, err
		}
	}
	if err := publish(root, top); err != nil {
		return false, fmt.Errorf("%w: %w", ErrUnfinished, err)
	}
	return true, nil
}

type state struct {
	used, complete bool
	incomplete     []string
}

func survey(root *os.Root) (s state, err error) {
	if _, err := root.Lstat(complete); err == nil {
		s.complete = true
	}
	dir, err := root.Open(".")
	if err != nil {
		return s, err
	}
	defer dir.Close()
	names, err := dir.Readdirnames(64) // enough to tell; a volume may have millions
	if errors.Is(err, io.EOF) {
		err = nil
	}
	for _, name := range names {
		if strings.HasPrefix(name, incomplete) {
			s.incomplete = append(s.incomplete, name)
		} else if name != "lost+found" {
			s.used = true
		}
	}
	// Another caller may have begun to move files up meanwhile.
	if _, err := root.Lstat(complete); err == nil {
		s.complete = true
	}
	return s, err
}

func lock(ctx context.Context, dir *os.File) error {
	for {
		err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return os.NewSyscallError("flock", err)
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(50 * time.Millisecond):
		}
	}
}

// stage copies source to the directory complete. That exists only once all of it is on the disk.
func stage(ctx context.Context, root *os.Root, source string) error {
	name := incomplete + rand.Text()
	if err := root.Mkdir(name, 0o700); err != nil {
		return err
	}
	dir, err := root.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return err
	}
	defer dir.Close()
	reader, writer := io.Pipe()
	defer context.AfterFunc(ctx, func() { writer.CloseWithError(ctx.Err()) })()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		writer.CloseWithError(filetree.Send(source, writer))
	}()
	err = filetree.Receive("/proc/self/fd/"+strconv.Itoa(int(dir.Fd())), reader)
	reader.CloseWithError(err)
	<-sent
	if err != nil {
		return errors.Join(err, root.RemoveAll(name)) // a full disk gets its space back
	}
	return root.Rename(name, complete)
}

// publish moves the files up. Each step can be repeated.
func publish(root *os.Root, top *os.File) error {
	if err := top.Sync(); err != nil { // the directory complete must outlast any move
		return err
	}
	staged, err := safefile.OpenEntry(int(top.Fd()), complete, unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer staged.Close()
	entries, err := staged.ReadDir(0)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if _, err := root.Lstat(entry.Name()); err == nil { // written by a container that does not seed
			continue
		}
		if err := root.Rename(path.Join(complete, entry.Name()), entry.Name()); err != nil {
			return err
		}
	}
	if err := takeOwner(top, root.Lstat, complete); err != nil {
		return err
	}
	return errors.Join(root.RemoveAll(complete), top.Sync())
}

// takeOwner gives the volume's root the owner and mode of a directory. A root that an fsGroup has made setgid keeps that group's access.
func takeOwner(top *os.File, stat func(string) (fs.FileInfo, error), name string) error {
	want, err := stat(name)
	if err != nil {
		return err
	}
	have, err := top.Stat()
	if err != nil {
		return err
	}
	owner, mode := want.Sys().(*syscall.Stat_t), want.Mode()
	group := owner.Gid
	if have.Mode()&fs.ModeSetgid != 0 {
		group, mode = have.Sys().(*syscall.Stat_t).Gid, mode|fs.ModeSetgid|0o070
	}
	if err := top.Chown(int(owner.Uid), int(group)); err != nil {
		return err
	}
	return top.Chmod(mode)
}
