package gctune

import (
	"io"
	"sync/atomic"
)

// The libraries behind exec, attach and port-forward allocate a buffer for every frame. One stream therefore allocates faster than a thousand
// requests a second, and would get the whole garbage budget of a busy peer. So streams report their bytes, and the budget leaves out their garbage.
const (
	// streamFactor is the most that a streamed byte allocates. The worst case is input over a WebSocket, with 3.7.
	streamFactor = 4
	// streamGarbage is the garbage that all streams together may keep.
	streamGarbage = 32 << 20
)

// streamed counts the bytes of all streams. There is one count, as there is one collector.
var streamed atomic.Uint64

// Streamed reports bytes that a stream to or from a container has carried.
func Streamed(bytes int) { streamed.Add(uint64(bytes)) }

// StreamReader reports all that is read from its Reader as [Streamed].
type StreamReader struct{ io.Reader }

func (r StreamReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	Streamed(n)
	return n, err
}

// StreamWriter reports all that is written to its Writer as [Streamed].
type StreamWriter struct{ io.Writer }

func (w StreamWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	Streamed(n)
	return n, err
}

// streams attributes allocations to streams.
type streams struct {
	allocated, streamed uint64 // up to the last second
	garbage             uint64 // the part of allocated that streams explain
	heavy               bool   // in the last second they alone made the peer busy
}

// next takes the bytes allocated and streamed up to now, once a second.
func (s *streams) next(allocated, streamed uint64) {
	grown := min(allocated-s.allocated, streamFactor*(streamed-s.streamed))
	s.allocated = allocated
	s.streamed = streamed
	s.garbage += grown
	s.heavy = grown > busyRate
}
