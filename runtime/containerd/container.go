//go:build linux

package containerd

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"github.com/containerd/containerd/v2/core/mount"

	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd/exitrecord"
	"shoal/runtime/engine"
)

// Files in a container's directory.
const (
	recordFile = "container.json" // record; written last by Create
	startFile  = "start.json"     // startRecord
	exitFile   = "exit.json"      // exitrecord.Record, written by the shim or by the engine
	stdinFile  = "stdin"          // FIFO
)

// record is the part of a container's spec that is still needed after Create.
type record struct {
	ID, PodUID, Name      string
	Attempt               int
	Labels                map[string]string
	Image, ImageID        string
	LogPath               string
	LogMaxBytes           int64
	LogMaxFiles           int
	StopSignal            string
	Stdin, StdinOnce, TTY bool
	Piped, Unlogged       bool `json:",omitempty"`
	Volatile              bool `json:",omitempty"`
	Cgroup                string
	CreatedAt             time.Time
	Pause                 bool                // holds a pod's pid namespace; not one of the pod's containers
	Runtime               string              `json:",omitempty"` // of the sandbox
	Program               string              `json:",omitempty"` // of the sandbox
	Shim                  string              `json:",omitempty"` // name of its shared shim; empty if it is a task of containerd
	User                  *engine.ProcessUser `json:",omitempty"`
	Level                 protocol.Level      `json:",omitempty"` // of the peer that created it; see CheckHelpers
}

type startRecord struct {
	StartedAt time.Time
	PID       int
}

// container is one container in memory.
type container struct {
	record
	dir string

	opMu sync.Mutex // serializes operations on the container, such as Start and Remove

	mu       sync.Mutex // guards what follows
	status   engine.Status
	pid      int
	started  time.Time
	exit     exitrecord.Record
	exited   chan struct{} // closed when status becomes exited
	mounts   []mount.Mount // of the root file system, between Create and Start
	taskGone bool          // containerd's task is deleted, or there never was one
	rootFS   engine.FSUsage
	rootFSAt time.Time
}

// containerID is derived from the container's identity, so that Create is idempotent even if its response was lost.
func containerID(podUID, name string, attempt int) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s/%s/%d", podUID, name, attempt))
	return hex.EncodeToString(sum[:])
}

func newContainer(r record, dir string) *container {
	return &container{record: r, dir: dir, status: engine.StatusCreated, exited: make(chan struct{})}
}

// loadContainer reads a container's directory. It returns fs.ErrNotExist if Create did not finish.
func loadContainer(dir string) (*container, error) {
	var r record
	if err := readJSON(filepath.Join(dir, recordFile), &r); err != nil {
		return nil, err
	}
	c := newContainer(r, dir)
	var start startRecord
	if err := readJSON(filepath.Join(dir, startFile), &start); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	c.started, c.pid = start.StartedAt, start.PID
	return c, nil
}

func (c *container) file(name string) string { return filepath.Join(c.dir, name) }

// state is the container as callers see it.
func (c *container) state() engine.ContainerState {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := engine.ContainerState{
		ID:        c.ID,
		PodUID:    c.PodUID,
		Name:      c.Name,
		Attempt:   c.Attempt,
		Labels:    c.Labels,
		Image:     c.Image,
		ImageID:   c.ImageID,
		Status:    c.status,
		CreatedAt: c.CreatedAt,
		StartedAt: c.started,
		LogPath:   c.LogPath,
		User:      c.User,
	}
	switch c.status {
	case engine.StatusRunning:
		s.PID = c.pid
	case engine.StatusExited:
		s.FinishedAt = c.exit.ExitedAt
		s.ExitCode = int(c.exit.Status)
		s.OOMKilled = c.exit.OOMKilled
		s.Message = c.exit.Message
	}
	return s
}

func (c *container) is(status engine.Status) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.status == status
}

// setStarted records the start of the main process. Its exit may have been recorded first.
func (c *container) setStarted(at time.Time, pid int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pid = pid
	if c.status == engine.StatusExited {
		if c.started.IsZero() {
			c.started = c.exit.ExitedAt
		}
		return
	}
	c.started, c.status = at, engine.StatusRunning
}

// setAdopted notes that an earlier peer has started the container. pid may be 0 if that peer has recorded it.
func (c *container) setAdopted(pid int) {
	c.mu.Lock()
	started, pid := c.started, cmp.Or(pid, c.pid)
	c.mu.Unlock()
	if started.IsZero() {
		started = c.CreatedAt // the peer died between the start and its record
	}
	c.setStarted(started, pid)
}

// setExited records the exit, and reports false if one was recorded already.
func (c *container) setExited(end exitrecord.Record) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.status == engine.StatusExited {
		return false
	}
	c.status, c.exit = engine.StatusExited, end
	close(c.exited)
	return true
}

// setFailed records a failed start.
func (c *container) setFailed(end exitrecord.Record) {
	c.mu.Lock()
	c.started = end.ExitedAt
	c.taskGone = true
	c.mu.Unlock()
	c.setExited(end)
}
