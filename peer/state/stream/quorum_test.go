package stream

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/state/feed"
)

// slowSource takes a second for a read. Its revision is the number of reads that have begun.
type slowSource struct {
	feed.Source
	reads store.Revision
}

func (s *slowSource) Get(context.Context, uint64, string, consensus.ReadLevel) (store.KV, bool, store.Revision, error) {
	s.reads++
	at := s.reads
	time.Sleep(time.Second)
	return store.KV{}, false, at, nil
}

// Fencing relies on this: a read that began before a barrier may miss the guest's eviction.
func TestBarriersShareOnlyLaterReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &hub{Server: &Server{Host: new(slowSource)}, ctx: t.Context()}
		got := make([]store.Revision, 4)
		for i := range got {
			go func() {
				var err error
				if got[i], err = h.confirmedRevision(t.Context(), 1); err != nil {
					t.Error(err)
				}
			}()
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(time.Minute)
		synctest.Wait()
		if want := []store.Revision{1, 2, 2, 2}; !slices.Equal(got, want) {
			t.Errorf("the barriers used the reads %v, want %v", got, want)
		}
	})
}

func TestScoutsMultiplyOnlyWhenGuestsLeave(t *testing.T) {
	var s scouts
	for _, step := range []struct {
		isolated     bool
		guests, told int
	}{{false, 600, 0}, {true, 600, 11}, {true, 600, 11}, {true, 589, 32}, {true, 557, 96}, {false, 557, 0}, {true, 2, 1}} {
		if told := s.next(step.isolated, step.guests); told != step.told {
			t.Errorf("%+v: told %d", step, told)
		}
	}
}
