package localvol

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"shoal/peer/backup/filejob"
	"shoal/peer/transport/noderpc"
)

// The calls between peers. Guests serve the first three, and may make none.
const (
	capturePath = "/backup/capture"
	receivePath = "/backup/receive"
	probePath   = "/backup/probe"
	uploadPath  = "/backup/upload"

	// requestHeader has the JSON of a call whose body is a stream.
	requestHeader = "Shoal-Request"
)

// Handle serves full peers.
func (n *Node) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+probePath, noderpc.Handler(func(_ *http.Request, p Probe) (Holdings, error) { return n.Probe(p) }))
	mux.HandleFunc("POST "+capturePath, func(w http.ResponseWriter, r *http.Request) {
		var job filejob.Job
		text, err := io.ReadAll(r.Body) // to its end, or the server would not notice that the caller has gone
		if err := errors.Join(err, json.Unmarshal(text, &job)); err != nil {
			http.Error(w, "unreadable request: "+err.Error(), http.StatusBadRequest)
			return
		}
		n.Capture(r.Context(), job, flushing{w})
	})
	mux.HandleFunc("POST "+receivePath, func(w http.ResponseWriter, r *http.Request) {
		var warning string
		d := Delivery{Warn: func(text string) { warning = text }}
		err := json.Unmarshal([]byte(r.Header.Get(requestHeader)), &d)
		if err == nil {
			err = n.Receive(r.Context(), d, r.Body)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, warning) // the caller may have gone
	})
}

type flushing struct{ http.ResponseWriter }

func (w flushing) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	if err == nil {
		err = http.NewResponseController(w.ResponseWriter).Flush()
	}
	return n, err
}

// Nodes reaches the Node of any peer by its ID.
type Nodes struct {
	Self  string
	Own   *Node
	Calls *noderpc.Client
}

// Probe is [Node.Probe].
func (s Nodes) Probe(ctx context.Context, peerID string, p Probe) (found Holdings, err error) {
	if peerID == s.Self {
		return s.Own.Probe(p)
	}
	err = s.Calls.Post(ctx, peerID, probePath, p, &found)
	return found, err
}

// Receive is [Node.Receive].
func (s Nodes) Receive(ctx context.Context, peerID string, d Delivery, stream io.Reader) error {
	if peerID == s.Self {
		return s.Own.Receive(ctx, d, stream)
	}
	text, err := json.Marshal(d)
	if err != nil {
		return err
	}
	response, err := s.post(ctx, peerID, receivePath, string(text), io.NopCloser(stream))
	if err != nil {
		return err
	}
	warning, _ := io.ReadAll(io.LimitReader(response, 4096)) // the volume is restored all the same
	d.warn(warning)
	return response.Close()
}

// Capture returns the frames of [Node.Capture].
func (s Nodes) Capture(ctx context.Context, peerID string, job filejob.Job) (io.ReadCloser, error) {
	if peerID == s.Self {
		from, to := io.Pipe()
		context.AfterFunc(ctx, func() { _ = from.Close() })
		go func() {
			s.Own.Capture(ctx, job, to)
			_ = to.Close() // it cannot fail
		}()
		return from, nil
	}
	text, err := json.Marshal(job)
	if err != nil {
		return nil, err
	}
	return s.post(ctx, peerID, capturePath, "", bytes.NewReader(text))
}

func (s Nodes) post(ctx context.Context, peerID, path, header string, body io.Reader) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+peerID+path, body)
	if err != nil {
		return nil, err
	}
	request.Header.Set(requestHeader, header)
	response, err := s.Calls.RoundTrip(request)
	if err != nil {
		return nil, fmt.Errorf("the connection failed: %w", err)
	}
	if response.StatusCode == http.StatusOK {
		return response.Body, nil
	}
	defer response.Body.Close()
	text, _ := io.ReadAll(io.LimitReader(response.Body, 4096)) // a part of the reason is better than none
	return nil, errors.New(strings.TrimSpace(string(text)))
}
