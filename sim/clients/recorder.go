package clients

import (
	"fmt"
	"sync"
	"time"

	"shoal/sim/history"
)

// Recorder collects what all clients do and see, on one clock.
type Recorder struct {
	began time.Time

	mu      sync.Mutex
	history history.History
	ids     int
}

// NewRecorder begins a recording.
func NewRecorder(meta history.Meta) *Recorder {
	r := &Recorder{began: time.Now()}
	meta.Began = r.began
	r.history.Meta = meta
	return r
}

// Now returns the time since the recording began.
func (r *Recorder) Now() time.Duration { return time.Since(r.began) }

// At converts a wall time to the time since the recording began.
func (r *Recorder) At(moment time.Time) time.Duration { return moment.Sub(r.began) }

func (r *Recorder) id() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ids++
	return r.ids
}

// value returns a unique value to write.
func (r *Recorder) value(client int) string { return fmt.Sprintf("c%d-%d", client, r.id()) }

func (r *Recorder) operation(op history.Operation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Operations = append(r.history.Operations, op)
}

func (r *Recorder) watch(w history.Watch) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Watches = append(r.history.Watches, w)
}

// Fault records an injected fault.
func (r *Recorder) Fault(f history.Fault) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.history.Faults = append(r.history.Faults, f)
}

// History returns the recording. All clients must have stopped.
func (r *Recorder) History() *history.History { return &r.history }
