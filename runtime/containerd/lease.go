//go:build linux

package containerd

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/engine"
)

// lease tracks the node lease. It decides whether pods that must not run twice may start, and writes the watchdog's heartbeat.
type lease struct {
	cgroups *cgroupTree
	fence   fence.Dir

	heartbeatMu sync.Mutex // guards heartbeat
	heartbeat   fence.Heartbeat
}

func openLease(config Config, cgroups *cgroupTree) (*lease, error) {
	dir := fence.Dir(config.StateDir)
	if config.Lease {
		if err := dir.Arm(); err != nil {
			return nil, fmt.Errorf("heartbeat: %w", failure.Disk(err))
		}
	}
	return &lease{cgroups: cgroups, fence: dir, heartbeat: fence.Heartbeat{Dir: dir}}, nil
}

func (l *lease) close() {
	l.heartbeatMu.Lock()
	defer l.heartbeatMu.Unlock()
	l.heartbeat.Close()
}

// Renewed records a renewal of the node lease. at is when the renewal request began, and must have a monotonic reading. Without a
// renewal for fence.After, pods that must not run twice cannot start; after fence.KillAfter the watchdog fences them.
func (l *lease) Renewed(at time.Time) error {
	l.heartbeatMu.Lock()
	defer l.heartbeatMu.Unlock()
	if err := l.heartbeat.Renewed(at); err != nil {
		return fmt.Errorf("heartbeat: %w", failure.Disk(err))
	}
	return nil
}

// Restarting records that the peer is about to restart, and that the cluster waits for it until the given time. Pods that must not
// run twice may run until then, for at most half a minute.
func (l *lease) Restarting(until time.Time) error {
	if err := l.fence.Extend(until); err != nil {
		return fmt.Errorf("heartbeat: %w", failure.Disk(err))
	}
	return nil
}

// Exempt says whether a pod with an identity keeps running, and may restart, without the node's lease.
func (e *Engine) Exempt(podUID string, exempt bool) error {
	err := e.fence.SetExempt(podUID, exempt)
	// For 0.7: its sandbox of a pod with only an NFS share has no identity, so the watchdog does not know it yet.
	if s := e.sandbox(podUID); err == nil && s != nil && !s.Identity && !exempt {
		err = e.fence.Add(e.fenced(s))
	}
	if err != nil {
		return fmt.Errorf("fencing exemption: %w", failure.Disk(err))
	}
	return nil
}

// mayRun refuses to start a container of a pod that must not run twice while the lease is expired, because the pod may have been
// replaced already. A peer that restarted during a partition cannot know that. mayRun also refuses a pod that was barred after
// losing a replicated volume.
func (l *lease) mayRun(s *sandbox) error {
	if s == nil || !s.Identity {
		return nil
	}
	if l.fence.Barred(s.PodUID) {
		return fmt.Errorf("%w: the pod has lost a replicated volume, and may run elsewhere", engine.ErrUnavailable)
	}
	return l.checkLease(s.PodUID)
}

// mayReplace refuses to re-create the dead sandbox of a pod that may not run, because the removal of a sandbox also lifts its pod's fencing.
func (l *lease) mayReplace(s *sandbox) error {
	if slices.ContainsFunc(l.fence.Frozen(), func(frozen fence.Frozen) bool { return frozen.UID == s.PodUID }) {
		return fmt.Errorf("%w: the pod is frozen", engine.ErrUnavailable)
	}
	return l.mayRun(s)
}

// checkLease returns engine.ErrUnavailable while the lease is expired, unless the pod is exempt.
func (l *lease) checkLease(podUID string) error {
	old, err := l.fence.Overdue(fence.After)
	if err != nil {
		return fmt.Errorf("%w: heartbeat: %w", engine.ErrUnavailable, err)
	}
	if old && !l.fence.IsExempt(podUID) {
		return fmt.Errorf("%w: the node's lease is not renewed, the pod may run elsewhere", engine.ErrUnavailable)
	}
	return nil
}

// killIfBarred follows a container's start, and kills the pod if it was barred in the meantime.
func (l *lease) killIfBarred(s *sandbox) {
	if s != nil && s.Identity && l.fence.Barred(s.PodUID) {
		_, _ = l.fenced(s).Kill() // it is about to be deleted
	}
}

// fenced returns the watchdog's record of a sandbox.
func (l *lease) fenced(s *sandbox) fence.Pod {
	pod := fence.Pod{UID: s.PodUID, Cgroups: l.cgroups.dirs(s.Cgroup)}
	if s.SharedPID {
		pod.Spare = containerID(s.PodUID, pauseName, 0)
	}
	return pod
}
