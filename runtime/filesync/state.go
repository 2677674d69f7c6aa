package filesync

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"shoal/runtime/filetree"
)

const (
	stateDir = filetree.SyncDir
	stageDir = stateDir + "/stage"
)

// state is a volume whose stateDir is locked.
type state struct {
	volume *os.Root
	lock   *os.File
	// record is set by loadRecord.
	record record
	// discarded are the paths of the displaced files that were given up for lack of space.
	discarded []string
}

// withState locks a volume. It does nothing for one that has had no delivery.
func withState(ctx context.Context, volumeDir string, use func(*state) error) error {
	volume, err := os.OpenRoot(volumeDir)
	if err != nil {
		return err
	}
	defer volume.Close()
	if _, err := volume.Lstat(stateDir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	s := &state{volume: volume}
	if s.lock, err = lock(ctx, volume); err != nil {
		return err
	}
	defer s.lock.Close()
	return use(s)
}

// lock serialises the pods that share a volume.
func lock(ctx context.Context, volume *os.Root) (*os.File, error) {
	name := stateDir
	if err := volume.Mkdir(stateDir, 0o700); isFull(err) {
		name = "." // a delivery that changes nothing needs no state
	} else if err != nil && !errors.Is(err, fs.ErrExist) {
		return nil, err
	}
	dir, err := volume.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY, 0)
	if err != nil {
		return nil, err
	}
	for {
		switch err := unix.Flock(int(dir.Fd()), unix.LOCK_EX|unix.LOCK_NB); {
		case err == nil:
			return dir, nil
		case !errors.Is(err, unix.EWOULDBLOCK):
			return nil, errors.Join(os.NewSyscallError("flock", err), dir.Close())
		}
		select {
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), dir.Close())
		case <-time.After(50 * time.Millisecond):
		}
	}
}

func (s *state) syncVolume() error {
	return os.NewSyscallError("syncfs", unix.Syncfs(int(s.lock.Fd())))
}
