//go:build linux

package containerd

import (
	"errors"
	"fmt"
	"io/fs"
	"time"

	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/engine"
)

var _ engine.Freezer = (*Engine)(nil)

// SetFreezable implements engine.Freezer.
func (l *lease) SetFreezable(podUID string, freezable bool) error {
	if err := l.fence.SetFreezable(podUID, freezable); err != nil {
		return fmt.Errorf("mark pod as freezable: %w", failure.Disk(err))
	}
	return nil
}

// Freeze implements engine.Freezer.
func (l *lease) Freeze(podUID string) (time.Time, error) {
	err := l.withListed(podUID, func(pod fence.Pod) error { return l.fence.Freeze(pod, fence.NodeLease) })
	age, _ := l.fence.HeldFor(podUID, fence.NodeLease)
	return time.Now().Add(-age), err
}

// Thaw implements engine.Freezer. It checks the lease because the peer may have stalled between its verification and this call.
func (l *lease) Thaw(podUID string) error {
	if err := l.checkLease(podUID); err != nil {
		return err
	}
	return l.withListed(podUID, func(pod fence.Pod) error { return l.fence.Thaw(pod, fence.NodeLease) })
}

// KillPod implements engine.Freezer.
func (l *lease) KillPod(podUID string) error {
	return l.withListed(podUID, func(pod fence.Pod) error { return l.fence.KillFrozen(pod, fence.NodeLease) })
}

// Frozen implements engine.Freezer.
func (l *lease) Frozen() []engine.Frozen {
	var all []engine.Frozen
	for _, frozen := range l.fence.Frozen() {
		all = append(all, engine.Frozen{PodUID: frozen.UID, Reason: string(frozen.Hold), Since: time.Now().Add(-frozen.For)})
	}
	return all
}

// withListed calls do with the cgroups of a pod that has an identity and a sandbox.
func (l *lease) withListed(podUID string, do func(fence.Pod) error) error {
	pod, err := l.fence.Pod(podUID)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return do(pod)
}
