package feed

import (
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus/store"
)

func TestQueueTracksEachFeedsRevision(t *testing.T) {
	q := NewQueue()
	if q.Listed(1, Pods) {
		t.Fatal("a feed that has brought nothing counts as read")
	}
	q.From(1, Pods)(nil, 7)
	if !q.Listed(1, Pods) || q.Listed(2, Pods) || q.Listed(1, Nodes) {
		t.Fatal("an empty list is a list, and only of its own shard and prefix")
	}
	q.From(1, Pods)([]Change{{Key: "a"}}, 9)
	q.From(1, Pods)(nil, 8)
	if got := q.Reached(1, Pods); got != store.Revision(9) {
		t.Fatalf("reached %d after 9: a revision never goes back", got)
	}
	if got := q.Take(); len(got) != 1 || got[0].Key != "a" {
		t.Fatalf("took %v", got)
	}
	if len(q.Take()) != 0 {
		t.Fatal("a change was delivered twice")
	}
	select {
	case <-q.Woken():
	default:
		t.Fatal("nobody woke the reader")
	}
}

// TestListCountsOnceItIsTaken: a list that arrives after Take must not count yet. The consumer would take it for empty, and a Service without
// endpoints refuses its clients.
func TestListCountsOnceItIsTaken(t *testing.T) {
	q := NewQueue()
	q.From(1, Services)([]Change{{Key: "a"}}, 7)
	q.Take()
	q.From(1, EndpointSlices)([]Change{{Key: "a-1"}}, 7)
	if !q.ListTaken(1, Services) || q.ListTaken(1, EndpointSlices) || q.ListsTaken() != 1 {
		t.Fatalf("%d lists were taken, of endpoints: %t", q.ListsTaken(), q.ListTaken(1, EndpointSlices))
	}
	select {
	case <-q.Woken():
	default:
		t.Fatal("nobody wakes the reader for the list that it lacks")
	}
	if got := q.Take(); len(got) != 1 || !q.ListTaken(1, EndpointSlices) || q.ListsTaken() != 2 {
		t.Fatalf("took %v, with %d lists", got, q.ListsTaken())
	}
}

// TestAwaitApplied waits for the effect of a revision, and not only for its arrival.
func TestAwaitApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := NewQueue()
		if err := q.AwaitApplied(t.Context(), 1, Pods, 0); err != nil {
			t.Fatalf("an empty queue is waited for: %v", err)
		}
		done := make(chan error, 1)
		go func() { done <- q.AwaitApplied(t.Context(), 1, Pods, 9) }()
		for _, step := range []struct {
			what string
			do   func()
		}{
			{"nothing has arrived", func() {}},
			{"a change has arrived, of an earlier revision", func() { q.From(1, Pods)([]Change{{Key: "a"}}, 8); q.Take(); q.Applied() }},
			{"another feed has got that far", func() { q.From(2, Pods)(nil, 9) }},
			{"a change that nobody has taken", func() { q.From(1, Pods)([]Change{{Key: "b"}}, 9) }},
			{"a change that was taken and not applied", func() { q.Take() }},
		} {
			step.do()
			time.Sleep(time.Second)
			select {
			case err := <-done:
				t.Fatalf("%s: the waiting ended with %v", step.what, err)
			default:
			}
		}
		q.Applied()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
	})
}
