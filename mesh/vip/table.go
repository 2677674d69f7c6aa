package vip

import (
	"cmp"
	"slices"
)

// Table holds the fronts of all owners, which are Services and pods with host ports, and computes the changes to the ruleset. The cost depends on
// the size of a change, not of the table. A Table does no I/O, and is not safe for concurrent use.
//
// Two owners may claim the same front, for example by using one external IP. The stronger Claim wins, and then the name that sorts first. The other
// owner gets the front when the winner releases it.
type Table struct {
	claims map[FrontKey][]claim // sorted; the first one wins
	owned  map[string][]FrontKey
	chains map[Chain]int // the number of verdicts that jump to each chain

	before       map[FrontKey]*Front // the fronts that changed since the last Flush, as they were then; nil if absent
	chainsBefore map[Chain]int       // likewise for the counts in chains
}

type claim struct {
	owner string
	front *Front
}

func (c claim) compare(o claim) int {
	return cmp.Or(c.front.Claim.compare(o.front.Claim), cmp.Compare(c.owner, o.owner))
}

// NewTable returns an empty table.
func NewTable() *Table {
	return &Table{
		claims: map[FrontKey][]claim{}, owned: map[string][]FrontKey{}, chains: map[Chain]int{},
		before: map[FrontKey]*Front{}, chainsBefore: map[Chain]int{},
	}
}

// Set replaces the fronts of owner. Of two fronts with the same key, the first is used.
func (t *Table) Set(owner string, fronts []Front) {
	next := make(map[FrontKey]*Front, len(fronts))
	var keys []FrontKey
	for i := range fronts {
		if _, twice := next[fronts[i].Key]; !twice {
			next[fronts[i].Key] = &fronts[i]
			keys = append(keys, fronts[i].Key)
		}
	}
	for _, key := range t.owned[owner] {
		if next[key] == nil {
			t.put(key, owner, nil)
		}
	}
	for _, key := range keys {
		t.put(key, owner, next[key])
	}
	if len(keys) == 0 {
		delete(t.owned, owner)
	} else {
		t.owned[owner] = keys
	}
}

// put replaces owner's claim on key; nil withdraws it.
func (t *Table) put(key FrontKey, owner string, front *Front) {
	was := t.front(key)
	claims := slices.DeleteFunc(t.claims[key], func(c claim) bool { return c.owner == owner })
	if front != nil {
		mine := claim{owner, front}
		at, _ := slices.BinarySearchFunc(claims, mine, claim.compare)
		claims = slices.Insert(claims, at, mine)
	}
	if len(claims) == 0 {
		delete(t.claims, key)
	} else {
		t.claims[key] = claims
	}
	now := t.front(key)
	if now.equal(was) {
		return
	}
	if _, touched := t.before[key]; !touched {
		t.before[key] = was
	}
	t.count(was, -1)
	t.count(now, +1)
}

func (t *Table) front(key FrontKey) *Front {
	if claims := t.claims[key]; len(claims) > 0 {
		return claims[0].front
	}
	return nil
}

// claimedByOthers reports whether any other owner claims a front.
func (t *Table) claimedByOthers(key FrontKey, owner string) bool {
	return slices.ContainsFunc(t.claims[key], func(c claim) bool { return c.owner != owner })
}

func (t *Table) count(f *Front, by int) {
	if f == nil {
		return
	}
	for _, verdict := range []func() (Verdict, bool){f.internalVerdict, f.externalVerdict, f.affinityVerdict} {
		v, ok := verdict()
		if !ok || v.Drop {
			continue
		}
		if _, touched := t.chainsBefore[v.Chain]; !touched {
			t.chainsBefore[v.Chain] = t.chains[v.Chain]
		}
		t.chains[v.Chain] += by
		if t.chains[v.Chain] == 0 {
			delete(t.chains, v.Chain)
		}
	}
}

// Flush returns what has changed since the last Flush.
func (t *Table) Flush() Changes {
	old, next := NewState(), NewState()
	for key, was := range t.before {
		if was != nil {
			old.add(was)
		}
		if now := t.front(key); now != nil {
			next.add(now)
		}
	}
	clear(old.Chains) // unchanged fronts may use the same chains, so only the reference counts can tell
	clear(next.Chains)
	for chain, count := range t.chainsBefore {
		if count > 0 {
			old.Chains[chain] = struct{}{}
		}
		if t.chains[chain] > 0 {
			next.Chains[chain] = struct{}{}
		}
	}
	t.before, t.chainsBefore = map[FrontKey]*Front{}, map[Chain]int{} // not cleared: a map that was once large stays slow to iterate
	return Diff(old, next)
}

// State returns the state of all fronts.
func (t *Table) State() State {
	s := NewState()
	for key := range t.claims {
		s.add(t.front(key))
	}
	return s
}
