package apitest

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"time"

	"shoal/consensus/consensustest"
	"shoal/internal/sleep"
)

// lagging delays watches by [consensustest.Lag]. Code that expects an informer to have seen the last write therefore fails on every run,
// not only on a busy machine. The informers of pods and nodes that read the store directly do not lag.
type lagging struct{ http.RoundTripper }

func lagWatches(next http.RoundTripper) http.RoundTripper { return lagging{next} }

func (l lagging) RoundTrip(request *http.Request) (*http.Response, error) {
	response, err := l.RoundTripper.RoundTrip(request)
	if err == nil && request.URL.Query().Get("watch") == "true" {
		ctx, cancel := context.WithCancel(request.Context())
		body := &lateBody{source: response.Body, ctx: ctx, cancel: cancel, chunks: make(chan chunk, 256)}
		go body.readAhead()
		response.Body = body
	}
	return response, err
}

// lateBody reads ahead, so that the delays of a burst of events do not add up.
type lateBody struct {
	source  io.ReadCloser
	ctx     context.Context
	cancel  context.CancelFunc
	chunks  chan chunk
	current chunk
}

type chunk struct {
	data []byte
	err  error
	due  time.Time
}

func (b *lateBody) readAhead() {
	buffer := make([]byte, 16<<10)
	for {
		n, err := b.source.Read(buffer)
		select {
		case b.chunks <- chunk{bytes.Clone(buffer[:n]), err, time.Now().Add(consensustest.Lag)}:
		case <-b.ctx.Done():
			return
		}
		if err != nil {
			return
		}
	}
}

func (b *lateBody) Read(p []byte) (int, error) {
	for len(b.current.data) == 0 {
		if b.current.err != nil {
			return 0, b.current.err
		}
		select {
		case b.current = <-b.chunks:
		case <-b.ctx.Done():
			return 0, b.ctx.Err()
		}
	}
	if err := sleep.For(b.ctx, time.Until(b.current.due)); err != nil {
		return 0, err
	}
	n := copy(p, b.current.data)
	b.current.data = b.current.data[n:]
	return n, nil
}

func (b *lateBody) Close() error {
	b.cancel()
	return b.source.Close()
}
