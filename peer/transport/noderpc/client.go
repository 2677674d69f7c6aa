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

// Service is the name under which the peers' port carries these calls.
const Service = "shoal/node"

// GuestService carries the calls that guests may make, and no others: guests are refused at Service.
const GuestService = "shoal/guest"

// maxMessage bounds what one peer accepts from another.
const maxMessage = 8 << 20

// ErrUnknownCall means that the peer is of a version that does not know what it was asked.
var ErrUnknownCall = errors.New("the peer is an older version that does not support this request")

// Client calls the nodes of other peers over kept connections.
type Client struct {
	http *http.Client
	dial func(ctx context.Context, peerID string) (net.Conn, error)
}

// NewClient makes a client that reaches a service of a peer, by its ID, with dial.
func NewClient(dial func(ctx context.Context, peerID, service string) (net.Conn, error)) *Client {
	return newClient(dial, Service)
}

// NewGuestClient makes the client of a guest, whose calls go to GuestService.
func NewGuestClient(dial func(ctx context.Context, peerID, service string) (net.Conn, error)) *Client {
	return newClient(dial, GuestService)
}

func newClient(dial func(ctx context.Context, peerID, service string) (net.Conn, error), service string) *Client {
	toNode := func(ctx context.Context, peerID string) (net.Conn, error) { return dial(ctx, peerID, service) }
	return &Client{dial: toNode, http: &http.Client{Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			peerID, _, err := net.SplitHostPort(address) // URLs have a peer ID for a host
			if err != nil {
				return nil, err
			}
			return toNode(ctx, peerID)
		},
		MaxIdleConnsPerHost: 4,
		IdleConnTimeout:     time.Minute,
	}}}
}

// Post asks a peer and decodes its answer. What the peer answers instead, a refusal or that it does not know the path, is the error's text.
func (c *Client) Post(ctx context.Context, peerID, path string, body, answer any) error {
	request, err := post(ctx, peerID, path, body)
	if err != nil {
		return err
	}
	return c.send(request, answer)
}

// RoundTrip implements http.RoundTripper, for requests that are forwarded as they are. The host of the URL is a peer ID.
func (c *Client) RoundTrip(request *http.Request) (*http.Response, error) {
	return c.http.Transport.RoundTrip(request)
}

func post(ctx context.Context, peerID, path string, body any) (*http.Request, error) {
	encoded, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	return http.NewRequestWithContext(ctx, http.MethodPost, "http://"+peerID+path, bytes.NewReader(encoded))
}

func (c *Client) send(request *http.Request, answer any) error {
	response, err := c.http.Do(request)
	if err != nil {
		return err
	}
	content, err := read(response)
	if err != nil {
		return err
	}
	return decode(response.StatusCode, content, answer)
}

func read(response *http.Response) ([]byte, error) {
	defer response.Body.Close()
	return io.ReadAll(io.LimitReader(response.Body, maxMessage))
}

// decode takes an answer, or an error that was told instead.
func decode(status int, content []byte, answer any) error {
	switch status {
	case http.StatusOK:
		return json.Unmarshal(content, answer)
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
		// A caller that has gone needs no answer.
		_ = json.NewEncoder(w).Encode(out)
	}
}
