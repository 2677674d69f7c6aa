// Package control is the client for the control API of peer-gateway: HTTP over a Unix socket, which only its owner may open because routing tables
// contain private keys.
//
//	PUT  /table     replace the routing table; returns the report
//	GET  /report    the report
//	GET  /metrics   Prometheus metrics
//	GET  /failures  the endpoints that fail
//	GET  /server-errors   the endpoints that respond with 5xx
//	GET  /requests  the requests of the last hour by minute, for the rules whose names have a ?prefix=
//	POST /login-failures  the failed OIDC logins since the last call
//	POST /overload  wait until connections are refused at the limit; returns the refusals since the last call
//	POST /access-logs     the access logs, as a stream of table.LogBatch
//	POST /drain     stop listening and exit after the last connection, or after ?within=30s
package control

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"time"

	"shoal/mesh/gateway/table"
	"shoal/mesh/gateway/traffic"
)

// ErrRefused means that the gateway is running but refuses this table. The previous table stays in effect. The error's text gives the reason.
var ErrRefused = errors.New("the gateway refuses the table")

// Client talks to one gateway process. It is safe for concurrent use.
type Client struct {
	http http.Client
}

// New returns a client for the gateway that listens on socket. It does not connect yet.
func New(socket string) *Client {
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}
	return &Client{http: http.Client{Transport: &http.Transport{DialContext: dial, IdleConnTimeout: time.Minute}}}
}

// Apply sends a table and returns the gateway's report. Addresses that could not be bound appear in the report, and are not an error.
func (c *Client) Apply(ctx context.Context, t *table.Table) (*table.Report, error) {
	body, err := json.Marshal(t)
	if err != nil {
		return nil, err
	}
	return c.report(ctx, http.MethodPut, "/table", body)
}

// Report returns the gateway's current status.
func (c *Client) Report(ctx context.Context) (*table.Report, error) {
	return c.report(ctx, http.MethodGet, "/report", nil)
}

// Metrics returns the counters in Prometheus' text format.
func (c *Client) Metrics(ctx context.Context) ([]byte, error) {
	return c.ask(ctx, http.MethodGet, "/metrics", nil)
}

// LoginFailures returns the failed OIDC logins since the last call.
func (c *Client) LoginFailures(ctx context.Context) (failures []table.LoginFailure, err error) {
	answer, err := c.ask(ctx, http.MethodPost, "/login-failures", nil)
	if err == nil {
		err = json.Unmarshal(answer, &failures)
	}
	return failures, err
}

// AwaitOverload waits until the gateway has refused connections at its limit, or drains.
func (c *Client) AwaitOverload(ctx context.Context) (overload table.Overload, err error) {
	response, err := c.ask(ctx, http.MethodPost, "/overload", nil)
	if err == nil {
		err = json.Unmarshal(response, &overload)
	}
	return overload, err
}

// Failures returns the endpoints that fail.
func (c *Client) Failures(ctx context.Context) (failures []traffic.Failure, err error) {
	response, err := c.ask(ctx, http.MethodGet, "/failures", nil)
	if err == nil {
		err = json.Unmarshal(response, &failures)
	}
	return failures, err
}

// ServerErrors returns the endpoints that respond with errors.
func (c *Client) ServerErrors(ctx context.Context) (counts []traffic.ServerErrors, err error) {
	response, err := c.ask(ctx, http.MethodGet, "/server-errors", nil)
	if err == nil {
		err = json.Unmarshal(response, &counts)
	}
	return counts, err
}

// Requests returns the last hour of the rules whose names have one of the prefixes.
func (c *Client) Requests(ctx context.Context, prefixes []string) (minutes []traffic.Minute, err error) {
	response, err := c.ask(ctx, http.MethodGet, "/requests?"+url.Values{"prefix": prefixes}.Encode(), nil)
	if err == nil {
		err = json.Unmarshal(response, &minutes)
	}
	return minutes, err
}

// Drain tells the gateway to release its addresses and to exit after its last connection, or after within at the latest. Drain returns
// immediately. A successor that already has the same table gets all new connections.
func (c *Client) Drain(ctx context.Context, within time.Duration) error {
	_, err := c.ask(ctx, http.MethodPost, "/drain?within="+url.QueryEscape(within.String()), nil)
	return err
}

// Close closes idle connections to the gateway.
func (c *Client) Close() { c.http.CloseIdleConnections() }

func (c *Client) report(ctx context.Context, method, path string, body []byte) (*table.Report, error) {
	answer, err := c.ask(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	report := new(table.Report)
	if err := json.Unmarshal(answer, report); err != nil {
		return nil, fmt.Errorf("the gateway's report: %w", err)
	}
	return report, nil
}

func (c *Client) ask(ctx context.Context, method, path string, body []byte) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, method, "http://gateway"+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	switch {
	case err != nil:
		return nil, err
	case response.StatusCode == http.StatusUnprocessableEntity:
		return nil, fmt.Errorf("%w: %s", ErrRefused, bytes.TrimSpace(answer))
	case response.StatusCode != http.StatusOK:
		return nil, fmt.Errorf("the gateway responded with %s: %s", response.Status, bytes.TrimSpace(answer))
	}
	return answer, nil
}
