package accesslog

import (
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"
)

// The limits of a line's fields, in bytes before escaping.
const (
	maxLoggedPath = 1024
	maxLoggedText = 256
)

// Entry is a finished request.
type Entry struct {
	Request *http.Request
	// URI is the path and query as the client wrote them.
	URI string
	// Client is the client's address, also behind trusted proxies.
	Client netip.Addr
	// ID is the X-Request-ID that the gateway generated, if any.
	ID      string
	Started time.Time
	Status  int
	// Bytes is the size of the response body that was sent.
	Bytes int64
	// Endpoint is the address that was tried last, if any.
	Endpoint string
	// Cause is why the gateway itself responded with an error, or cut the response.
	Cause string
}

// appendEntryStart begins an entry of the CRI log format.
func appendEntryStart(line []byte, at time.Time, failed bool) []byte {
	line = at.UTC().AppendFormat(line, time.RFC3339Nano)
	if failed {
		return append(line, " stderr F "...)
	}
	return append(line, " stdout F "...)
}

// appendLine formats an entry as logfmt. Only the headers that it names are logged, so a credential in any other cannot leak.
func (e *Entry) appendLine(line []byte, ended time.Time) []byte {
	r := e.Request
	line = strconv.AppendInt(append(line, "status="...), int64(e.Status), 10)
	line = appendField(line, " method=", r.Method, maxLoggedText)
	line = appendField(line, " host=", r.Host, maxLoggedText)
	line = appendField(line, " path=", withoutParameters(e.URI), maxLoggedPath)
	line = e.Client.AppendTo(append(line, " client="...))
	line = appendField(line, " proto=", r.Proto, maxLoggedText)
	line = strconv.AppendInt(append(line, " bytes="...), e.Bytes, 10)
	tenths := int64(ended.Sub(e.Started) / (100 * time.Microsecond))
	line = append(strconv.AppendInt(append(line, " ms="...), tenths/10, 10), '.', byte('0'+tenths%10))
	line = appendField(line, " endpoint=", e.Endpoint, maxLoggedText)
	line = appendField(line, " error=", e.Cause, maxLoggedText)
	line = appendField(line, " id=", e.ID, maxLoggedText)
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
