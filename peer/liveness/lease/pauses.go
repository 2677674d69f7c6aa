package lease

import (
	"slices"
	"time"
)

const (
	// lateLook is the gap between two calls of Judge.Look above which the judge assumes that it was paused.
	lateLook = 2 * JudgeInterval
	// pauseMemory is how long a pause is remembered, not counting later pauses. By then, a node that was silent before the pause is overdue.
	pauseMemory = 10 * time.Second
)

// pauses are the periods in which the judge could not receive renewals: its process or host was paused, or no quorum confirmed it as the
// leader. Missing renewals in such a period say nothing about the nodes.
type pauses struct {
	looked   time.Time     // the last look; zero before the first
	listened time.Duration // total time outside pauses
	recent   []pause
}

type pause struct {
	from, to time.Time
	listened time.Duration // pauses.listened when the pause began
}

// look records a look, and a pause if the look is late.
func (p *pauses) look(now time.Time) {
	switch gap := now.Sub(p.looked); {
	case p.looked.IsZero():
	case gap <= lateLook:
		p.listened += gap
	default:
		p.listened += JudgeInterval
		p.recent = append(p.recent, pause{from: p.looked.Add(JudgeInterval), to: now, listened: p.listened})
	}
	p.looked = now
	p.recent = slices.DeleteFunc(p.recent, func(old pause) bool { return p.listened-old.listened > pauseMemory })
}

// discount moves a time forward by the pauses that followed it, so that its age is the time for which the judge has listened since.
func (p *pauses) discount(at time.Time) time.Time {
	var paused time.Duration
	for _, pause := range p.recent {
		paused += max(0, min(pause.to.Sub(pause.from), pause.to.Sub(at)))
	}
	return at.Add(paused)
}
