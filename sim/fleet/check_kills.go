package fleet

import (
	"context"
	"slices"
	"strings"
	"time"

	"shoal/internal/sleep"
	"shoal/runtime/engine"
)

const (
	// killsEvery is the interval between samples of the containers. A restart between two samples is still detected.
	killsEvery = 100 * time.Millisecond
	// successorWithin is how soon after a container's exit its successor must start.
	successorWithin = 5 * time.Second
	// longToleration is Kubernetes' default, after which any pod may be evicted.
	longToleration = 300 * time.Second
)

// instance is one run of a pod's container, frozen or not.
type instance struct {
	machine *Machine
	uid     string
	attempt int
	pod     string // NAMESPACE/NAME
	// workload is what a successor shares with this pod: a singleton's name, or another pod's name without the random suffix.
	workload string
}

// exit is a container that has exited and has no successor yet.
type exit struct {
	instance
	at time.Time
	// excused means that its machine lost power, or its toleration expired.
	excused bool
}

// killsCheck checks that a container exits only on a machine that is exposed to a fault, and only if a successor starts on another machine. It does
// not read the store.
type killsCheck struct {
	alive    map[instance]bool
	seen     map[string]bool // pods, by UID
	newcomer []instance      // first runs of pods that have not yet been matched with an exit
	exits    []exit
}

func (r *run) watchKills(ctx context.Context) {
	check := killsCheck{}
	for sleep.For(ctx, killsEvery) == nil {
		alive := map[instance]bool{}
		for _, m := range r.fleet.Machines() {
			for _, i := range m.instances() {
				alive[i] = true
			}
		}
		check.check(r, alive, time.Now())
	}
}

func (c *killsCheck) check(r *run, alive map[instance]bool, now time.Time) {
	for i := range c.alive {
		if alive[i] {
			continue
		}
		since := r.exposedSince(i.machine)
		if since.IsZero() {
			r.violate("kills", "%s was killed on %s, where no container may end", i.pod, i.machine.Name)
		}
		c.exits = append(c.exits, exit{i, now, since.IsZero() || r.excused(i.machine) || now.Sub(since) >= longToleration})
	}
	c.noteNewcomers(alive)
	c.exits = slices.DeleteFunc(c.exits, func(e exit) bool {
		at := slices.IndexFunc(c.newcomer, func(i instance) bool { return i.workload == e.workload && i.machine != e.machine })
		switch {
		case at >= 0:
			c.newcomer = slices.Delete(c.newcomer, at, at+1)
		case e.excused || now.Sub(e.at) < successorWithin:
			return false
		default:
			r.violate("kills", "%s was killed on %s at %.1f s, and no successor runs elsewhere", e.pod, e.machine.Name, e.at.Sub(r.begun).Seconds())
		}
		return true
	})
}

// noteNewcomers records the containers that run now. Those of the first sample are not successors.
func (c *killsCheck) noteNewcomers(alive map[instance]bool) {
	first := c.seen == nil
	if first {
		c.seen = map[string]bool{}
	}
	for i := range alive {
		if !first && !c.seen[i.uid] {
			c.newcomer = append(c.newcomer, i)
		}
		c.seen[i.uid] = true
	}
	c.alive = alive
}

// started records a container's attempt number.
func (m *Machine) started(container engine.ContainerState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.attempt[container.PodUID] = container.Attempt
}

// instances returns the machine's running and frozen containers.
func (m *Machine) instances() []instance {
	m.mu.Lock()
	defer m.mu.Unlock()
	var all []instance
	for _, uid := range m.alivePods() {
		spec := m.known[uid]
		pod := spec.Namespace + "/" + spec.Name
		workload := pod
		if at := strings.LastIndex(pod, "-"); at >= 0 && !spec.Identity && !strings.HasPrefix(spec.Name, kindBare) {
			workload = pod[:at]
		}
		all = append(all, instance{m, uid, m.attempt[uid], pod, workload})
	}
	return all
}

// alivePods returns the UIDs of running and frozen pods. It lists the running ones twice, in case a pod is thawed between two calls.
func (m *Machine) alivePods() []string {
	return slices.Compact(sorted(slices.Concat(m.engine.RunningPods(), m.engine.FrozenPods(), m.engine.RunningPods())))
}
