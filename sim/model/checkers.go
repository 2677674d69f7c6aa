package model

import (
	"slices"

	"shoal/sim/history"
)

// CheckerConvergence is the one checker that demands something only if Config.ReadyWithin says so.
const CheckerConvergence = checkerConvergence

// Checkers are all checkers, always on, and what holds where they find nothing.
var Checkers = []struct{ Name, Holds string }{
	{checkerCapacity, "the store never binds more to a node than it can give"},
	{checkerIdentity, "no two containers of one StatefulSet pod run at once, on any machines"},
	{checkerVIP, "no rule leads to a pod that does not answer for longer than the bound"},
	{checkerReservations, "no node holds room for a pod that is not bound to it for longer than the bound"},
	{checkerBrake, "nobody is evicted from a zone of which most looks lost"},
	{checkerReplicas, "copies of a shard are the same bytes at the same entry, and there are never fewer voters than there may be"},
	{checkerFencing, "a machine that is cut off has stopped in time what must not run twice"},
	{checkerRestarts, "no container is ended because a peer or a copy of a shard failed"},
	{checkerState, "at the end nothing was made twice and nothing is left over"},
	{checkerOperators, "users' operators that crash between two writes, miss events or read what is old end like one that nothing disturbs"},
	{checkerClock, "no revision is far ahead of time"},
	{checkerCalm, "nobody fights over whether a node is ready"},
	{checkerRevisions, "no client sees a revision go back"},
	{history.CheckLinearizable, "the operations on each object have one order that agrees with real time"},
	{history.CheckDurable, "what was acknowledged is there at the end"},
	{history.CheckReads, "lists show one moment, and not an old one where a fresh one was asked for"},
	{history.CheckAtomic, "a transaction is seen whole or not at all"},
	{history.CheckMonotonic, "no reader is shown an older state after a newer one"},
	{history.CheckOrdered, "a watch tells events in the order of their revisions"},
	{history.CheckUnique, "a watch tells no event twice"},
	{history.CheckReliable, "a watch leaves out no event"},
	{history.CheckResumable, "a watch that resumes goes on where it ended"},
	{history.CheckBookmarkable, "a bookmark names a revision up to which everything was told"},
	{history.CheckUndecided, "every history can be judged"},
	{checkerAcknowledged, "what a replicated volume has acknowledged is there: no loss of power could take it from a copy in sync"},
	{checkerOneDisk, "one disk could show what a replicated volume does, wherever it moves"},
	{checkerEqual, "the copies in sync of a replicated volume are equal wherever no write is under way"},
	{checkerConvergence, "after the last fault, within the stated time, everything is as desired"},
}

// Looks reports whether a checker looks at runs of this kind: where nothing has to be ready, nobody can say what the end should be like.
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
