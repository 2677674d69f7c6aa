package logapi

import (
	"errors"
	"fmt"
	"slices"
)

// A query reads access logs instead of container logs if its targets are routes.

// AnyRoute is the kind of a target that matches routes of all kinds, by their name or their Compose service. Without a name it matches all routes.
const AnyRoute = "Route"

// RouteKinds are the kinds that have access logs.
var RouteKinds = []string{"Ingress", "HTTPRoute", "GRPCRoute"}

// An access log is a Source whose Pod is "kind/NAME", which no real pod can be named. These are its containers.
const (
	// Errors has the requests that the gateway itself failed.
	Errors = "errors"
	// Requests has all others, if the route asks for that.
	Requests = "requests"
)

// IsRoute reports whether the target selects access logs.
func (t Target) IsRoute() bool { return t.Kind == AnyRoute || slices.Contains(RouteKinds, t.Kind) }

// Access reports whether a valid query reads access logs.
func (q *Query) Access() bool { return slices.ContainsFunc(q.Targets, Target.IsRoute) }

func (q *Query) validateAccess() error {
	switch {
	case !q.Access():
		return nil
	case slices.ContainsFunc(q.Targets, func(t Target) bool { return !t.IsRoute() }):
		return errors.New("access logs and the logs of containers need separate searches")
	case q.Selector != "":
		return errors.New("--selector selects pods, and does not apply to access logs")
	case q.Container != "" && q.Container != Errors && q.Container != Requests:
		return fmt.Errorf("an access log has no part %.100q: use %s or %s", q.Container, Errors, Requests)
	}
	return nil
}

// Names reports whether a target names a route, which has a Compose service or "".
func (t Target) Names(route Target, service string) bool {
	if t.Kind != AnyRoute {
		return t.Kind == route.Kind && t.Name == route.Name
	}
	return t.Name == "" || t.Name == route.Name || service != "" && (service == t.Name || service == t.Service)
}
