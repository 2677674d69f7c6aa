package gateway

import (
	"cmp"
	"io"
	"net/http"
	"slices"
	"sync"
	"time"

	"shoal/mesh/gateway/http1"
	"shoal/mesh/gateway/sockio"
)

const (
	// minSplice is the smallest response body for which splice is cheaper than a copy.
	minSplice = 64 << 10
	// minCork is the size of net/http's write buffer. Smaller writes reach the socket together anyway.
	minCork = 4 << 10

	// minClientRate is the bytes per minute that a client must accept while data wait for it.
	minClientRate = 32 << 10
	// writeSilence bounds one write. Over HTTP/2, even a short write may wait until a whole large buffer has left.
	writeSilence = time.Minute * sockio.LargeBuffer / minClientRate
)

// copy relays the response body. A body of unknown length is flushed as it arrives, unless more of it is already buffered.
func (req *request) copy(answer *http.Response) error {
	body, _ := answer.Body.(*http1.Body)
	waits := func() bool { return body == nil || !body.Buffered() }
	_, flushes := req.w.(http.Flusher)
	live := flushes && answer.ContentLength < 0
	var guard *writeGuard
	if live || answer.ContentLength > smallBody {
		guard = newWriteGuard(req.w, req.listener.gateway.writeSilence)
		defer guard.stop()
	}
	if live && waits() {
		req.w.(http.Flusher).Flush()
	}
	socket := req.spliceTarget(answer)
	buffer := sockio.GetBuffer(socket == nil && answer.ContentLength > sockio.SmallBuffer)
	defer sockio.PutBuffer(buffer)
	for space := sockio.ReadSpace(buffer); ; {
		req.pace.reads()
		n, err := answer.Body.Read(space)
		if req.sent == 0 && err == nil && n < len(space) && body != nil && answer.ContentLength > 0 && body.Queued() > 0 {
			var more int // the first read ends with the buffer that the headers were read into
			more, err = body.Read(space[n:])
			n += more
		}
		req.pace.rests()
		if n > 0 {
			guard.arm()
			writeErr := req.write(space[:n], live && err == nil && waits())
			guard.disarm()
			if writeErr != nil {
				return writeErr
			}
		}
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case socket != nil && !body.Buffered():
			return req.splice(socket, body, answer.ContentLength, guard)
		}
	}
}

// write sends a part of the response body. Over HTTP/1.1, its TLS records leave in one system call.
func (req *request) write(p []byte, flush bool) (err error) {
	if len(p) > minCork && req.r.TLS != nil && req.r.ProtoMajor == 1 && !req.subrequest {
		if conn, ok := req.r.Context().Value(connKey{}).(*clientConn); ok {
			conn.out.cork()
			defer func() { err = cmp.Or(err, conn.out.uncork()) }()
		}
	}
	n, err := req.w.Write(p)
	req.sent += int64(n)
	if flush && err == nil {
		req.w.(http.Flusher).Flush()
	}
	return err
}

// spliceTarget returns the client's connection if the body can go there from the backend's socket unchanged, and otherwise nil.
func (req *request) spliceTarget(answer *http.Response) io.ReaderFrom {
	if _, own := answer.Body.(*http1.Body); !own || answer.ContentLength < minSplice || req.r.ProtoMajor != 1 || req.r.TLS != nil {
		return nil
	}
	if !slices.Equal(req.w.Header()["Content-Length"], answer.Header["Content-Length"]) {
		return nil // a filter has changed the length, which net/http enforces only in Write
	}
	socket, _ := req.w.(io.ReaderFrom)
	return socket
}

// splice lets the kernel move the rest of a body. Each step moves only bytes that have already arrived, so that the backend's and the client's
// time-outs stay apart, and no pipe is held while the backend is silent.
func (req *request) splice(socket io.ReaderFrom, body *http1.Body, length int64, guard *writeGuard) (err error) {
	for queued := 0; req.sent < length; {
		if queued == 0 {
			req.pace.reads()
			queued, err = body.Await()
			req.pace.rests()
			if err == io.EOF {
				return io.ErrUnexpectedEOF
			} else if err != nil {
				return err
			}
		}
		step := min(int64(queued), length-req.sent, sockio.LargeRead)
		guard.arm()
		n, err := socket.ReadFrom(io.LimitReader(body.Socket(), step))
		guard.disarm()
		req.sent += n
		queued -= int(n)
		if n < step {
			return cmp.Or(err, io.ErrUnexpectedEOF)
		}
	}
	body.FinishSplice()
	return nil
}

// writeGuard fails a write to a client that has stopped reading. A write deadline cannot do that: HTTP/2 resets a stream when its deadline
// expires even if no write is waiting, which would end every quiet event stream. A nil writeGuard does nothing.
type writeGuard struct {
	limit time.Duration
	timer *time.Timer

	mu sync.Mutex
	w  http.ResponseWriter // nil after stop, when the handler may have returned
}

func newWriteGuard(w http.ResponseWriter, limit time.Duration) *writeGuard {
	return &writeGuard{w: w, limit: limit}
}

func (g *writeGuard) arm() {
	switch {
	case g == nil:
	case g.timer == nil:
		g.timer = time.AfterFunc(g.limit, g.expire)
	default:
		g.timer.Reset(g.limit)
	}
}

func (g *writeGuard) disarm() {
	if g != nil {
		g.timer.Stop()
	}
}

func (g *writeGuard) expire() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.w != nil {
		_ = http.NewResponseController(g.w).SetWriteDeadline(sockio.LongAgo) // fails if the connection is closed, and then so does the write
	}
}

func (g *writeGuard) stop() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.w = nil
}
