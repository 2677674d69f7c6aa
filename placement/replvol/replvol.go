// Package replvol decides which hosts hold the replicas of a replicated volume. It also defines the volume's [Record] and all its state transitions;
// see docs/design/volumes.md.
//
// A new replica goes to a host with the pod's other volumes, then to another zone, then to a host with its project's other volumes, then to the
// host with the fewest replicas, then to the one with the most free capacity. Replicas move only when necessary: a host that is down briefly keeps
// its replicas, and a replica is dropped only when enough others are in sync.
package replvol

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"shoal/internal/bytesize"
)

// Host is a machine that can hold replicas.
type Host struct {
	ID     string
	Name   string // for messages; defaults to the ID
	Zone   string
	Free   int64     // bytes not reserved by any replica, complete or not
	Down   time.Time // since when it is down; zero if it is up
	Leaves bool      // it wants to give up its replicas
	Unable bool      // it accepts no new replicas
	// Degraded hosts give up their replicas if other hosts can take them, and are the last choice for new ones.
	Degraded bool
	// ReturnsBy is the end of a planned reboot. Until then its replicas are not replaced, however long it has been down.
	ReturnsBy time.Time
}

// Copy is a volume's replica on one host.
type Copy struct {
	Host   string
	InSync bool
	Failed time.Time // since when it is unusable; zero if it is usable
}

// Volume is the planner's view of one volume and its replicas.
type Volume struct {
	Name   string
	Size   int64
	Want   int // replicas; values below 1 mean 1
	Copies []Copy
	UsedOn string // host of the pod that uses or awaits it; gets a replica, and keeps it until the pod moves
	// Pod identifies the pod that uses the volume; "" if there is none. The volumes of one pod are kept on the same hosts.
	Pod string
	// Project identifies the Compose project of the volume; "" if there is none. A new replica prefers the hosts of the project's other volumes.
	Project string
	// Rank says how well a host suits the volume's pods. If it is nil, all hosts are Suitable.
	Rank func(host string) Rank
	// Near says that Rank may return the ranks of [Rank.Far], and that such replicas should move.
	Near bool
}

// Rank is how well a host suits a volume. It takes precedence over zones and free capacity.
type Rank int

// The ranks, the best first.
const (
	Beside            Rank = iota // the pod's other volumes are there
	Suitable                      // the pod could run there
	Distant                       // the pod could run there, but the host is far from the pod, and the volume wants near replicas
	Unsuitable                    // the pod could not run there, so a replica only preserves the data
	DistantUnsuitable             // both
	Forbidden
)

func (v *Volume) rank(host string) Rank {
	if v.Rank == nil {
		return Suitable
	}
	return v.Rank(host)
}

func (v *Volume) isOn(host string) bool {
	return slices.ContainsFunc(v.Copies, func(c Copy) bool { return c.Host == host })
}

// Options are the parameters of Plan.
type Options struct {
	ReplaceAfter time.Duration // how long a host must be down before its replicas are replaced; 0 means 10 minutes
	Filling      int           // maximum number of concurrent rebuilds on a host; 0 means 2
}

// Step is a volume's next change: add a replica on a host, or remove one. If both are empty, the volume lacks a replica, and Reason says
// why it cannot get one now.
type Step struct {
	Volume      string
	Add, Remove string
	Reason      string
}

// Place chooses the hosts of a new volume, starting with its pod's host if there is one. It returns fewer hosts than wanted if no others
// have capacity; Plan adds the rest later. existing are the cluster's other volumes.
func Place(hosts []Host, v Volume, existing ...Volume) (chosen []string, err error) {
	p := newPlanner(hosts, Options{}, time.Time{})
	p.countReplicas(existing)
	if v.Size <= 0 {
		return nil, fmt.Errorf("a volume cannot have %d bytes", v.Size)
	}
	if v.UsedOn != "" {
		if why := p.refuses(v.UsedOn, &v); why != "" {
			return nil, errors.New(why)
		}
		v.Copies, chosen = []Copy{{Host: v.UsedOn}}, []string{v.UsedOn}
	}
	for len(chosen) < max(v.Want, 1) {
		h, _ := p.choose(&v)
		if h == nil {
			break
		}
		v.Copies, chosen = append(v.Copies, Copy{Host: h.ID}), append(chosen, h.ID)
	}
	if len(chosen) == 0 {
		return nil, fmt.Errorf("no host has %s free", bytesize.Format(v.Size))
	}
	return chosen, nil
}

// refuses returns why a host cannot take a replica of a volume, or "".
func (p *planner) refuses(id string, v *Volume) string {
	switch h := p.byID[id]; {
	case h == nil:
		return fmt.Sprintf("host %s accepts no replicas", id)
	case !h.takesCopies() || v.rank(id) == Forbidden:
		return fmt.Sprintf("host %s accepts no replicas", h.name())
	case h.Free < v.Size:
		return fmt.Sprintf("host %s has %s free, and the volume needs %s", h.name(), bytesize.Format(h.Free), bytesize.Format(v.Size))
	default:
		return ""
	}
}

// Plan returns at most one step per volume, starting with the volumes that have the fewest replicas in sync. All steps together fit the
// hosts' free capacity. A host that is not in hosts has left the cluster, and its replicas are replaced without delay.
func Plan(hosts []Host, volumes []Volume, o Options, now time.Time) []Step {
	p := newPlanner(hosts, o, now)
	p.countReplicas(volumes)
	for _, v := range volumes {
		for _, c := range v.Copies {
			// A replica without a source would occupy its rebuild slot forever.
			if h := p.byID[c.Host]; h != nil && !c.InSync && c.Failed.IsZero() && p.sources(&v) > 0 {
				h.filling++
			}
		}
	}
	volumes = slices.Clone(volumes)
	slices.SortFunc(volumes, func(a, b Volume) int {
		return cmp.Or(cmp.Compare(p.sources(&a), p.sources(&b)), cmp.Compare(a.Name, b.Name))
	})
	for i := range volumes {
		if v := &volumes[i]; v.Pod != "" {
			p.byPod[v.Pod] = append(p.byPod[v.Pod], v)
		}
	}
	var steps []Step
	var idle []*Volume
	for i := range volumes {
		if step := p.next(&volumes[i]); step.Reason != "" {
			step.Volume = volumes[i].Name
			steps = append(steps, step)
		} else {
			idle = append(idle, &volumes[i])
		}
	}
	slices.SortStableFunc(idle, func(a, b *Volume) int { return cmp.Compare(a.Size, b.Size) }) // the smaller volume moves
	for _, v := range idle {
		step := p.bringNear(v)
		if step.Reason == "" {
			step = p.colocate(v)
		}
		if step.Reason != "" {
			step.Volume = v.Name
			steps = append(steps, step)
		}
	}
	return steps
}

type host struct {
	Host
	filling int
	tally
}

func (h *host) takesCopies() bool { return h.Down.IsZero() && !h.Leaves && !h.Unable }

func (h *host) name() string { return cmp.Or(h.Name, h.ID) }

type planner struct {
	Options
	now   time.Time
	hosts []host // sorted by ID
	byID  map[string]*host
	byPod map[string][]*Volume
}

func newPlanner(hosts []Host, o Options, now time.Time) *planner {
	o.ReplaceAfter, o.Filling = cmp.Or(o.ReplaceAfter, 10*time.Minute), max(1, cmp.Or(o.Filling, 2))
	p := &planner{Options: o, now: now, byID: make(map[string]*host, len(hosts)), byPod: map[string][]*Volume{}}
	for _, h := range hosts {
		p.hosts = append(p.hosts, host{Host: h})
	}
	slices.SortFunc(p.hosts, func(a, b host) int { return cmp.Compare(a.ID, b.ID) })
	for i := range p.hosts {
		p.byID[p.hosts[i].ID] = &p.hosts[i]
	}
	return p
}

// lost returns why a replica must be replaced, or "".
func (p *planner) lost(c Copy) string {
	switch h := p.byID[c.Host]; {
	case h == nil:
		return "its host was removed"
	case !c.Failed.IsZero():
		return "it has failed"
	case h.Leaves:
		return "its host is leaving the cluster"
	case h.Degraded:
		return "its host is degraded"
	case !h.Down.IsZero() && p.now.Sub(h.Down) >= p.ReplaceAfter && !p.now.Before(h.ReturnsBy):
		return "its host is dead"
	default:
		return ""
	}
}

// isSource reports whether a new replica can be built from c now.
func (p *planner) isSource(c Copy) bool {
	h := p.byID[c.Host]
	return c.InSync && c.Failed.IsZero() && h != nil && h.Down.IsZero()
}

func (p *planner) sources(v *Volume) (n int) {
	for _, c := range v.Copies {
		if p.isSource(c) {
			n++
		}
	}
	return n
}

func (p *planner) next(v *Volume) Step {
	want, kept, good := max(v.Want, 1), 0, 0
	for _, c := range v.Copies {
		if p.lost(c) == "" {
			kept++
			if p.isSource(c) {
				good++
			}
		}
	}
	switch summoned := v.UsedOn != "" && !v.isOn(v.UsedOn); {
	case (kept < want || summoned) && p.sources(v) == 0:
		return Step{Reason: "no replica in sync is reachable"}
	case summoned && p.refuses(v.UsedOn, v) == "":
		return p.add(v, p.byID[v.UsedOn], "a pod needs the volume there")
	case kept < want:
		h, why := p.choose(v)
		if h != nil {
			return p.add(v, h, fmt.Sprintf("%d of %d replicas", kept, want))
		}
		for _, c := range v.Copies {
			if !c.Failed.IsZero() && p.now.Sub(c.Failed) >= p.ReplaceAfter {
				return Step{Remove: c.Host, Reason: "the replica has failed, and can be rebuilt only on the same host"}
			}
		}
		return Step{Reason: why}
	case summoned:
		return Step{Reason: "a pod needs a replica, but " + p.refuses(v.UsedOn, v)}
	case good >= want:
		return p.drop(v, good > want)
	default:
		return Step{}
	}
}

// add plans a replica. The rest of the plan sees it.
func (*planner) add(v *Volume, h *host, reason string) Step {
	h.Free, h.filling = h.Free-v.Size, h.filling+1
	v.Copies = append(slices.Clip(v.Copies), Copy{Host: h.ID})
	h.count(v)
	return Step{Add: h.ID, Reason: reason}
}

// inZone counts a volume's replicas in a zone, except those that must be replaced.
func (p *planner) inZone(v *Volume, zone string) (n int) {
	for _, c := range v.Copies {
		if p.lost(c) == "" && p.byID[c.Host].Zone == zone {
			n++
		}
	}
	return n
}

// reasonQueued must keep its wording: it is stored, and [Record.RebuildQueued] searches for it.
const reasonQueued = " is filling other replicas first"

// choose finds the host for one more replica, or returns why there is none. It waits for the best host rather than settle for a worse zone.
func (p *planner) choose(v *Volume) (best *host, why string) {
	busy := func(h *host) int { return h.filling / p.Filling }
	why = "no other host accepts replicas"
	for i := range p.hosts {
		switch h := &p.hosts[i]; {
		case !h.takesCopies() || v.isOn(h.ID) || v.rank(h.ID) == Forbidden:
		case h.Degraded && p.sources(v) >= max(v.Want, 1):
		case h.Free < v.Size:
			why = "no other host has room"
		case best == nil || cmp.Or(int(p.rank(v, h.ID)-p.rank(v, best.ID)), cmp.Compare(p.siblingBytes(v, best.ID), p.siblingBytes(v, h.ID)),
			p.shortfall(v, h)-p.shortfall(v, best), p.inZone(v, h.Zone)-p.inZone(v, best.Zone), busy(h)-busy(best),
			h.compare(&best.tally, v), cmp.Compare(best.Free, h.Free)) < 0:
			best = h
		}
	}
	if best != nil && busy(best) > 0 {
		return nil, "host " + best.name() + reasonQueued
	}
	return best, why
}

// drop chooses a replica to remove from a volume that has enough good ones. It prefers a lost replica, then one that is out of sync or
// down. If tooMany is set, it otherwise takes the one on the least suitable host, then in the fullest zone, then on the fullest host.
func (p *planner) drop(v *Volume, tooMany bool) Step {
	copies := slices.DeleteFunc(slices.Clone(v.Copies), func(c Copy) bool { return c.Host == v.UsedOn && c.Failed.IsZero() })
	slices.SortFunc(copies, func(a, b Copy) int { return cmp.Compare(a.Host, b.Host) })
	for _, c := range copies {
		if why := p.lost(c); why != "" {
			return Step{Remove: c.Host, Reason: why}
		}
		if joining := p.byID[c.Host].Down.IsZero() && (p.closer(v, c.Host) || p.nearer(v, c.Host)); !p.isSource(c) && !joining {
			return Step{Remove: c.Host, Reason: "enough others are in sync"}
		}
	}
	copies = slices.DeleteFunc(copies, func(c Copy) bool { return !p.isSource(c) })
	if !tooMany || len(copies) == 0 {
		return Step{}
	}
	worst := slices.MinFunc(copies, func(a, b Copy) int {
		x, y := p.byID[a.Host], p.byID[b.Host]
		return cmp.Or(int(p.rank(v, y.ID)-p.rank(v, x.ID)), cmp.Compare(p.siblingBytes(v, x.ID), p.siblingBytes(v, y.ID)),
			p.inZone(v, y.Zone)-p.inZone(v, x.Zone), cmp.Compare(x.Free, y.Free))
	})
	return Step{Remove: worst.Host, Reason: "surplus replica"}
}
