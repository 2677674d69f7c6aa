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
	askedAtOnce    = 32
)

// own are the conditions that this peer knows of without asking.
func (s State) own(ctx context.Context) []alerts.Condition {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout/2)
	defer cancel()
	conditions := alerts.Judge(s.Metrics(ctx), s.Clock.Now())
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

// Handle serves them to other peers.
func (s State) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+conditionsPath, noderpc.Handler(func(r *http.Request, _ struct{}) ([]alerts.Condition, error) {
		return s.own(r.Context()), nil
	}))
}

// conditions are those of the whole cluster; silent are the peers that did not report theirs, by name.
func (s State) conditions(ctx context.Context) (all []alerts.Condition, silent map[string]bool) {
	silent = map[string]bool{}
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(askedAtOnce)
	for _, member := range s.Members.Members() {
		if !member.Belongs() {
			continue // its alerts are over, and its name may be another's
		}
		group.Go(func() error {
			ctx, cancel := context.WithTimeout(ctx, statusTimeout)
			defer cancel()
			var theirs []alerts.Condition
			heard := member.Status != membership.Failed
			if member.PeerID == s.Self.ID {
				theirs = s.own(ctx)
			} else if member.Status == membership.Alive && !member.Tags.Witness {
				heard = s.Calls.Post(ctx, member.PeerID, conditionsPath, struct{}{}, &theirs) == nil
			}
			mu.Lock()
			defer mu.Unlock()
			all, silent[member.Name] = append(all, theirs...), !heard
			return nil
		})
	}
	_ = group.Wait() // nobody fails
	return alerts.Merge(all), silent
}
