// Package ephemeral frees a full data disk of pods' ephemeral storage: emptyDir volumes, writable layers and logs. It never deletes a claim's data.
//
// Package space acts in rounds, through containerd and the API. A pod can allocate the rest of a disk between two rounds, and then neither works.
// So this package needs only files and cgroups, and also runs before the peer has started.
package ephemeral

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/diskspace"
	"shoal/internal/sleep"
	"shoal/peer/host/datadir"
	"shoal/runtime/containerd"
	"shoal/runtime/plan"
	"shoal/runtime/pods"
	"shoal/runtime/volumes"
)

const (
	// freedTimeout is how long a file system may take to show freed space, and freedPoll how often that is checked.
	freedTimeout = 10 * time.Second
	freedPoll    = 20 * time.Millisecond
	// killAttempts bounds the wait for a process that is in a long system call. An attempt takes a tenth of a second.
	killAttempts = 30
)

// Evictor evicts the pods that keep the peer from writing to its data directory. It is safe for concurrent use.
type Evictor struct {
	DataDir datadir.Dir
	// LogDir is pods.Config.LogDir, and CgroupRoot is containerd.Config.CgroupRoot.
	LogDir, CgroupRoot string
	// Fail is the method of the running agent; nil before the peer has started.
	Fail func(types.UID, plan.End) bool
	// PauseFiller pauses the pods whose claim or host path has filled the disk with more than so much, and reports whether any pod is paused.
	PauseFiller func(ctx context.Context, bytes, inodes int64) bool
	Log         *slog.Logger

	mu sync.Mutex
}

// Relieve evicts pods until the disk has the space and the inodes that the peer needs. If a claim or host path is the cause, or if all ephemeral
// storage together would not be enough, it releases the peer's headroom instead.
func (e *Evictor) Relieve(ctx context.Context) {
	e.mu.Lock()
	defer e.mu.Unlock()
	evicted := map[types.UID]bool{}
	for ctx.Err() == nil {
		disk, err := diskspace.Measure(string(e.DataDir))
		missing := e.missing()
		if err != nil || missing == (amount{}) {
			return
		}
		tree, err := newTree(disk.Device)
		if err != nil {
			e.Log.Error("the disk is full, and the pods' files cannot be measured", "error", err)
			return
		}
		all := e.measure(tree, evicted)
		victims, most := choose(all, missing, amount{disk.Size, disk.Inodes}), largest(all)
		blamed := slices.ContainsFunc(victims, func(v victim) bool { return v.blamed })
		paused := !blamed && e.PauseFiller(ctx, most.bytes, most.inodes)
		if (paused || len(victims) == 0) && missing.bytes > 0 && e.DataDir.ReleaseHeadroom() {
			e.Log.Warn("the disk is full, and the peer now uses the space that it has kept aside")
			victims = nil
		} else if len(victims) == 0 {
			return
		}
		for _, v := range victims {
			evicted[v.pod.UID] = true
			if err := e.evict(tree, v, missing); err != nil {
				e.Log.Error("cannot free all ephemeral storage of an evicted pod", "pod", plan.PodText(v.pod), "error", err)
			}
		}
		for deadline := time.Now().Add(freedTimeout); e.missing() != (amount{}) && time.Now().Before(deadline); {
			if sleep.For(ctx, freedPoll) != nil {
				return
			}
		}
		if err := e.DataDir.Reserve(); err != nil {
			e.Log.Warn("the disk is still full after an eviction", "error", err)
		}
	}
}

func (e *Evictor) missing() amount {
	bytes, inodes := e.DataDir.Missing()
	return amount{bytes, inodes}
}

func (e *Evictor) files() pods.Files { return pods.FilesAt(e.DataDir.Node(), e.LogDir) }

// measure returns the usage of all pods but those to skip.
func (e *Evictor) measure(t tree, skip map[types.UID]bool) (all []usage) {
	stored, err := e.files().Pods()
	if err != nil {
		e.Log.Warn("the disk is full, and some pods cannot be measured", "error", err)
	}
	layers := containerd.WritableLayers(e.DataDir.Containerd())
	for _, pod := range stored {
		if skip[pod.UID] {
			continue
		}
		u := usage{pod: pod}
		u.dirs = append(volumes.EmptyDirs(filepath.Join(e.DataDir.Node(), "volumes"), pod), layers[string(pod.UID)]...)
		u.dirs = append(u.dirs, e.files().WritableDirs(pod)...)
		u.logs = t.measure(e.files().LogDir(pod))
		u.total = t.measure(u.dirs...).plus(u.logs).plus(e.deletedFiles(pod))
		all = append(all, u)
	}
	return all
}

func (e *Evictor) deletedFiles(pod *corev1.Pod) amount {
	cgroups, err := containerd.PodCgroups(e.CgroupRoot, plan.CgroupParent(pod))
	if err != nil {
		return amount{} // evict reports the error
	}
	pids, _ := cgroups.Processes() // a pod without cgroups has no processes
	sum, _ := measureDeleted(pids, string(e.DataDir))
	return sum
}

// evict kills a pod and deletes its ephemeral storage. The pod keeps its logs unless they are what must be freed.
func (e *Evictor) evict(t tree, v victim, missing amount) error {
	end := v.end(string(e.DataDir))
	e.Log.Warn("evicting a pod, because the disk is full", "pod", plan.PodText(v.pod), "message", end.Message)
	finished := plan.Terminal(v.pod.Status.Phase)
	fail := func() {
		if e.Fail != nil && !finished {
			e.Fail(v.pod.UID, end)
		}
	}
	record := func() error {
		if finished {
			return nil
		}
		return e.files().Evict(v.pod, end)
	}
	fail() // first, or the agent would restart the killed containers
	killErr := e.kill(v.pod)
	// The reserve is for the store, and for the record. While the pod ran, the pod would have taken the space.
	releaseErr := e.DataDir.ReleaseReserve()
	recordErr := record()
	dirs := v.dirs
	if !v.total.minus(v.logs).covers(missing) {
		dirs = append(dirs, e.files().LogDir(v.pod))
	}
	clearErr := t.clear(dirs...)
	if recordErr != nil {
		recordErr = record()
	}
	fail() // an agent that was starting may have missed both the first call and the record
	return errors.Join(killErr, releaseErr, recordErr, clearErr)
}

func (e *Evictor) kill(pod *corev1.Pod) error {
	cgroups, err := containerd.PodCgroups(e.CgroupRoot, plan.CgroupParent(pod))
	if err != nil {
		return err
	}
	for range killAttempts {
		if _, err = cgroups.Kill(); err == nil {
			return nil
		}
	}
	return fmt.Errorf("kill the pod: %w", err)
}
