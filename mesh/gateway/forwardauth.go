package gateway

import (
	"context"
	"io"
	"maps"
	"net/http"
	"net/textproto"
	"net/url"
	"slices"

	"shoal/mesh/gateway/login"
	"shoal/mesh/gateway/table"
)

// framing lists the headers that describe a single message and must not be copied to another.
var framing = []string{"Host", "Content-Length", "Content-Type", "Content-Encoding", "Transfer-Encoding", "Connection", "Keep-Alive", "Upgrade",
	"Date"}

// forward authenticates a request as the Gateway API's ExternalAuth filter specifies.
func (x *external) forward(ctx context.Context, req *request) *refusal {
	at, err := url.Parse(x.URL)
	if err != nil {
		return &refusal{code: http.StatusInternalServerError, text: "the URL of the authentication service is invalid"}
	}
	from, _ := req.from()
	from.host = req.r.Host // the host that was routed, whatever a proxy reports
	o := &outgoing{method: req.r.Method, host: req.r.Host, header: http.Header{}, from: from}
	o.url = &url.URL{Path: at.Path + req.r.URL.Path, RawPath: at.EscapedPath() + req.r.URL.EscapedPath(), RawQuery: req.r.URL.RawQuery}
	has := login.WithoutCookies(withoutClaims(withoutNamed(req.r.Header), false, nil))
	for _, name := range append([]string{"Authorization"}, x.Ask...) {
		if name = textproto.CanonicalMIMEHeaderKey(name); has[name] != nil && name != "Content-Length" {
			o.header[name] = has[name]
		}
	}
	response, err := x.backend.askAny(ctx, o)
	if err != nil {
		req.listener.gateway.log.Debug("external authentication failed", "backend", x.Backend, "error", err)
		return &refusal{code: http.StatusInternalServerError, text: "the authentication service is unreachable"}
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(io.LimitReader(response.Body, judgeBody)) // the status decides, even if the body is truncated
	header := maps.Clone(withoutNamed(response.Header))
	if response.StatusCode != http.StatusOK {
		for _, name := range []string{"Content-Length", "Transfer-Encoding", "Connection", "Keep-Alive"} {
			delete(header, name)
		}
		return &refusal{code: max(response.StatusCode, http.StatusOK), headers: header, body: body}
	}
	if len(x.Pass) > 0 {
		req.addAuthEdit(x.passed(header))
		return nil
	}
	all := external{External: &table.External{}}
	for name := range header {
		if !slices.Contains(framing, name) {
			all.Pass = append(all.Pass, name)
		}
	}
	req.addAuthEdit(all.passed(header))
	return nil
}
