package adminapi

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
)

const (
	programPath = "/v1/program" // ?peer=…
	restartPath = "/v1/restart"
)

// Next is a new binary to upload to a peer.
type Next struct {
	Content io.Reader
	Size    int64
	Digest  string // SHA-256, in hexadecimal
}

func handlePrograms(mux *http.ServeMux, calls Calls) {
	programs := calls.Programs
	if !offered(mux, programs != nil, programPath, "POST "+restartPath) {
		return
	}
	mux.HandleFunc("GET "+programPath, func(w http.ResponseWriter, r *http.Request) {
		running, err := programs.Running(r.Context(), r.FormValue("peer"))
		respond(w, running, err)
	})
	mux.HandleFunc("POST "+programPath, func(w http.ResponseWriter, r *http.Request) {
		query := r.URL.Query() // FormValue could consume the body
		err := programs.Send(r.Context(), query.Get("peer"), Next{Content: r.Body, Size: r.ContentLength, Digest: query.Get("digest")})
		if err != nil {
			_, _ = io.Copy(io.Discard, r.Body) // a client that is still sending would not read the error
		}
		respond(w, struct{}{}, err)
	})
	mux.HandleFunc("POST "+restartPath, func(w http.ResponseWriter, r *http.Request) { respond(w, struct{}{}, programs.Restart(r.Context())) })
}

// Program describes the binary that a peer runs; an empty peerID means this host's peer.
func (c *Client) Program(ctx context.Context, peerID string) (*Running, error) {
	var running Running
	return &running, c.get(ctx, programPath+"?"+url.Values{"peer": {peerID}}.Encode(), &running)
}

// ReplaceProgram uploads a new binary to a peer. It returns when the peer has accepted the binary and is about to restart, or has
// rejected it.
func (c *Client) ReplaceProgram(ctx context.Context, peerID string, next Next) error {
	path := programPath + "?" + url.Values{"peer": {peerID}, "digest": {next.Digest}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://peer"+path, next.Content)
	if err != nil {
		return err
	}
	request.ContentLength = next.Size
	return c.discardBody(c.send(request))
}

// Restart restarts this host's peer with the binary that is installed now. Its pods keep running.
func (c *Client) Restart(ctx context.Context) error {
	return c.discardBody(c.do(ctx, http.MethodPost, restartPath, http.NoBody))
}

// discardBody drains and closes a response that carries no result.
func (c *Client) discardBody(response *http.Response, err error) error {
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, response.Body)
	return errors.Join(err, response.Body.Close())
}
