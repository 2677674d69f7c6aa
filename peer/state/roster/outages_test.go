package roster

import (
	"maps"
	"testing"
	"time"
)

func TestOutagesAreCountedWhenTheyEnd(t *testing.T) {
	var log outageLog
	now := time.Unix(1000, 0)
	for _, length := range []time.Duration{9 * time.Second, 2 * time.Second, 4 * time.Second} {
		now = now.Add(time.Minute)
		log.note("steady", false, now)
		log.note("dead", true, now)
		log.note("flapping", true, now)
		log.note("flapping", true, now.Add(time.Second)) // another write of the same loss
		now = now.Add(length)
		log.note("flapping", false, now)
	}
	for after, want := range map[time.Duration]Outages{
		0:                           {Total: 3, Recent: 3, Longest: 9 * time.Second},
		FlapWindow - 90*time.Second: {Total: 3, Recent: 2, Longest: 4 * time.Second},
		time.Hour:                   {Total: 3},
	} {
		if got := log.summary(now.Add(after)); !maps.Equal(got, map[string]Outages{"flapping": want}) {
			t.Errorf("after %s: %+v, want %+v", after, got, want)
		}
	}
}
