package model

import (
	"slices"

	"shoal/sim/history"
)

// CheckerConvergence names the convergence checker, which applies only if Config.ReadyWithin is set.
const CheckerConvergence = checkerConvergence

// Checkers lists all checkers with their invariants.
var Checkers = []struct{ Name, Holds string }{
	{checkerCapacity, "no node is overcommitted in the store"},
	{checkerIdentity, "no two containers of one StatefulSet pod run at once, on any machines"},
	{checkerVIP, "no virtual IP routes to an unreachable pod for longer than the bound"},
	{checkerReservations, "no node keeps a reservation for an unbound pod for longer than the bound"},
	{checkerBrake, "no pod is evicted from a zone in which most nodes are unreachable"},
	{checkerReplicas, "replicas of a shard are byte-identical at the same entry, and a membership change never leaves too few voters"},
	{checkerFencing, "a machine that is cut off has stopped in time what must not run twice"},
	{checkerRestarts, "no container is stopped because a peer or a shard replica failed"},
	{checkerState, "at the end no object is duplicated or orphaned"},
	{checkerOperators, "operators that crash between two writes, miss events or read stale objects reach the same state as undisturbed ones"},
	{checkerClock, "no revision is far ahead of time"},
	{checkerCalm, "node readiness does not flap"},
	{checkerRevisions, "no client sees a revision go back"},
	{history.CheckLinearizable, "the operations on each object have one order that agrees with real time"},
	{history.CheckDurable, "what was acknowledged is there at the end"},
	{history.CheckReads, "lists show one point in time, and are not stale when a fresh list was requested"},
	{history.CheckAtomic, "a transaction is seen whole or not at all"},
	{history.CheckMonotonic, "no reader is shown an older state after a newer one"},
	{history.CheckOrdered, "a watch delivers events in revision order"},
	{history.CheckUnique, "a watch delivers no event twice"},
	{history.CheckReliable, "a watch leaves out no event"},
	{history.CheckResumable, "a watch that resumes goes on where it ended"},
	{history.CheckBookmarkable, "a bookmark names a revision up to which all events were delivered"},
	{history.CheckUndecided, "every history can be checked"},
	{checkerAcknowledged, "a replicated volume's acknowledged writes are durable on every in-sync replica"},
	{checkerOneDisk, "a replicated volume behaves like one disk, wherever it moves"},
	{checkerEqual, "the in-sync replicas of a volume are equal wherever no write is in flight"},
	{checkerConvergence, "after the last fault, within the stated time, everything is as desired"},
}

// Looks reports whether a checker applies to this configuration. A run that need not converge has no expected final state.
func (c Config) Looks(checker string) bool {
	switch checker {
	case checkerConvergence, checkerState:
		return c.ReadyWithin > 0
	case checkerAcknowledged, checkerOneDisk, checkerEqual:
		return slices.ContainsFunc(c.Workloads, func(w Workload) bool { return w.Copies > 0 })
	case checkerOperators:
		return c.ReadyWithin > 0 && c.Operators
	}
	return true
}
