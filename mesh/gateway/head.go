package gateway

import (
	"io"
	"net/http"
	"strconv"
)

// AppendTo appends the request line, the headers and a buffered body to b.
func (o *outgoing) AppendTo(b []byte) []byte {
	line := func(name, value string) {
		b = append(b, name...)
		b = append(b, ": "...)
		b = append(b, value...)
		b = append(b, "\r\n"...)
	}
	b = append(b, o.method...)
	b = append(b, ' ')
	b = append(b, o.uri()...)
	b = append(b, " HTTP/1.1\r\n"...)
	line("Host", o.host)
	for name, values := range o.header {
		if ours(name) {
			continue
		}
		for _, value := range values {
			line(name, value)
		}
	}
	o.from.each(line)
	if o.upgrade != "" {
		line("Connection", "Upgrade")
		line("Upgrade", o.upgrade)
	}
	switch {
	case o.length > 0 || o.length == 0 && o.method != http.MethodGet && o.method != http.MethodHead && o.header["Content-Length"] != nil:
		line("Content-Length", strconv.FormatInt(o.length, 10))
	case o.length < 0:
		line("Transfer-Encoding", "chunked")
	}
	b = append(b, "\r\n"...)
	return append(b, o.small...)
}

// ours reports whether a header is hop-by-hop, or is written by the gateway itself.
func ours(name string) bool {
	switch name {
	case "Connection", "Proxy-Connection", "Keep-Alive", "Proxy-Authenticate", "Proxy-Authorization", "Te", "Trailer", "Transfer-Encoding", "Upgrade",
		"Content-Length", "Expect", "Host", "Http2-Settings", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Forwarded-Port",
		"X-Real-Ip", "Forwarded",
		"Proxy": // CGI turns it into HTTP_PROXY (httpoxy)
		return true
	}
	return false
}

// Stream implements http1.Request.
func (o *outgoing) Stream() (body io.Reader, chunked bool) {
	if o.body == nil {
		return nil, false
	}
	return o.body, o.length < 0
}

// IsHead implements http1.Request.
func (o *outgoing) IsHead() bool { return o.method == http.MethodHead }
