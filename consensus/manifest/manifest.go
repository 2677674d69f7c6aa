// Package manifest manages the files that the store keeps beside raft's log: the directory's owner, its replicas and which are quarantined
// (consensus.json), recent faults (faults.json) and recovery state (recover/). It also checks dragonboat's own files (raft/).
//
// Every file is written whole, synced and then renamed: a replica record lost in a power failure could let a replica ID vote twice.
package manifest

import (
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/vfs"
)

const (
	stateFile = "consensus.json"
	// stateFormat 2 introduced Shoal's own raft log, which earlier versions would not find.
	stateFormat = 2
)

// Errors of opening a directory.
var (
	// ErrForeign reports a directory that belongs to another cluster or peer.
	ErrForeign = errors.New("data directory belongs elsewhere")
	// ErrNewer reports a directory written by a newer version.
	ErrNewer = errors.New("data directory has a newer format")
)

// state is the content of consensus.json.
type state struct {
	Format  int    `json:"format"`
	Cluster string `json:"cluster"`
	Peer    string `json:"peer"`
	// Disk is a random ID from the directory's creation. A replica ID is bound to it, so that a wiped disk cannot return under an ID that
	// has voted, which would let raft diverge.
	Disk string `json:"disk"`
	// RolledBack is set from the discovery that the disk has lost acknowledged writes until the host has dealt with that.
	RolledBack bool `json:"rolledBack,omitempty"`
	// Founding is set while a new cluster is being initialized.
	Founding bool      `json:"founding,omitempty"`
	Replicas []Replica `json:"replicas"`
	// Recoveries are planned, or imported and not finished. The meta shard's comes first.
	Recoveries []Recovery `json:"recoveries,omitempty"`
}

// Replica is the record of a replica in the directory.
type Replica struct {
	Shard   uint64 `json:"shard"`
	Replica uint64 `json:"replica"`
	// NonVoting is how the replica was first started. It stays true after the
	// promotion: the log still holds the entry that added it as non-voting, and
	// dragonboat refuses to replay that with another flag.
	NonVoting bool `json:"nonVoting"`
	// Removing says that the replica left its shard and its data are being deleted.
	Removing bool `json:"removing,omitempty"`
	// Quarantine is the reason why the replica stays stopped, or "".
	Quarantine string `json:"quarantine,omitempty"`
}

// Dir is a host's data directory.
type Dir struct {
	fs  config.IFS
	dir string
	// simulated is set if the directory is not on a real disk.
	simulated bool

	mu    sync.Mutex
	state state
	holds chan struct{}
}

// Open reads or creates the directory's identity. fs replaces the real disk in simulations, and is nil otherwise. Errors: ErrForeign, ErrNewer.
func Open(fs config.IFS, dir, cluster, peer string) (*Dir, error) {
	f := &Dir{fs: fs, dir: dir, simulated: fs != nil, holds: make(chan struct{})}
	if fs == nil {
		f.fs = vfs.Default
	}
	if err := errors.Join(f.fs.MkdirAll(dir, 0o700), f.syncDir(filepath.Dir(dir))); err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	b, err := f.read(stateFile)
	if errors.Is(err, os.ErrNotExist) {
		f.state = state{Format: stateFormat, Cluster: cluster, Peer: peer, Disk: newDiskID()}
		return f, f.replace(stateFile, f.state)
	}
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	path := filepath.Join(dir, stateFile)
	if err := json.Unmarshal(b, &f.state); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", path, err)
	}
	switch s := f.state; {
	case s.Format > stateFormat:
		return nil, fmt.Errorf("%w: %s has format %d, this version knows %d: start a newer version", ErrNewer, path, s.Format, stateFormat)
	case s.Cluster != cluster:
		return nil, fmt.Errorf("%w: %s is of cluster %s, not of %s", ErrForeign, path, s.Cluster, cluster)
	case s.Peer != peer:
		return nil, fmt.Errorf("%w: %s is of peer %s, this is %s", ErrForeign, path, s.Peer, peer)
	}
	f.noteHolding()
	return f, nil
}

func newDiskID() string {
	var id [8]byte
	_, _ = rand.Read(id[:]) // never fails
	return hex.EncodeToString(id[:])
}

func (f *Dir) read(name string) ([]byte, error) {
	file, err := f.fs.Open(filepath.Join(f.dir, name))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(file)
}

// replace atomically rewrites a file as JSON, so that a crash leaves the old version or the new one. It uses the file system that
// simulations replace, so their power failure tests cover this code.
func (f *Dir) replace(name string, content any) error {
	b, err := json.MarshalIndent(content, "", "  ")
	if err != nil {
		return err
	}
	path := filepath.Join(f.dir, name)
	if err := f.writeSynced(path+".new", append(b, '\n')); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := f.fs.Rename(path+".new", path); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	if err := f.syncDir(f.dir); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

// syncDir makes a directory's entries durable.
func (f *Dir) syncDir(path string) error {
	dir, err := f.fs.OpenDir(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

func (f *Dir) writeSynced(path string, b []byte) error {
	file, err := f.fs.Create(path)
	if err != nil {
		return err
	}
	if host, ok := file.(interface{ Chmod(os.FileMode) error }); ok {
		if err := host.Chmod(0o600); err != nil {
			return errors.Join(err, file.Close())
		}
	}
	_, err = file.Write(b)
	return errors.Join(err, file.Sync(), file.Close())
}

// DiskID returns the random ID that the directory got at its creation, or at its last rollback.
func (f *Dir) DiskID() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.Disk
}

// Founded reports whether the directory belongs to a cluster whose initialization is complete.
func (f *Dir) Founded() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.state.Replicas) > 0 && !f.state.Founding
}

// SetFounding records the start or the end of a cluster's initialization.
func (f *Dir) SetFounding(on bool) error {
	return f.change(func(s *state) { s.Founding = on })
}

// change writes a modified state, and then adopts it.
func (f *Dir) change(alter func(*state)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := f.state
	next.Replicas = slices.Clone(f.state.Replicas)
	next.Recoveries = slices.Clone(f.state.Recoveries)
	alter(&next)
	if err := f.replace(stateFile, next); err != nil {
		return err
	}
	f.state = next
	f.noteHolding()
	return nil
}
