package api_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/consensus/consensustest"
	"shoal/internal/testkit/polling"
)

// In a test cluster, the authorizer's informer never has a binding before the lag has passed.
func TestInformersLag(t *testing.T) {
	bindings := must(kubernetes.NewForConfig(shared.Server.Loopback()))(t).RbacV1().ClusterRoleBindings()
	for range 5 {
		begun := time.Now()
		name := fmt.Sprint("lagging-", begun.UnixNano())
		user := must(kubernetes.NewForConfig(shared.Server.LoopbackAs(name)))(t)
		must(bindings.Create(t.Context(), &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"},
			Subjects:   []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: name}},
		}, metav1.CreateOptions{}))(t)
		polling.Soon(t, "the user may delete the binding", func(ctx context.Context) error {
			return user.RbacV1().ClusterRoleBindings().Delete(ctx, name, metav1.DeleteOptions{})
		})
		if took := time.Since(begun); took < consensustest.Lag {
			t.Errorf("the binding applied after %s", took)
		}
	}
}
