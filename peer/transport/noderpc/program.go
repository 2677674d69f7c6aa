package noderpc

import (
	"context"
	"io"
	"net/http"
	"net/url"
)

// ProgramPath reports which binary a peer runs, and ReplacePath receives a new one.
const (
	ProgramPath = "/program"
	ReplacePath = "/program/replace"
)

// ReplaceProgram sends a peer the binary that it should run, with its size and SHA-256. The error has the peer's reason for a refusal.
func (c *Client) ReplaceProgram(ctx context.Context, peerID, digest string, size int64, content io.Reader) error {
	address := "http://" + peerID + ReplacePath + "?" + url.Values{"digest": {digest}}.Encode()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, content)
	if err != nil {
		return err
	}
	request.ContentLength = size
	return c.send(request, &struct{}{})
}

// ReplaceHandler serves ReplacePath. It reads even a refused body to its end, because a client that is still sending would miss the reason.
func ReplaceHandler(install func(ctx context.Context, digest string, size int64, content io.Reader) error) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		err := install(r.Context(), r.URL.Query().Get("digest"), r.ContentLength, r.Body)
		if err != nil {
			_, _ = io.Copy(io.Discard, r.Body) // best effort
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "{}") // fails only if the caller has disconnected
	}
}
