package api

import (
	"net/http"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/endpoints/request"

	"shoal/internal/logapi"
	"shoal/placement"
)

// ServeLogs sets the handler of the API group logs.shoal.io.
func (s *Server) ServeLogs(logs http.Handler) { s.logs.Store(&logs) }

// orLogQuery makes log queries long-running: they have no timeout, hold no seat of priority and fairness, and end when their user is revoked.
func orLogQuery(isLong request.LongRunningRequestCheck) request.LongRunningRequestCheck {
	return func(r *http.Request, info *request.RequestInfo) bool {
		return info.APIGroup == logapi.Group || isLong(r, info)
	}
}

// logRoles let every user post a query. That grants nothing: the handler requires get on pods/log.
func logRoles() []placement.Object {
	name := metav1.ObjectMeta{Name: "shoal:logs"}
	return []placement.Object{
		&rbacv1.ClusterRole{ObjectMeta: name, Rules: []rbacv1.PolicyRule{
			{APIGroups: []string{logapi.Group}, Resources: []string{logapi.Resource}, Verbs: []string{"create"}},
		}},
		&rbacv1.ClusterRoleBinding{
			ObjectMeta: name, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: name.Name},
			Subjects: []rbacv1.Subject{{APIGroup: rbacv1.GroupName, Kind: rbacv1.GroupKind, Name: user.AllAuthenticated}},
		},
	}
}
