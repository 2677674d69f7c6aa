package gateway

import (
	"context"
	"errors"
	"net/http"
	"time"

	"shoal/mesh/gateway/accesslog"
	"shoal/mesh/gateway/traffic"
)

// invalidBackend is the cause of a backend's fixed response.
const invalidBackend = "the backend does not exist or is invalid: see the events of the Ingress or the conditions of the route"

// lastAttempt is the last use of an endpoint for a request.
type lastAttempt struct {
	endpoint *endpoint
	err      error
}

// log adds the line of a finished request. It never waits for the peer or a disk.
func (req *request) log(started time.Time) {
	l := req.rule.log
	if req.subrequest || !l.Wants(req.code, req.cause) {
		return
	}
	entry := accesslog.Entry{
		Request: req.r, URI: requestURI(req.r), Client: req.listener.client(req.r), ID: req.id,
		Started: started, Status: req.code, Bytes: req.sent, Cause: req.cause,
	}
	if e := req.attempt.endpoint; e != nil {
		entry.Endpoint = e.address
	}
	l.Add(&entry)
}

// causeOf explains the error of a backend request. It is empty if the response's text says all. Like classify, it quotes neither client nor backend.
func (req *request) causeOf(ctx context.Context, err error) string {
	switch {
	case errors.Is(err, errLarge):
		return errLarge.Error()
	case errors.Is(err, errBody):
		return errBody.Error()
	case errors.Is(err, errTraversal):
		return errTraversal.Error()
	case errors.Is(err, errNoEndpoint):
		return ""
	case errors.Is(err, errDial) && req.attempt.err != nil:
		err = req.attempt.err
	}
	f, known := classify(ctx, err, false)
	switch {
	case f.cause == traffic.Refused:
		return "the endpoint refused the connection"
	case f.cause == traffic.Timeout:
		return "the connection to the endpoint timed out"
	case !known || f.cause == traffic.NoResponse && errors.Is(err, context.DeadlineExceeded):
		return "the route's timeout expired"
	}
	return f.message
}

// noteCut records why a response ends early, unless the client has left.
func (req *request) noteCut(ctx context.Context, err error) {
	switch {
	case req.r.Context().Err() != nil:
	case ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded):
		req.cause = "the response was cut: the route's timeout expired"
	default:
		req.cause = "the response was cut: a connection broke"
	}
}

// logOwn logs a response that is sent before a request reaches its rule. The cause is empty for a success.
func (l *listener) logOwn(r *http.Request, of *rule, code int, cause string) {
	req := request{r: r, listener: l, rule: of, code: code, cause: cause, subrequest: asking(r) != nil}
	req.log(time.Now())
}

// CloseAccessLogs gives the peer a moment to read the last lines. Call it after Drain.
func (g *Gateway) CloseAccessLogs() { g.logs.Close() }
