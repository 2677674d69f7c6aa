package consensus

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"github.com/lni/dragonboat/v4/statemachine"

	"shoal/consensus/fault"
	"shoal/consensus/fsm"
	"shoal/consensus/store"
)

// TestBeatsTellOnlyWhatIsNew: who reads from another peer hears how far the shard is once it has moved, and nothing while it has not. And
// that takes nothing from a mark that the reader asks for later.
func TestBeatsTellOnlyWhatIsNew(t *testing.T) {
	machine := fsm.New(1, store.Limits{}, fsm.Hooks{
		Applied: func(store.Revision) {},
		Failed:  func(kind fault.Kind, err error) { t.Error(kind, err) },
	})
	write := func(key string) {
		tx := store.Transaction{Ops: []store.Op{{Key: key, Value: fmt.Append(nil, machine.Applied())}}}
		if _, err := machine.Update([]statemachine.Entry{{Index: machine.Applied() + 1, Cmd: store.AppendTransaction(nil, tx)}}); err != nil {
			t.Fatal(err)
		}
	}
	write("x")
	var server beats
	s, err := machine.Subscribe("quiet/", 0, false)
	if err != nil {
		t.Fatal(err)
	}
	reader := server.add(s)
	heard := func() store.Revision {
		t.Helper()
		now, cancel := context.WithCancel(t.Context())
		cancel()
		events, err := s.Next(now)
		if errors.Is(err, context.Canceled) {
			return 0
		}
		if err != nil || len(events) != 1 || !events[0].Progress {
			t.Fatal(events, err)
		}
		reader.heard.Store(int64(events[0].Revision))
		return events[0].Revision
	}
	server.beat()
	if at := heard(); at != 0 {
		t.Errorf("told %v although nothing has happened", at)
	}
	write("y")
	if at := heard(); at != 0 {
		t.Errorf("told %v without a beat", at)
	}
	server.beat()
	if at := heard(); at != machine.View().Revision() {
		t.Errorf("told %v, the shard is at %v", at, machine.View().Revision())
	}
	server.beat()
	if at := heard(); at != 0 {
		t.Errorf("told %v again", at)
	}
	s.Mark(1)
	if at := heard(); at != machine.View().Revision() {
		t.Errorf("a mark that was asked for after the beat: %v, want %v", at, machine.View().Revision())
	}
	server.history = store.Limits{Age: 3 * beatsPerAge * watchBeat, Bytes: beatsPerSize << 10}
	write("y")
	for _, want := range []store.Revision{0, 0, machine.View().Revision(), 0} {
		server.beat()
		if at := heard(); at != want {
			t.Errorf("told %v after a small change, want %v", at, want)
		}
	}
	for range 10 {
		write("y")
	}
	server.beat()
	if at := heard(); at != machine.View().Revision() {
		t.Errorf("told %v after much of the history has passed, want %v", at, machine.View().Revision())
	}
	server.history = store.Limits{}
	server.remove(reader)
	write("z")
	server.beat()
	if at := heard(); at != 0 {
		t.Errorf("told %v after it has gone", at)
	}
}
