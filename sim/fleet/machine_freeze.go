package fleet

import (
	"time"

	"shoal/consensus/bugs"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/engine"
)

// Freeze implements engine.Freezer.
func (r runtime) Freeze(podUID string) (time.Time, error) {
	r.process.machine.waitOutPause()
	if !r.process.alive() {
		return time.Time{}, engine.ErrUnavailable
	}
	return r.Engine.Freeze(podUID)
}

// Thaw implements engine.Freezer. Like the host's runtime, it refuses while the lease is expired.
func (r runtime) Thaw(podUID string) error {
	r.process.machine.waitOutPause()
	m := r.process.machine
	m.mu.Lock()
	leased := m.exempt[podUID] || time.Since(m.renewed) < fence.After
	m.mu.Unlock()
	if !r.process.alive() || !leased && !bugs.On(bugs.ThawUnverified) {
		return engine.ErrUnavailable
	}
	return r.Engine.Thaw(podUID)
}

// KillPod implements engine.Freezer.
func (r runtime) KillPod(podUID string) error {
	r.process.machine.waitOutPause()
	if !r.process.alive() {
		return engine.ErrUnavailable
	}
	return r.Engine.KillPod(podUID)
}
