package access

import (
	"fmt"
	"net/http"
	"strings"

	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/apiserver/pkg/endpoints/filters"
	"k8s.io/apiserver/pkg/endpoints/request"
)

// GuardKubelet lets those requests to a node's kubelet API through that their users may make: they are authenticated as at the API, by certificate or
// token, and need the rights to nodes/proxy, or to the part that they ask for. As there, requests are in the audit log, and open requests are closed
// when their credential is revoked or expires.
// https://kubernetes.io/docs/reference/access-authn-authz/kubelet-authn-authz/
func (c *Control) GuardKubelet(node string, kubelet http.Handler) http.Handler {
	always := func(*http.Request, *request.RequestInfo) bool { return true }
	known := filters.WithAudit(c.trackLongRunning(always, false, c.authorizeKubelet(node, kubelet)), c.audit.sink, c.audit.policy, isKubeletSession)
	unknown := filters.WithFailedAuthenticationAudit(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		http.Error(w, "Unauthorized", http.StatusUnauthorized)
	}), c.audit.sink, c.audit.policy)
	return filters.WithAuditInit(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := authenticator.WithAudiences(withUsedToken(r.Context()), c.config.Audiences)
		ctx = request.WithRequestInfo(ctx, &request.RequestInfo{
			IsResourceRequest: true, Path: r.URL.Path, Verb: kubeletVerbs[r.Method], APIVersion: "v1", Resource: "nodes",
			Subresource: kubeletParts(r.URL.Path)[0], Name: node,
		})
		answer, ok, err := c.AuthenticateRequest(r.WithContext(ctx))
		if err != nil || !ok || answer.User.GetName() == user.Anonymous {
			unknown.ServeHTTP(w, r.WithContext(ctx))
			return
		}
		known.ServeHTTP(w, r.WithContext(request.WithUser(ctx, answer.User)))
	}))
}

// authorizeKubelet lets users of whom it is known who they are do what they may.
func (c *Control) authorizeKubelet(node string, kubelet http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		who, _ := request.UserFrom(r.Context())
		var parts []string
		for _, part := range kubeletParts(r.URL.Path) {
			decision, _, err := c.authorizers.Authorize(r.Context(), authorizer.AttributesRecord{
				User: who, Verb: kubeletVerbs[r.Method], APIVersion: "v1", Resource: "nodes", Subresource: part, Name: node, ResourceRequest: true,
				Path: r.URL.Path,
			})
			if err != nil && decision != authorizer.DecisionAllow {
				c.config.Logger.Debug("could not authorize a request to the kubelet port", "user", who.GetName(), "path", r.URL.Path, "error", err)
			}
			if decision == authorizer.DecisionAllow {
				kubelet.ServeHTTP(w, r)
				return
			}
			parts = append(parts, part)
		}
		http.Error(w, fmt.Sprintf("Forbidden (user=%s, verb=%s, resource=nodes, subresource(s)=%v)", who.GetName(), kubeletVerbs[r.Method], parts),
			http.StatusForbidden)
	})
}

// isKubeletSession reports whether a request goes on until a side ends it: the audit log has its beginning and its end.
func isKubeletSession(r *http.Request, _ *request.RequestInfo) bool {
	root, _, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	switch root {
	case "exec", "attach", "portForward":
		return true
	}
	return r.URL.Query().Get("follow") == "true"
}

// kubeletVerbs are what methods ask for.
var kubeletVerbs = map[string]string{
	http.MethodPost: "create", http.MethodGet: "get", http.MethodPut: "update", http.MethodPatch: "patch", http.MethodDelete: "delete",
}

// kubeletParts are the subresources of the node of which the right to one suffices for a path.
func kubeletParts(path string) []string {
	root, _, _ := strings.Cut(strings.TrimPrefix(path, "/"), "/")
	switch root {
	case "stats", "metrics":
		return []string{root}
	case "logs":
		return []string{"log"}
	case "pods", "runningpods":
		return []string{"pods", "proxy"}
	case "healthz", "configz":
		return []string{root, "proxy"}
	}
	return []string{"proxy"}
}
