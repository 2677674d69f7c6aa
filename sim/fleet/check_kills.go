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
	// killsEvery is how often containers are looked at. A restart in between is still seen.
	killsEvery = 100 * time.Millisecond
	// successorWithin is how long after a container's end its successor may take to start.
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
	// workload is what a successor has in common with it: a singleton's name, or the others' without the random suffix.
	workload string
}

// ending is a container that has ended, and that no successor accounts for yet.
type ending struct {
	instance
	at time.Time
	// excused says that its machine lost power, or its toleration ran out.
	excused bool
}

// killsCheck holds that a container ends only on a machine that is exposed to a fault, and only if a successor starts on another machine. It
// does not ask the store.
type killsCheck struct {
	alive    map[instance]bool
	seen     map[string]bool // pods, by UID
	newcomer []instance      // first runs of pods that have replaced none so far
	endings  []ending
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
		check.look(r, alive, time.Now())
	}
}

func (c *killsCheck) look(r *run, alive map[instance]bool, now time.Time) {
	for i := range c.alive {
		if alive[i] {
			continue
		}
		since := r.exposedSince(i.machine)
		if since.IsZero() {
			r.blame("kills", "%s was killed on %s, where no container may end", i.pod, i.machine.Name)
		}
		c.endings = append(c.endings, ending{i, now, since.IsZero() || r.excused(i.machine) || now.Sub(since) >= longToleration})
	}
	c.noteNewcomers(alive)
	c.endings = slices.DeleteFunc(c.endings, func(e ending) bool {
		at := slices.IndexFunc(c.newcomer, func(i instance) bool { return i.workload == e.workload && i.machine != e.machine })
		switch {
		case at >= 0:
			c.newcomer = slices.Delete(c.newcomer, at, at+1)
		case e.excused || now.Sub(e.at) < successorWithin:
			return false
		default:
			r.blame("kills", "%s was killed on %s at %.1f s, and no successor runs elsewhere", e.pod, e.machine.Name, e.at.Sub(r.begun).Seconds())
		}
		return true
	})
}

// noteNewcomers takes in what runs now. What runs at the first look has replaced nothing.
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

// started notes a container's attempt.
func (m *Machine) started(container engine.ContainerState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.attempt[container.PodUID] = container.Attempt
}

// instances are the containers that are alive here.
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

// alivePods are the UIDs of running and frozen pods. Those that run are listed twice, in case one is thawed between two calls.
func (m *Machine) alivePods() []string {
	return slices.Compact(sorted(slices.Concat(m.engine.RunningPods(), m.engine.FrozenPods(), m.engine.RunningPods())))
}
