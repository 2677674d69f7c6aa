package sockio

import (
	"sync"
	"sync/atomic"
)

const (
	// SmallBuffer is the size of a buffer unless a large one is requested.
	SmallBuffer = 32 << 10
	// LargeRead is the most that one step of a copy moves.
	LargeRead = 128 << 10
	// LargeBuffer also holds the framing that HTTP/2 and TLS add to LargeRead bytes.
	LargeBuffer = LargeRead + 8<<10
	// maxLargeBuffers bounds the memory that slow clients can tie up in large buffers.
	maxLargeBuffers = 256
)

var (
	smallBuffers = sync.Pool{New: func() any { return new(make([]byte, SmallBuffer)) }}
	largeBuffers = sync.Pool{New: func() any { return new(make([]byte, LargeBuffer)) }}
	largeInUse   atomic.Int32
)

// GetBuffer borrows a buffer, which PutBuffer returns. While all large buffers are in use, the buffer is small in any case.
func GetBuffer(large bool) *[]byte {
	if large {
		if largeInUse.Add(1) <= maxLargeBuffers {
			return largeBuffers.Get().(*[]byte)
		}
		largeInUse.Add(-1)
	}
	return smallBuffers.Get().(*[]byte)
}

// PutBuffer returns a buffer to its pool.
func PutBuffer(buffer *[]byte) {
	if len(*buffer) == SmallBuffer {
		smallBuffers.Put(buffer)
		return
	}
	largeInUse.Add(-1)
	largeBuffers.Put(buffer)
}

// ReadSpace is the part of a buffer that a copy reads into.
func ReadSpace(buffer *[]byte) []byte { return (*buffer)[:min(len(*buffer), LargeRead)] }
