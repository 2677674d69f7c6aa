package clients

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"shoal/sim/history"
)

// requestTimeout is the default timeout of a request. The outcome of a write that times out is unknown.
const requestTimeout = 6 * time.Second

// API is one client's connection to one peer. It uses plain HTTP because client-go retries requests, and a history must record every attempt.
type API struct {
	peer    string
	base    string
	http    *http.Client
	timeout time.Duration
}

// NewAPI returns an API with its own connection pool.
func NewAPI(peer string, config *rest.Config, http2 bool) (*API, error) {
	tlsConfig, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, err
	}
	timeout := cmp.Or(config.Timeout, requestTimeout)
	transport := &http.Transport{
		TLSClientConfig: tlsConfig, DialContext: config.Dial, ForceAttemptHTTP2: http2, TLSHandshakeTimeout: timeout,
		MaxIdleConnsPerHost: 2, DisableCompression: true,
	}
	if !http2 {
		tlsConfig.NextProtos = []string{"http/1.1"}
		transport.TLSNextProto = map[string]func(string, *tls.Conn) http.RoundTripper{}
	} else {
		// Detect a dead host within the request timeout.
		transport.HTTP2 = &http.HTTP2Config{SendPingTimeout: timeout / 2, PingTimeout: timeout / 2}
	}
	return &API{peer: peer, base: config.Host, http: &http.Client{Transport: transport}, timeout: timeout}, nil
}

// Close closes idle connections.
func (a *API) Close() { a.http.CloseIdleConnections() }

// statusError is a response with a status other than 2xx.
type statusError struct {
	code   int
	status metav1.Status
}

func (r *statusError) Error() string {
	return fmt.Sprintf("%d %s: %s", r.code, r.status.Reason, r.status.Message)
}

// request sends a request and returns the response body. The error is a *statusError or comes from the transport.
func (a *API) request(ctx context.Context, method, path string, body any) (io.ReadCloser, error) {
	var content io.Reader
	if body != nil {
		text, err := json.Marshal(body)
		if err != nil {
			return nil, err
		}
		content = bytes.NewReader(text)
	}
	request, err := http.NewRequestWithContext(ctx, method, a.base+path, content)
	if err != nil {
		return nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	request.Header.Set("Accept", "application/json")
	response, err := a.http.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode < 300 {
		return response.Body, nil
	}
	defer response.Body.Close()
	refused := &statusError{code: response.StatusCode}
	text, err := io.ReadAll(io.LimitReader(response.Body, 1<<20))
	if err == nil && json.Unmarshal(text, &refused.status) != nil {
		refused.status.Message = string(text)
	}
	return nil, refused
}

// Do sends a request with a timeout and reads the whole response.
func (a *API) Do(ctx context.Context, method, path string, body any) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	response, err := a.request(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	defer response.Close()
	return io.ReadAll(response)
}

// recordError sets an operation's outcome from its error. A 503 guarantees that the request had no effect, and the checkers verify that.
func recordError(op *history.Operation, err error) {
	op.Error = err.Error()
	var refused *statusError
	var network *net.OpError
	switch {
	case errors.As(err, &refused):
		op.Outcome, op.Failure = classify(op, refused)
	case errors.As(err, &network) && network.Op == "dial":
		op.Outcome, op.Failure = history.Failed, history.Refused
	default:
		op.Outcome = history.Unknown
	}
}

func classify(op *history.Operation, refused *statusError) (history.Outcome, history.Failure) {
	switch refused.status.Reason {
	case metav1.StatusReasonAlreadyExists:
		return history.Failed, history.Exists
	case metav1.StatusReasonConflict:
		return history.Failed, history.Conflict
	case metav1.StatusReasonExpired, metav1.StatusReasonGone:
		return history.Failed, history.Expired
	case metav1.StatusReasonNotFound:
		if details := refused.status.Details; details != nil && details.Kind != "namespaces" && op.Kind != history.List {
			return history.Failed, history.Absent
		}
		return history.Failed, history.Refused
	}
	if refused.code >= 500 && refused.code != http.StatusServiceUnavailable {
		return history.Unknown, ""
	}
	return history.Failed, history.Refused
}

// parseRevision reads a resourceVersion.
func parseRevision(text string) (int64, error) {
	revision, err := strconv.ParseInt(text, 10, 64)
	if err != nil || revision <= 0 {
		return 0, fmt.Errorf("resourceVersion %q is none of ours", text)
	}
	return revision, nil
}
