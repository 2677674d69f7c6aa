package console

import (
	"errors"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"shoal/consensus/store"
	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
	"shoal/peer/state/history"
)

// The number of changes in a response: the default, the maximum, and the maximum with details.
const (
	someChanges = 200
	maxChanges  = 1000
	maxDetailed = 50
)

// between returns the request's time range, by default the last day.
func (q *question) between() (since, until time.Time, err error) {
	until, _, err = q.moment("until")
	if err != nil {
		return since, until, err
	}
	since, named, err := q.moment("since")
	if !named {
		since = until.Add(-24 * time.Hour)
	}
	if err == nil && since.After(until) {
		err = apierrors.NewBadRequest("since is later than until")
	}
	return since, until, err
}

// within narrows the user's permissions to the namespace of the request, if it has one.
func (q *question) within(resource schema.GroupResource, namespace string) bool {
	return (q.about.Namespace == "" || namespace == q.about.Namespace) && q.may(resource, namespace)
}

var allObjects = history.Scope{Prefixes: []string{feed.Registry}}

func (q *question) changes() (any, error) {
	since, until, err := q.between()
	if err != nil {
		return nil, err
	}
	limit, most, details := someChanges, maxChanges, q.query.Has("details")
	if details {
		limit, most = maxDetailed, maxDetailed
	}
	if q.query.Has("limit") {
		if limit, err = strconv.Atoi(q.query.Get("limit")); err != nil || limit < 1 || limit > most {
			return nil, apierrors.NewBadRequest(fmt.Sprintf("limit must be a number from 1 to %d", most))
		}
	}
	scope := history.Scope{Prefixes: allObjects.Prefixes, Namespace: q.about.Namespace}
	noted, whole := q.History.Changes(q.ctx, scope, history.End(since), history.End(until), true)
	access, err := q.pastAccess()
	if err != nil {
		return nil, err
	}
	noted = access.changes(noted)
	var releases map[store.Revision]diagnose.ReleaseRevision
	if q.query.Has("releases") {
		releases = diagnose.RevisionsOf(noted)
	}
	out := diagnose.Tell(noted, releases, q.within, limit)
	out.Whole = whole.Time().Truncate(time.Second)
	if founded, err := q.History.Founded(q.ctx); err == nil && founded.After(out.Whole) {
		out.Whole = founded
	}
	if !details {
		return out, nil
	}
	pods := make([][]history.Change, len(out.Items))
	var reading errgroup.Group
	reading.SetLimit(4)
	for i, c := range out.Items {
		if scope, after, upTo, some := c.Aftermath(); some {
			reading.Go(func() error {
				pods[i], _ = q.History.Changes(q.ctx, scope, after, min(upTo, q.Host.Now()+store.Tick), false)
				return nil
			})
		}
	}
	_ = reading.Wait() // no goroutine returns an error
	for i, c := range out.Items {
		c.Detail(access.namespaces)
		c.Conclude(access.changes(pods[i]), q.may)
	}
	return out, nil
}

func (q *question) differences() (any, error) {
	since, until, err := q.between()
	if err != nil {
		return nil, err
	}
	asked := since
	state := func(at time.Time) ([]store.KV, error) {
		list, _, err := q.History.StateFor(q.ctx, q.about.Namespace, allObjects.Prefixes, history.End(at)) // within selects the namespace anyway
		return list, err
	}
	before, err := state(since)
	// Each shard's history starts at its own time, and an error names the start of only one.
	for gap := new(history.Unknown); errors.As(err, gap) && gap.Next.After(since) && !gap.Next.After(until); {
		since = gap.Next
		before, err = state(since)
	}
	if err != nil {
		return nil, err
	}
	after, err := state(until)
	if err != nil {
		return nil, err
	}
	noted, _ := q.History.Changes(q.ctx, allObjects, history.End(since), history.End(until), true)
	access, err := q.pastAccess()
	if err != nil {
		return nil, err
	}
	out := diagnose.Compare(access.state(before, history.End(since)), access.state(after, history.End(until)), access.changes(noted), q.within)
	out.Since, out.Until = since, until
	if since.After(asked) {
		out.Note = fmt.Sprintf("No history for %s: the diff starts at the oldest available state, %s.",
			asked.UTC().Format(time.RFC3339), since.UTC().Format(time.RFC3339))
	}
	if founded, err := q.History.Founded(q.ctx); err == nil && !since.After(founded) && q.History.Kept() {
		out.CountUnauthored()
	}
	return out, nil
}
