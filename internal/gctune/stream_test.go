package gctune

import (
	"io"
	"strings"
	"testing"
)

func TestStreamsKeepLittleGarbage(t *testing.T) {
	const rate = 100 << 20 // of the stream, per second
	for name, c := range map[string]struct{ allocated, streamed, limit, want uint64 }{
		"input over a WebSocket":       {rate * 37 / 10, rate, busyGarbage, streamGarbage},
		"input over SPDY":              {rate, rate, busyGarbage, streamGarbage},
		"a stream on a small host":     {rate, rate, allowedGarbage(1 << 30), 16 << 20},
		"a stream that allocates none": {1 << 20, rate, busyGarbage, stirGarbage},
		"requests beside a stream":     {7 * rate, rate, busyGarbage, busyGarbage},
		"requests beside a shell":      {rate, 1 << 10, busyGarbage, busyGarbage},
	} {
		var tuned tuner
		var r reading
		for range quietFor {
			tuned.step(r, c.limit)
		}
		for second := range 2 * starvedFor {
			r.allocated += c.allocated
			r.streamed += c.streamed
			if c.allocated > busyRate {
				r.assists += 2 * starvedAssists // the setting of an idle peer makes the first second costly
			}
			if garbage, _, _ := tuned.step(r, c.limit); garbage != c.want {
				t.Errorf("%s: %d MiB in second %d, want %d", name, garbage>>20, second, c.want>>20)
				break
			}
		}
	}
}

func TestAStarvedPeerKeepsItsGarbageBesideAStream(t *testing.T) {
	var tuned tuner
	tuned.starved = starvedFor
	if garbage, _, _ := tuned.step(reading{allocated: 1 << 30, streamed: 1 << 30}, busyGarbage); garbage != busyGarbage {
		t.Errorf("%d MiB, want the limit", garbage>>20)
	}
}

func TestStreamsAreCountedInBothDirections(t *testing.T) {
	before := streamed.Load()
	var out strings.Builder
	if _, err := io.Copy(StreamWriter{&out}, StreamReader{strings.NewReader("hello")}); err != nil || out.String() != "hello" {
		t.Fatalf("copied %q: %v", out.String(), err)
	}
	if got := streamed.Load() - before; got != 10 {
		t.Errorf("%d bytes were counted, want 10", got)
	}
}
