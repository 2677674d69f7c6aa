package probes

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	health "shoal/internal/rules/nodehealth"
)

// faults are those of a machine.
type faults struct {
	latency            time.Duration
	disk               Disk
	writeErr, openErr  error
	busy               bool
	loss               [2]float64 // by neighbor
	keepalives         bool
	isolated, twoHosts bool
	hung               time.Duration
	failedStarts       int
}

// machine is a Host, Pods and a Helper.
type machine struct {
	mu      sync.Mutex
	faults  faults
	chance  *rand.Rand
	replies map[netip.Addr]int
	echoes  int
}

func (m *machine) get() faults {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.faults
}

func (m *machine) set(f faults) (echoes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.faults = f
	return m.echoes
}

func (m *machine) OpenFile() error                    { return m.get().openErr }
func (m *machine) Unresponsive() time.Duration        { return m.get().hung }
func (m *machine) FailedStarts() int                  { return m.get().failedStarts }
func (m *machine) HasFencedPods(context.Context) bool { return true }

func (m *machine) SyncWrite(disk Disk) error {
	if disk != m.get().disk {
		return nil
	}
	for begun := time.Now(); time.Since(begun) < m.get().latency; {
		time.Sleep(30 * time.Millisecond) // wall time: none, the caller is in a bubble
	}
	return m.get().writeErr
}

func (m *machine) Completed(Disk) (operations, bytes uint64) {
	if m.get().busy {
		return uint64(time.Now().UnixMilli()), 0
	}
	return 0, 0
}

func (m *machine) Echo(to Neighbor) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.echoes++
	if m.chance.Float64() >= m.faults.loss[to.Address.As4()[2]] {
		m.replies[to.Address]++
	}
}

func (m *machine) Replies() map[netip.Addr]int {
	replies := m.replies
	m.replies = map[netip.Addr]int{}
	return replies
}

func (m *machine) Received([]Neighbor) int64 {
	if m.get().keepalives {
		return time.Now().Unix() / 10
	}
	return 0
}

func (m *machine) neighbors() []Neighbor {
	all := []Neighbor{{Address: netip.MustParseAddr("10.42.0.1")}, {Address: netip.MustParseAddr("10.42.1.1")}}
	if m.get().twoHosts {
		return all[:1]
	}
	return all
}

func (m *machine) monitor() *Monitor {
	return New(Config{
		Host: m, Pods: m, Helpers: map[health.Cause]Helper{health.RuntimeUnresponsive: m}, Neighbors: m.neighbors,
		Connected: func() bool { return !m.get().isolated }, EchoEvery: 2 * time.Second, Log: slog.New(slog.DiscardHandler),
	})
}

// TestSymptoms applies each fault for some seconds, and requires the worst symptom of that time, and none afterwards.
func TestSymptoms(t *testing.T) {
	const slow = 300 * time.Millisecond
	blocked := [2]float64{1, 1}
	for name, c := range map[string]struct {
		faults  faults
		seconds int
		cause   health.Cause
		level   health.Level
	}{
		"none":                     {faults{}, 700, "", 0},
		"hard disk":                {faults{latency: 60 * time.Millisecond}, 100, health.DiskSlow, health.Trace},
		"slow disk":                {faults{latency: slow}, 40, health.DiskSlow, health.Serious},
		"very slow disk":           {faults{latency: 5 * slow}, 40, health.DiskSlow, health.Serious},
		"slow disk of volumes":     {faults{latency: slow, disk: VolumeDisk}, 40, health.DiskSlow, health.Serious},
		"busy disk":                {faults{latency: slow, busy: true}, 600, health.DiskSlow, health.Trace},
		"saturated disk":           {faults{latency: time.Hour, busy: true}, 600, health.DiskStalled, health.Trace},
		"short stall":              {faults{latency: time.Hour}, 20, health.DiskStalled, health.Warning},
		"hung disk":                {faults{latency: time.Hour}, 31, health.DiskStalled, health.Critical},
		"hung disk of volumes":     {faults{latency: time.Hour, disk: VolumeDisk}, 60, health.DiskStalled, health.Serious},
		"read-only disk":           {faults{writeErr: syscall.EROFS}, 13, health.DiskFailed, health.Critical},
		"full disk":                {faults{writeErr: syscall.ENOSPC}, 60, "", 0},
		"no file descriptors":      {faults{openErr: syscall.EMFILE}, 16, health.NoFileDescriptors, health.Critical},
		"failing starts":           {faults{failedStarts: 4}, 2, health.PodStartsFail, health.Serious},
		"blocked tunnel":           {faults{loss: blocked}, 22, health.TunnelDown, health.Critical},
		"short outage":             {faults{loss: blocked}, 10, health.TunnelDown, health.Trace},
		"isolation":                {faults{loss: blocked, isolated: true}, 100, health.TunnelDown, health.Trace}, // in its last round
		"a neighbor's tunnel":      {faults{loss: [2]float64{1, 0}}, 100, "", 0},
		"tunnel between two hosts": {faults{loss: blocked, twoHosts: true}, 100, health.TunnelDown, health.Warning},
		"filtered echoes":          {faults{loss: blocked, keepalives: true}, 700, health.TunnelDown, health.Trace},
		"packet loss":              {faults{loss: [2]float64{0.36, 0.36}}, 50, health.PacketLoss, health.Serious},
		"a neighbor's loss":        {faults{loss: [2]float64{0.36, 0}}, 100, "", 0},
		"runtime is restarted":     {faults{hung: time.Second, loss: blocked}, 25, health.RuntimeUnresponsive, health.Warning},
		"runtime stays hung":       {faults{hung: time.Second, loss: blocked}, 50, health.RuntimeUnresponsive, health.Critical},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := &machine{chance: rand.New(rand.NewPCG(1, 2)), replies: map[netip.Addr]int{}}
				monitor := m.monitor()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				go func() { _ = monitor.Run(ctx) }()
				time.Sleep(30*time.Second + round/2)
				m.set(c.faults)
				var worst health.Report
				for second := range c.seconds + 30 {
					if second == c.seconds {
						m.set(faults{})
					}
					time.Sleep(round)
					_, before := worst.Worst()
					if _, level := monitor.Report().Worst(); level > before {
						worst = *monitor.Report()
					}
				}
				if cause, level := worst.Worst(); cause != c.cause || level != c.level || worst.Singletons != (level == health.Critical) {
					t.Errorf("the worst record is %+v, want %s at level %d", worst, c.cause, c.level)
				}
				record, echoes := monitor.Report(), m.set(faults{})
				time.Sleep(time.Minute)
				if echoes = m.set(faults{}) - echoes; len(record.Symptoms) > 0 || monitor.Report() != record || echoes > 31 {
					t.Errorf("afterwards the record is %+v, and a minute takes %d echoes", record, echoes)
				}
			})
		})
	}
}

// TestTunnelThatNeverWorkedIsReportedLater: the other nodes may still be learning the key of a new node.
func TestTunnelThatNeverWorkedIsReportedLater(t *testing.T) {
	untilCritical := func(worksFor time.Duration) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			m := &machine{chance: rand.New(rand.NewPCG(1, 2)), replies: map[netip.Addr]int{}}
			monitor := m.monitor()
			go func() { _ = monitor.Run(t.Context()) }()
			time.Sleep(worksFor)
			unanswered := m.set(faults{loss: [2]float64{1, 1}})
			for since := time.Now(); m.set(faults{loss: [2]float64{1, 1}}) == unanswered; {
				if time.Since(since) > time.Minute {
					t.Fatal("the probe sent no echo request within a minute")
				}
				time.Sleep(round / 10)
			}
			for monitor.Report().Symptoms[health.TunnelDown] != health.Critical && took < 2*time.Minute {
				time.Sleep(round)
				took += round
			}
		})
		return took
	}
	settled := untilCritical(time.Minute)
	young := untilCritical(time.Second)
	if settled > 20*time.Second || (young-settled-30*time.Second).Abs() > round {
		t.Errorf("from the first lost echo, a tunnel fails after %s, and one that never worked after %s; want 30 s more", settled, young)
	}
}

// TestInheritedSymptomLastsAsLongAsItsFault starts a monitor on a host whose fault continues, and on one that was repaired.
func TestInheritedSymptomLastsAsLongAsItsFault(t *testing.T) {
	for cause, c := range map[health.Cause]struct {
		faults faults
		level  health.Level
	}{
		health.TunnelDown:  {faults{loss: [2]float64{1, 1}}, health.Critical},
		health.PacketLoss:  {faults{loss: [2]float64{0.36, 0.36}}, health.Serious},
		health.DiskFailed:  {faults{writeErr: syscall.EIO}, health.Critical},
		health.DiskStalled: {faults{latency: time.Hour, disk: VolumeDisk}, health.Serious},
		health.DiskSlow:    {faults{latency: 300 * time.Millisecond}, health.Serious},
	} {
		for _, seconds := range []int{0, 2 * inheritedRounds} {
			synctest.Test(t, func(t *testing.T) {
				m := &machine{faults: c.faults, chance: rand.New(rand.NewPCG(1, 2)), replies: map[netip.Addr]int{}}
				monitor := m.monitor()
				monitor.Inherit(cause, c.level)
				go func() { _ = monitor.Run(t.Context()) }()
				for second := range seconds {
					if record := monitor.Report(); record.Symptoms[cause] != c.level {
						t.Errorf("%s: after %d s the record is %+v", cause, second, record)
						break
					}
					time.Sleep(round)
				}
				m.set(faults{})
				time.Sleep(30 * time.Second)
				if record := monitor.Report(); !record.Equal(health.Report{}) {
					t.Errorf("%s was repaired after %d s, and the record is %+v", cause, seconds, record)
				}
			})
		}
	}
}
