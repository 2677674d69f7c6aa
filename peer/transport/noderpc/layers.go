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

// Where peers ask for layers of images: the one that keeps the list of who has a layer, whether another has it, and for its content.
const (
	LayerSourcePath  = "/layers/source"
	LayerHeldPath    = "/layers/held"
	LayerContentPath = "/layers/content"
)

// LayerRequest names a layer by its digest, "sha256:…".
type LayerRequest struct {
	Digest string `json:"digest"`
}

// LayerSource is the peer to get a layer from, "" for its registry.
type LayerSource struct {
	PeerID string `json:"peerID,omitempty"`
}

// LayerHeld says whether a peer has a layer, or is fetching it.
type LayerHeld struct {
	Held bool `json:"held"`
}

// layerSilence is how long a peer may send nothing of a layer.
const layerSilence = 10 * time.Second

var errSilent = errors.New("the peer has sent nothing for " + layerSilence.String())

// Layer opens a layer that another peer has or is fetching.
func (c *Client) Layer(ctx context.Context, peerID, digest string) (io.ReadCloser, error) {
	return c.Stream(ctx, peerID, LayerContentPath, url.Values{"digest": {digest}})
}

// Stream opens the response to a GET. It fails when the peer sends nothing for 10 s.
func (c *Client) Stream(ctx context.Context, peerID, path string, query url.Values) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	body := &layerBody{cancel: cancel}
	body.silence = time.AfterFunc(layerSilence, func() { cancel(errSilent) })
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
	body.silence.Stop()
	cancel(err)
	return nil, err
}

// layerBody gives up on a peer that falls silent.
type layerBody struct {
	io.ReadCloser
	silence *time.Timer
	cancel  context.CancelCauseFunc
}

// Read implements io.Reader.
func (b *layerBody) Read(p []byte) (int, error) {
	b.silence.Reset(layerSilence)
	defer b.silence.Stop() // what the reader does between two reads takes what it takes
	return b.ReadCloser.Read(p)
}

// Close implements io.Closer.
func (b *layerBody) Close() error {
	b.silence.Stop()
	b.cancel(nil)
	return b.ReadCloser.Close()
}
