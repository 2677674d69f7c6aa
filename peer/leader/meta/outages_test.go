package meta

import (
	"log/slog"
	"testing"
	"time"

	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/heartbeat"
	"shoal/placement/shards"
)

// TestOutagesSurviveAnElection: the next leader continues the waits for replace-after, unless the cluster had no leader in between.
func TestOutagesSurviveAnElection(t *testing.T) {
	c := newControlled(t)
	c.join("p2")
	c.join("p3")
	c.reconcile("three", 1, have(3, 3))
	c.crash("p3")
	elect := func(afterOutage bool) *shardController {
		return &shardController{
			host: c.any(), records: c.records(), members: c, log: slog.New(slog.DiscardHandler), absent: shards.Absences{},
			leases: heartbeat.NewTable(clock.New(nil)), afterOutage: afterOutage,
		}
	}
	now := time.Now().Add(time.Hour)
	ages := func(k *shardController) (absent, quarantined time.Duration) {
		t.Helper()
		if err := k.reconcile(t.Context(), now); err != nil {
			t.Fatal(err)
		}
		if since, found := k.stopped[shardOn{1, "p2"}]; found {
			quarantined = now.Sub(since)
		}
		return now.Sub(k.absent["p3"]), quarantined
	}
	first := elect(false)
	first.leases.Renew("p2", time.Now(), 0, []uint64{1})
	ages(first)
	const waited = 100 * time.Millisecond
	time.Sleep(waited) // wall time: the records must reach that age
	if absent, quarantined := ages(elect(false)); absent < waited || quarantined < waited {
		t.Errorf("the next leader counts %s of absence and %s of quarantine", absent, quarantined)
	}
	if absent, quarantined := ages(elect(true)); absent != 0 || quarantined != 0 {
		t.Errorf("after an outage, the leader counts %s of absence and %s of quarantine", absent, quarantined)
	}
}
