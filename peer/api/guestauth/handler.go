package guestauth

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	utilnet "k8s.io/apimachinery/pkg/util/net"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// Before sees requests once they are authorized. It records each Secret before next serves the Secret to a guest, and removes users' credentials
// from the requests that next forwards to a guest's kubelet API.
func (g *Guests) Before(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		info, known := request.RequestInfoFrom(r.Context())
		if !known || info.APIGroup != "" {
			next.ServeHTTP(w, r)
			return
		}
		who, _ := request.UserFrom(r.Context())
		switch node, isGuest := nameOf(who); {
		case isGuest && info.Resource == "secrets":
			if err := g.records.NoteServedSecret(r.Context(), node, info.Namespace, info.Name); err != nil {
				responsewriters.InternalError(w, r, fmt.Errorf("record that the guest is served the Secret: %w", err))
				return
			}
		case info.Resource == "pods" && slices.Contains([]string{"exec", "attach", "portforward"}, info.Subresource):
			r = withoutCredentials(r) // no node needs them
		case info.Resource == "nodes" && info.Subresource == "proxy":
			_, name, _, _ := utilnet.SplitSchemeNamePort(info.Name)
			if toGuest, err := g.isGuest(r.Context(), name); toGuest || err != nil {
				r = withoutCredentials(r)
			}
		}
		next.ServeHTTP(w, r)
	})
}

// withoutCredentials removes what upstream's authentication leaves in a request: cookies, and a token among the WebSocket subprotocols if a client
// certificate was accepted first.
func withoutCredentials(r *http.Request) *http.Request {
	const header = "Sec-Websocket-Protocol"
	r = r.Clone(r.Context())
	protocols := slices.DeleteFunc(strings.Split(strings.Join(r.Header.Values(header), ","), ","), func(protocol string) bool {
		return protocol == "" || strings.Contains(protocol, "bearer.authorization")
	})
	for _, name := range []string{header, "Cookie", "Proxy-Authorization"} {
		r.Header.Del(name)
	}
	if len(protocols) > 0 {
		r.Header.Set(header, strings.TrimSpace(strings.Join(protocols, ",")))
	}
	return r
}
