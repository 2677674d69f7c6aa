package fleet

import (
	"context"
	"testing"
	"time"

	"shoal/internal/rules/deadlines"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
)

// TestLateCalls restarts a guest twice, and delivers one call of the first restart just after the announcement of the second: the first renewal,
// and then each narrow call. The guest stays down for almost the whole grace period, and its singleton pod must not run twice.
func TestLateCalls(t *testing.T) {
	sweep := func(f *Fleet, guest *Machine) {
		if !restartAroundLateCall(t, f, guest, heartbeat.Service, 1) {
			t.Error("no renewal was delayed")
		}
		var delayed int64
		for !t.Failed() && restartAroundLateCall(t, f, guest, noderpc.GuestService, delayed+1) {
			delayed++
		}
		if delayed < 2 {
			t.Errorf("%d calls were delayed, but a withdrawal takes two", delayed)
		}
	}
	play(t, Plan{
		Seed: 1, Peers: 3, Guests: 1, Workload: Workload{Namespaces: 1, Deployment: 1, StatefulSet: 1, OnGuests: true},
		Faults: []Fault{{Name: "late calls", machines: guestsOf, begin: each(sweep), end: func(*Fleet, []*Machine) {}}},
		For:    time.Second, Settle: time.Minute, Users: scripted().Users,
	})
}

// restartAroundLateCall reports whether the guest's start makes that many calls. If it makes one less, the second announcement is the late call.
func restartAroundLateCall(t *testing.T, f *Fleet, guest *Machine, service string, number int64) (fired bool) {
	const startup, poll = 3 * time.Second, 50 * time.Millisecond
	if len(guest.identities()) == 0 {
		t.Errorf("before call %d of %s, the guest runs no singleton pod", number, service)
	}
	// A server closes a new connection whose request takes 10 s.
	late := &LateCall{From: guest.Address, Service: service, Number: number, By: 5 * time.Second}
	_ = f.Stop(guest)
	f.Network.Delay(late)
	f.Start(guest)
	for end := time.Now().Add(startup); !late.Fired() && time.Now().Before(end); {
		time.Sleep(poll)
	}
	if fired = late.Fired(); fired {
		time.Sleep(late.By - 2*poll)
	}
	if service == noderpc.GuestService && isAnnounced(t, f, guest) {
		t.Errorf("with call %d late, the guest does not withdraw its announcement", number)
	}
	back := time.After(deadlines.Restart - time.Second)
	_ = f.Stop(guest)
	<-back
	if !late.Fired() || !isAnnounced(t, f, guest) {
		t.Errorf("call %d of %s was late: %t; the cluster waits for the guest: %t", number, service, late.Fired(), isAnnounced(t, f, guest))
	}
	f.Network.Delay(nil)
	f.Start(guest)
	time.Sleep(startup)
	return fired
}

func isAnnounced(t *testing.T, f *Fleet, m *Machine) bool {
	inside, _ := f.Inside(f.Machines()[0])
	nodes, err := records.New(inside.Store, time.Now).Restarting(context.Background())
	if err != nil {
		t.Error(err)
	}
	return nodes[m.Name]
}
