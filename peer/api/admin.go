package api

import (
	"net/http"
	"strings"
	"sync/atomic"

	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/peer/api/access"
)

// mounted is a handler for the paths under a prefix.
type mounted struct {
	prefix  string
	handler http.Handler
	// longRunning selects the requests that have no timeout.
	longRunning func(*http.Request) bool
}

// ServeAdmin serves the paths below prefix with handler, after authentication, audit and authorization.
func (s *Server) ServeAdmin(prefix string, handler http.Handler, longRunning func(*http.Request) bool) {
	s.admin.Store(&mounted{prefix + "/", handler, longRunning})
}

func (s *Server) isLongAdminRequest(r *http.Request) bool {
	m := s.admin.Load()
	return m != nil && strings.HasPrefix(r.URL.Path, m.prefix) && m.longRunning(r)
}

// IsAdministrator reports whether a request's user, after impersonation, may impersonate all users, as with the ClusterRole cluster-admin. The
// permission for the request's path would not do: monitoring roles commonly allow every non-resource URL.
func (s *Server) IsAdministrator(r *http.Request) bool {
	who, known := request.UserFrom(r.Context())
	return known && s.May(r.Context(), access.Administration(who))
}

func beforeAdmin(admin *atomic.Pointer[mounted], others http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if m := admin.Load(); m != nil && strings.HasPrefix(r.URL.Path, m.prefix) {
			m.handler.ServeHTTP(w, r)
			return
		}
		others.ServeHTTP(w, r)
	})
}
