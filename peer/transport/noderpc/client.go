package noderpc

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net"
	"net/http"
	"time"
)

// Service is the service of the peer port that carries these calls.
const Service = "shoal/node"

// GuestService carries the calls that guests may make, and no others: guests are refused at Service.
const GuestService = "shoal/guest"

// maxMessage bounds the size of a request or a response.
const maxMessage = 8 << 20

// ErrUnknownCall means that the peer does not serve the path: it is a witness, or runs a version before the one that added the path.
var ErrUnknownCall = errors.New("the peer does not serve this request: it is a witness, or runs an older version")

// Client calls the nodes of other peers over persistent connections.
type Client struct {
	http *http.Client
}

// NewClient returns a client. dial connects to a service of the peer with an ID.
func NewClient(dial func(ctx context.Context, peerID, service string) (net.Conn, error)) *Client {
	return newClient(dial, Service)
}

// NewGuestClient returns the client of a guest, whose calls go to GuestService.
func NewGuestClient(dial func(ctx context.Context, peerID, service string) (net.Conn, error)) *Client {
	return newClient(dial, GuestService)
}

func newClient(dial func(ctx context.Context, peerID, service string) (net.Conn, error), service string) *Client {
	return &Client{http: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			peerID, _, err := net.SplitHostPort(address) // the host of a URL is a peer ID
			if err != nil {
				return nil, err
			}
			return dial(ctx, peerID, service)
		},
		MaxIdleConnsPerHost: 4,
		IdleConnTimeout:     time.Minute,
	}}}
}

// Post sends a request to a peer, and decodes the response into result. A refusal becomes the error's text, and an unknown path ErrUnknownCall.
func (c *Client) Post(ctx context.Context, peerID, path string, body, result any) error {
	encoded, err := json.Marshal(body)
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+peerID+path, bytes.NewReader(encoded))
	if err != nil {
		return err
	}
	return c.send(request, result)
}

// RoundTrip implements http.RoundTripper, for requests that are forwarded as they are. The host of the URL is a peer ID.
func (c *Client) RoundTrip(request *http.Request) (*http.Response, error) {
	return c.http.Transport.RoundTrip(request)
}

func (c *Client) send(request *http.Request, result any) error {
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	content, err := read(response)
	if err != nil {
		return err
	}
	return decode(response.StatusCode, content, result)
}

func read(response *http.Response) ([]byte, error) {
	defer response.Body.Close()
	return io.ReadAll(io.LimitReader(response.Body, maxMessage))
}

// decode unmarshals a successful response, or returns the error that the peer sent.
func decode(status int, content []byte, result any) error {
	switch status {
	case http.StatusOK:
		return json.Unmarshal(content, result)
	case http.StatusNotFound:
		return ErrUnknownCall
	default:
		return errors.New(string(bytes.TrimSpace(content)))
	}
}

// Handler serves one path: a JSON body in, a JSON body out.
func Handler[In, Out any](handle func(r *http.Request, in In) (Out, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		var in In
		if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxMessage)).Decode(&in); err != nil {
			http.Error(w, "unreadable request: "+err.Error(), http.StatusBadRequest)
			return
		}
		out, err := handle(r, in)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		// A write fails only if the caller has disconnected.
		_ = json.NewEncoder(w).Encode(out)
	}
}
