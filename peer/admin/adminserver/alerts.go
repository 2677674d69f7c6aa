package adminserver

import (
	"context"
	"net/http"
	"sync"

	"golang.org/x/sync/errgroup"

	"shoal/mesh/membership"
	"shoal/peer/health/alerts"
	"shoal/peer/transport/noderpc"
)

const (
	// conditionsPath is where a peer serves its own conditions.
	conditionsPath = "/conditions"
	parallelCalls  = 32
)

// own returns the conditions that this peer finds without calling other peers.
func (s State) own(ctx context.Context) []alerts.Condition {
	measuring, cancel := context.WithTimeout(ctx, statusTimeout/2)
	defer cancel()
	conditions := alerts.Judge(s.Metrics(measuring), s.Clock.Now())
	ctx, cancel = context.WithTimeout(ctx, statusTimeout/4)
	defer cancel()
	for i := range conditions {
		if conditions[i].Alert == alerts.PeerLost {
			s.explainExit(ctx, &conditions[i])
		}
	}
	conditions = append(conditions, s.pathConditions(ctx, conditions)...)
	return append(conditions, s.healthConditions()...)
}

// explainExit adds the reason that a lost peer's host has reported, if any.
func (s State) explainExit(ctx context.Context, lost *alerts.Condition) {
	reports, _ := s.Records.Crashing(ctx) // without them, only the advice differs
	switch report, known := reports[lost.Subject]; {
	case report.Disk != "":
		lost.Detail = "Its disk has failed: " + report.Disk + "."
		lost.Step = "Read dmesg on that host, repair or replace the disk, and start the peer."
	case known:
		lost.Detail = "Its peer has exited, and said: " + report.Words() + "."
	}
}

// Handle serves this peer's own conditions to other peers.
func (s State) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+conditionsPath, noderpc.Handler(func(r *http.Request, _ struct{}) ([]alerts.Condition, error) {
		return s.own(r.Context()), nil
	}))
}

// conditions collects the conditions of all peers. silent is true, by name, for the peers that did not report theirs.
func (s State) conditions(ctx context.Context) (all []alerts.Condition, silent map[string]bool) {
	silent = map[string]bool{}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(parallelCalls)
	for _, member := range s.Members.Members() {
		if !member.Belongs() {
			continue // its alerts are resolved, and another peer may have its name
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, statusTimeout)
			defer cancel()
			var theirs []alerts.Condition
			heard := member.Status != membership.Failed
			if member.PeerID == s.Self.ID {
				theirs = s.own(ctx)
			} else if member.Status == membership.Alive {
				err := s.Calls.Post(ctx, member.PeerID, conditionsPath, struct{}{}, &theirs)
				heard = err == nil
			}
			mu.Lock()
			defer mu.Unlock()
			all = append(all, theirs...)
			silent[member.Name] = !heard
			return nil
		})
	}
	_ = group.Wait() // no goroutine returns an error
	return alerts.Merge(all), silent
}
