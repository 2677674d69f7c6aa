package plan

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/filleddisk"
)

// ReasonFrozen is the reason of a frozen pod's conditions Ready and ContainersReady, and of the event that reports the freeze.
const ReasonFrozen = "Frozen"

// planFreeze freezes, thaws or kills a pod for the node lease. It returns true if no other action is possible now: a frozen process responds to no
// probe, hook or stop signal.
func (p *planner) planFreeze() bool {
	s := p.state
	if s.InFlight[Key{Verb: FreezePod}] || s.InFlight[Key{Verb: ThawPod}] || s.InFlight[Key{Verb: KillPod}] {
		return true
	}
	if s.FrozenSince.IsZero() {
		freeze := s.Fenced && s.Freezable && s.Active()
		// While a failed freeze backs off, the containers are stopped instead.
		return freeze && p.try(Action{Key: Key{Verb: FreezePod}})
	}
	kill := func(reason string) { p.try(Action{Key: Key{Verb: KillPod}, Reason: reason}) }
	switch limit := s.FrozenSince.Add(deadlines.FreezeLimit); {
	case p.shouldTerminate():
		kill("Killing the frozen pod, which was deleted or has ended")
	case s.Fenced && !s.Freezable:
		kill("Killing the frozen pod, which must not stay on this node")
	case !s.Fenced && !s.Held:
		p.try(Action{Key: Key{Verb: ThawPod}})
	case !p.now.Before(limit):
		kill(fmt.Sprintf("Killing the pod, which has been frozen for %s, to release its connections and locks", deadlines.FreezeLimit))
	default:
		p.wake(limit)
	}
	return true
}

// frozenBy returns why the pod is frozen, or "".
func (s *PodState) frozenBy() string {
	switch {
	case !s.FrozenSince.IsZero():
		return "The pod is frozen until its node has a lease and has verified that the pod was not replaced."
	case s.FrozenByOther != "":
		return "The pod is frozen: " + s.FrozenByOther + "."
	}
	return ""
}

// explainFrozen sets the reason and message of a frozen or paused pod's readiness condition.
func (p *planner) explainFrozen(c *corev1.PodCondition) {
	if why := p.state.frozenBy(); why != "" && p.anyRunning() {
		c.Reason = ReasonFrozen
		c.Message = why
	} else if p.state.Paused != "" && p.anyRunning() {
		c.Reason = filleddisk.ReasonPaused
		c.Message = p.state.Paused
	}
}
