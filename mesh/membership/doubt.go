package membership

import (
	"maps"
	"time"
)

// Among overloaded hosts gossip gives up members that live, one after another. For each verdict every peer ends its connections to that member,
// opens its watches elsewhere and changes its rules, which keeps the hosts overloaded. So after several that were wrong, verdicts have to stand for a
// while before anybody hears of them. Leases do not depend on gossip, and end as ever.
const (
	// A verdict was wrong if its member is back within errsWithin. That is also how long one has to stand while gossip is doubted.
	errsWithin = 10 * time.Second
	// Gossip is doubted for doubtLasts when it was wrong about errsOften members within errsWithin: more than restart in that time in an upgrade.
	errsOften  = 4
	doubtLasts = 30 * time.Second
)

// doubt keeps book of gossip's verdicts. PURE.
type doubt struct {
	givenUp, back map[string]time.Time // by peer ID, of the last errsWithin
	since, until  time.Time            // the period in which gossip is doubted
}

func newDoubt() *doubt {
	return &doubt{givenUp: map[string]time.Time{}, back: map[string]time.Time{}}
}

// gaveUp notes a verdict, and reports whether it is to be believed at once.
func (d *doubt) gaveUp(peerID string, now time.Time) bool {
	d.givenUp[peerID] = now
	return !now.Before(d.until)
}

// returned notes that a member is there, and reports whether doubt begins with that.
func (d *doubt) returned(peerID string, now time.Time) (begins bool) {
	within := errsWithin
	if d.overloaded(now) { // refutations are slow too
		within = doubtLasts
	}
	old := func(_ string, at time.Time) bool { return now.Sub(at) > within }
	maps.DeleteFunc(d.givenUp, old)
	maps.DeleteFunc(d.back, old)
	if _, wrong := d.givenUp[peerID]; !wrong {
		return false
	}
	delete(d.givenUp, peerID)
	if d.back[peerID] = now; len(d.back) < errsOften {
		return false
	}
	if begins = !now.Before(d.until); begins {
		d.since = now
	}
	d.until = now.Add(doubtLasts)
	return begins
}

// overloaded reports whether gossip has kept being wrong. The end of a short partition refutes many verdicts too, but all at once.
func (d *doubt) overloaded(now time.Time) bool {
	return now.Before(d.until) && d.until.Sub(d.since) >= errsWithin+doubtLasts
}
