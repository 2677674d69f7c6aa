package migrate

import (
	"bufio"
	"context"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"

	"shoal/runtime/filetree"
)

// service is where peers run file operations for each other. The caller sends a request and then the operation's input. It gets frames back, and
// cancels the operation by closing the connection.
const service = "volume-files"

type request struct {
	Volume string
	Op     filetree.Operation
	Path   string
}

// frame is a piece of an operation's output, or its result.
type frame struct {
	Data  []byte
	Done  bool
	Error string
}

// maxFrame bounds the memory that a guest can make its caller use. Frames are as large as the buffer of io.Copy.
const maxFrame = 4 << 20

// Run serves the other peers until ctx ends.
func (f *Files) Run(ctx context.Context) error {
	listener, err := f.Link.Listen(service)
	if err != nil {
		return err
	}
	defer context.AfterFunc(ctx, func() { _ = listener.Close() })()
	if f.Host != nil {
		f.recovering.Lock()
		f.Host.UnmountLeftovers(ctx)
		f.recovering.Unlock()
	}
	for {
		conn, err := listener.Accept()
		if err != nil {
			return nil // the listener was closed
		}
		go f.serve(ctx, conn)
	}
}

func (f *Files) serve(ctx context.Context, conn net.Conn) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	buffered := bufio.NewReader(conn) // so the decoder reads no further than the request
	var r request
	if gob.NewDecoder(buffered).Decode(&r) != nil {
		return
	}
	input, feed := io.Pipe()
	var reading sync.WaitGroup
	reading.Go(func() {
		_, _ = io.Copy(feed, buffered)
		_, _ = io.Copy(io.Discard, buffered) // closing with unread input would reset the connection before the caller has the result
		cancel()
		_ = feed.Close()
	})
	encoder, result := gob.NewEncoder(conn), frame{Done: true}
	if err := f.local(ctx, r, input, frameWriter{encoder}); err != nil {
		result.Error = err.Error()
	}
	_ = input.Close()
	_ = encoder.Encode(result) // a caller that has gone needs none
	reading.Wait()
}

type frameWriter struct{ encoder *gob.Encoder }

func (w frameWriter) Write(p []byte) (int, error) { return len(p), w.encoder.Encode(frame{Data: p}) }

func (f *Files) remote(ctx context.Context, node string, r request, in io.Reader, out io.Writer) error {
	peerID, err := f.PeerOf(node)
	if err != nil {
		return err
	}
	conn, err := f.Link.Dial(ctx, peerID, service)
	if err != nil {
		return fmt.Errorf("the node is unreachable: %w", err)
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if err := gob.NewEncoder(conn).Encode(r); err != nil {
		return err
	}
	if in != nil {
		go func() { _, _ = io.Copy(conn, in) }() // the other side reports an incomplete stream
	}
	limited := &io.LimitedReader{R: conn}
	for decoder := gob.NewDecoder(limited); ; {
		limited.N = maxFrame
		var next frame
		switch err := decoder.Decode(&next); {
		case err != nil:
			return fmt.Errorf("the connection was lost: %w", err)
		case next.Error != "":
			return errors.New(next.Error)
		case next.Done:
			return nil
		}
		if _, err := out.Write(next.Data); err != nil {
			return err
		}
	}
}
