package fleet

import (
	"context"
	"slices"
)

// starvedCPU is how many messages a second a starved machine handles: less than an idle peer of three receives.
const starvedCPU = 40

// Faults after which a machine continues with all of its state.
var (
	Pause     = Fault{Name: "pause", machines: one, begin: each((*Fleet).Pause), end: each((*Fleet).Resume)}
	DiskStall = Fault{
		Name: "disk stall", machines: one,
		begin: each(func(_ *Fleet, m *Machine) { m.disk.Stall() }), end: each(func(_ *Fleet, m *Machine) { m.disk.Resume() }),
	}
	Outage     = Fault{Name: "outage", machines: one, begin: outage(true), end: outage(false)}
	Starvation = Fault{Name: "starvation", machines: one, begin: limitCPU(starvedCPU), end: limitCPU(0)}

	// Stalls lists them. They are not in Faults, whose seeds would then draw other plans.
	Stalls = []Fault{Pause, DiskStall, Outage, Starvation}
)

// Pause stops a machine, as for a snapshot of a VM: its network, its log, its container runtime, its watchdog and its containers. The timers of
// its peer still fire, because a bubble has one clock, but what the peer then does has no effect before Resume.
func (f *Fleet) Pause(m *Machine) {
	f.Network.pause(m.Address)
	m.unwatched.Store(true)
	m.disk.Stall()
}

// Resume ends a Pause.
func (f *Fleet) Resume(m *Machine) {
	m.disk.Resume()
	f.Network.resume(m.Address)
}

// waitOutPause waits while the machine is paused, and reports whether it was.
func (m *Machine) waitOutPause() bool {
	resumed := m.network.pauseOf(m.Address)
	if resumed != nil {
		<-resumed
	}
	return resumed != nil
}

// afterPause is waitOutPause for a call with a context. A real peer would start the call only after the pause, so the returned context is not
// expired.
func (m *Machine) afterPause(ctx context.Context) context.Context {
	if m.waitOutPause() {
		return context.WithoutCancel(ctx)
	}
	return ctx
}

// outage drops all packets between the victims and any other machine. Clients still reach every machine.
func outage(drop bool) func(*Fleet, []*Machine) {
	return each(func(f *Fleet, m *Machine) {
		for _, other := range slices.DeleteFunc(f.Machines(), func(other *Machine) bool { return other == m }) {
			f.dropBetween(m, other, drop)
		}
	})
}

func (f *Fleet) dropBetween(a, b *Machine, drop bool) {
	f.Network.Drop(a.Address, b.Address, drop)
	f.Network.Drop(b.Address, a.Address, drop)
}

func limitCPU(messages float64) func(*Fleet, []*Machine) {
	return each(func(f *Fleet, m *Machine) { f.LimitCPU(m, messages) })
}
