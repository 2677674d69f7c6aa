package gateway

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"
	"time"

	"golang.org/x/time/rate"

	"shoal/mesh/gateway/table"
	"shoal/mesh/gateway/traffic"
)

// This file decides which requests are logged, and formats their lines. logqueue.go holds the lines until the peer reads them.

const (
	// A source without a full log gets so many lines for failed requests.
	failuresPerSecond = 10
	failureBurst      = 100

	// The limits of a line's fields, in bytes before escaping.
	maxLoggedPath = 1024
	maxLoggedText = 256
)

// invalidBackend is the cause of a backend's fixed response.
const invalidBackend = "the backend does not exist or is invalid: see the events of the Ingress or the conditions of the route"

// accessLog is a compiled table.AccessLog.
type accessLog struct {
	*table.AccessLog
	queue    *logQueue
	failures *rate.Limiter
}

// accessLog keeps the rate limit of a source across its rules and across tables.
func (m *maker) accessLog(from *table.AccessLog) *accessLog {
	if from == nil {
		return nil
	}
	limiter := m.made.failureRates[from.Source]
	if limiter == nil && m.last != nil {
		limiter = m.last.failureRates[from.Source]
	}
	if limiter == nil {
		limiter = rate.NewLimiter(failuresPerSecond, failureBurst)
	}
	m.made.failureRates[from.Source] = limiter
	return &accessLog{AccessLog: from, queue: m.gateway.logs, failures: limiter}
}

// lastAttempt is the last use of an endpoint for a request.
type lastAttempt struct {
	endpoint *endpoint
	err      error
}

// log adds the line of a finished request. It never waits for the peer or a disk.
func (req *request) log(started time.Time) {
	l := req.rule.log
	if l == nil || req.subrequest {
		return
	}
	// A denial is the access policy's purpose, and browsers get a 401 before each basic authentication.
	failed := req.cause != "" && req.code != http.StatusUnauthorized && req.code != http.StatusForbidden
	if !failed && !l.All {
		return
	}
	key := logKey{l.Source, failed}
	ended := time.Now()
	if !l.All && !l.failures.AllowN(ended, 1) {
		l.queue.drop(key, droppedByRate, ended)
		return
	}
	var buffer [512]byte
	l.queue.add(key, req.appendLine(appendEntryStart(buffer[:0], ended, failed), ended.Sub(started)), ended)
}

// appendEntryStart begins an entry of the CRI log format.
func appendEntryStart(line []byte, at time.Time, failed bool) []byte {
	line = at.UTC().AppendFormat(line, time.RFC3339Nano)
	if failed {
		return append(line, " stderr F "...)
	}
	return append(line, " stdout F "...)
}

// appendLine formats a request as logfmt. Only the headers that it names are logged, so a credential in any other cannot leak.
func (req *request) appendLine(line []byte, took time.Duration) []byte {
	r := req.r
	line = strconv.AppendInt(append(line, "status="...), int64(req.code), 10)
	line = appendField(line, " method=", r.Method, maxLoggedText)
	line = appendField(line, " host=", r.Host, maxLoggedText)
	line = appendField(line, " path=", withoutParameters(requestURI(r)), maxLoggedPath)
	line = req.listener.client(r).AppendTo(append(line, " client="...))
	line = appendField(line, " proto=", r.Proto, maxLoggedText)
	line = strconv.AppendInt(append(line, " bytes="...), req.sent, 10)
	tenths := int64(took / (100 * time.Microsecond))
	line = append(strconv.AppendInt(append(line, " ms="...), tenths/10, 10), '.', byte('0'+tenths%10))
	if e := req.attempt.endpoint; e != nil {
		line = appendField(line, " endpoint=", e.address, maxLoggedText)
	}
	line = appendField(line, " error=", req.cause, maxLoggedText)
	line = appendField(line, " id=", req.id, maxLoggedText)
	line = appendField(line, " referer=", loggedReferer(firstValue(r.Header["Referer"])), maxLoggedText)
	line = appendField(line, " agent=", firstValue(r.Header["User-Agent"]), maxLoggedText)
	return append(line, '\n')
}

func firstValue(values []string) string {
	if len(values) == 0 {
		return ""
	}
	return values[0]
}

// withoutParameters cuts a URL at its query or fragment, and at a parameter in its path such as ;jsessionid=.
func withoutParameters(url string) string {
	if end := strings.IndexAny(url, "?#;"); end >= 0 {
		return url[:end]
	}
	return url
}

// loggedReferer is a Referer without parameters. Browsers send no user information, so a URL that may have any is left out.
func loggedReferer(referer string) string {
	_, rest, absolute := strings.Cut(referer, "://")
	if authority, _, _ := strings.Cut(rest, "/"); !absolute || strings.Contains(authority, "@") {
		return ""
	}
	return withoutParameters(referer)
}

// appendField leaves out an empty value, and cuts a long one. The result is printable ASCII: a value that could pass for another field or
// line, or that a terminal would act on, is quoted as in Go.
func appendField(line []byte, key, value string, limit int) []byte {
	if value == "" {
		return line
	}
	line = append(line, key...)
	if len(value) > limit {
		value = value[:limit] + "..."
	}
	quote := false
	for i := range len(value) {
		switch c := value[i]; {
		case c < ' ' || c > '~' || c == '"' || c == '\\':
			return strconv.AppendQuoteToASCII(line, value)
		case c == ' ' || c == '=':
			quote = true
		}
	}
	if quote {
		return append(append(append(line, '"'), value...), '"')
	}
	return append(line, value...)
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
