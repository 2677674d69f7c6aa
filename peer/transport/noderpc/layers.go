package noderpc

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// The calls for image layers: ask the peer that tracks a layer's holders for a source, ask a peer whether it has the layer, and get the content.
const (
	LayerSourcePath  = "/layers/source"
	LayerHeldPath    = "/layers/held"
	LayerContentPath = "/layers/content"
)

// LayerRequest names a layer by its digest, "sha256:…".
type LayerRequest struct {
	Digest string `json:"digest"`
}

// LayerSource is the peer to get a layer from, or "" for the layer's registry.
type LayerSource struct {
	PeerID string `json:"peerID,omitempty"`
}

// LayerHeld says whether a peer has a layer, or is fetching it.
type LayerHeld struct {
	Held bool `json:"held"`
}

// idleTimeout is how long a peer may pause while it sends a stream.
const idleTimeout = 10 * time.Second

var errIdle = errors.New("the peer has sent nothing for " + idleTimeout.String())

// Layer opens a layer that another peer has or is fetching.
func (c *Client) Layer(ctx context.Context, peerID, digest string) (io.ReadCloser, error) {
	return c.Stream(ctx, peerID, LayerContentPath, url.Values{"digest": {digest}})
}

// Stream opens the response to a GET. It fails when the peer sends nothing for 10 s.
func (c *Client) Stream(ctx context.Context, peerID, path string, query url.Values) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	body := &layerBody{cancel: cancel}
	body.idle = time.AfterFunc(idleTimeout, func() { cancel(errIdle) })
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+peerID+path+"?"+query.Encode(), nil)
	if err == nil {
		var response *http.Response
		if response, err = c.http.Do(request); err == nil {
			body.ReadCloser = response.Body
			if response.StatusCode == http.StatusOK {
				return body, nil
			}
			err = fmt.Errorf("peer %s: %s", peerID, response.Status)
			response.Body.Close()
		}
	}
	body.idle.Stop()
	cancel(err)
	return nil, err
}

// layerBody cancels the request if a read exceeds idleTimeout.
type layerBody struct {
	io.ReadCloser
	idle   *time.Timer
	cancel context.CancelCauseFunc
}

// Read implements io.Reader.
func (b *layerBody) Read(p []byte) (int, error) {
	b.idle.Reset(idleTimeout)
	defer b.idle.Stop() // the time between two reads does not count
	return b.ReadCloser.Read(p)
}

// Close implements io.Closer.
func (b *layerBody) Close() error {
	b.idle.Stop()
	b.cancel(nil)
	return b.ReadCloser.Close()
}
