package control

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"time"

	"shoal/mesh/gateway/table"
)

// openTimeout bounds the wait for the beginning of a stream.
const openTimeout = 5 * time.Second

// LogStream is the access logs of one gateway. It stays open while the gateway drains.
type LogStream struct {
	in     *bufio.Reader
	body   io.Closer
	cancel context.CancelFunc
	buffer []byte
}

// AccessLogs opens the stream, which ends with ctx. A gateway serves one stream at a time, and sends each line once.
func (c *Client) AccessLogs(ctx context.Context) (*LogStream, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer time.AfterFunc(openTimeout, cancel).Stop()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://gateway/access-logs", nil)
	if err != nil {
		cancel()
		return nil, err
	}
	response, err := c.http.Do(request)
	if err != nil {
		cancel()
		return nil, err
	}
	stream := &LogStream{in: bufio.NewReader(response.Body), body: response.Body, cancel: cancel}
	if response.StatusCode != http.StatusOK {
		stream.Close()
		return nil, fmt.Errorf("the gateway's access logs: it responded with %s", response.Status)
	}
	return stream, nil
}

// Next waits for a batch. Its entries are valid until the next call.
func (s *LogStream) Next() (batch table.LogBatch, err error) {
	header, err := s.in.ReadSlice('\n')
	if err != nil {
		return batch, err
	}
	if err := json.Unmarshal(header, &batch); err != nil {
		return batch, fmt.Errorf("the gateway's access logs: %w", err)
	}
	if batch.Size < 0 || batch.Size > table.MaxLogBatch {
		return batch, fmt.Errorf("the gateway's access logs: a batch of %d bytes", batch.Size)
	}
	s.buffer = slices.Grow(s.buffer[:0], batch.Size)
	batch.Entries = s.buffer[:batch.Size]
	_, err = io.ReadFull(s.in, batch.Entries)
	return batch, err
}

// Close ends the stream.
func (s *LogStream) Close() {
	s.cancel()
	s.body.Close()
}
