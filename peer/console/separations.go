package console

import (
	"context"
	"sync"
	"time"

	"shoal/peer/diagnose"
)

// roundTripTimeout is short, because a note is complete without its round trip.
const roundTripTimeout = 500 * time.Millisecond

// notesOn describes each separation, with the round trip that the service's nodes measure now.
func (q *question) notesOn(separations []diagnose.Separation, historical bool) (notes []string) {
	type link struct{ from, to string }
	ctx, cancel := context.WithTimeout(q.ctx, roundTripTimeout)
	defer cancel()
	measured := map[link]*time.Duration{}
	var requests sync.WaitGroup
	for _, s := range separations {
		for _, node := range s.Nodes {
			if measured[link{node, s.DatabaseNode}] != nil {
				continue
			}
			roundTrip := new(time.Duration)
			measured[link{node, s.DatabaseNode}] = roundTrip
			if !historical {
				requests.Go(func() { *roundTrip, _ = q.Nodes.RoundTrip(ctx, node, s.DatabaseNode) }) // guests report none
			}
		}
	}
	requests.Wait()
	for _, s := range separations {
		var longest time.Duration
		for _, node := range s.Nodes {
			longest = max(longest, *measured[link{node, s.DatabaseNode}])
		}
		notes = append(notes, s.Note(longest))
	}
	return notes
}

// addNotes gives the services of an app their notes.
func (q *question) addNotes(app *diagnose.App, seen *diagnose.Snapshot) {
	separations := seen.SeparationsIn(app)
	for i, note := range q.notesOn(separations, seen.Historical) {
		for k := range app.Services {
			if s := &app.Services[k]; s.Ref == separations[i].Workload {
				s.Notes = append(s.Notes, note)
			}
		}
	}
}
