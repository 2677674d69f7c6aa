package lease

import (
	"slices"
	"time"
)

// When many nodes stop renewing together, overload or the network is a more likely cause than the nodes. Marking them lost would cost
// several writes each, when the cluster can least afford it.
const (
	// Verdicts are postponed if at least manyNodes are silent, or at least severalNodes that are also more than a third of the live nodes.
	severalNodes, manyNodes = 3, 10
	// The wait lasts basePatience plus patiencePerNode for each silent node, and restarts whenever one of those nodes renews.
	basePatience, patiencePerNode = 3 * time.Second, 100 * time.Millisecond
	// MaxPatience bounds the whole wait.
	MaxPatience = 30 * time.Second
)

// patience postpones the verdicts on many nodes that stop renewing together, for as long as some of them keep coming back. The remaining
// nodes are then marked together, so that mass-eviction protection sees all of them.
type patience struct {
	began, progressed time.Time       // zero while no verdict is postponed
	waiting           []string        // the nodes whose verdicts were postponed at the last look
	exhausted         map[string]bool // nodes whose wait has expired, until they are marked or renew
}

// spare returns those of the silent nodes that must not be marked yet. live is the number of nodes that are not marked, the silent ones included.
func (p *patience) spare(silent []string, live int, now time.Time) []string {
	if len(silent) == 0 {
		*p = patience{}
		return nil
	}
	isSilent, exhausted := map[string]bool{}, map[string]bool{}
	var waiting []string
	for _, node := range silent {
		isSilent[node] = true
		if p.exhausted[node] {
			exhausted[node] = true
		} else {
			waiting = append(waiting, node)
		}
	}
	many := len(waiting) >= manyNodes || len(waiting) >= severalNodes && 3*len(waiting) > live
	switch {
	case len(waiting) == 0 || p.began.IsZero() && !many:
		*p = patience{exhausted: exhausted}
		return nil
	case p.began.IsZero():
		p.began = now
		p.progressed = now
	case slices.ContainsFunc(p.waiting, func(node string) bool { return !isSilent[node] }):
		p.progressed = now
	}
	if now.Sub(p.began) > MaxPatience || now.Sub(p.progressed) > basePatience+time.Duration(len(waiting))*patiencePerNode {
		*p = patience{exhausted: isSilent}
		return nil
	}
	p.waiting = waiting
	p.exhausted = exhausted
	return waiting
}

// postpone excludes a pause of the judge from the wait.
func (p *patience) postpone(by time.Duration) {
	if !p.began.IsZero() {
		p.began = p.began.Add(by)
		p.progressed = p.progressed.Add(by)
	}
}
