package api_test

import (
	"context"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/podexec"
	"shoal/internal/testkit/polling"
)

// The pod does not exist, so an admitted request ends with NotFound.
func TestExecAloneGivesNoRoot(t *testing.T) {
	const name, ns = "only-exec", metav1.NamespaceDefault
	meta := metav1.ObjectMeta{Name: name}
	must(admin.RbacV1().Roles(ns).Create(t.Context(), &rbacv1.Role{
		ObjectMeta: meta, Rules: []rbacv1.PolicyRule{{APIGroups: []string{""}, Resources: []string{"pods/exec"}, Verbs: []string{"create"}}},
	}, metav1.CreateOptions{}))(t)
	must(admin.RbacV1().RoleBindings(ns).Create(t.Context(), &rbacv1.RoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: name}, Subjects: []rbacv1.Subject{{Kind: rbacv1.UserKind, Name: name}},
	}, metav1.CreateOptions{}))(t)
	t.Cleanup(func() {
		_ = admin.RbacV1().RoleBindings(ns).Delete(context.Background(), name, metav1.DeleteOptions{})
		_ = admin.RbacV1().Roles(ns).Delete(context.Background(), name, metav1.DeleteOptions{})
	})
	user := must(kubernetes.NewForConfig(must(shared.Remote(name))(t)))(t)
	exec := func(client kubernetes.Interface, command []string) error {
		request := client.CoreV1().RESTClient().Post().Namespace(ns).Resource("pods").Name("absent").SubResource("exec").Param("stdout", "true")
		for _, word := range command {
			request.Param("command", word)
		}
		return request.Do(t.Context()).Error()
	}
	polling.Soon(t, "the role applies", func(context.Context) error {
		if err := exec(user, []string{"id"}); !apierrors.IsNotFound(err) {
			return err
		}
		return nil
	})
	for request, root := range map[podexec.Request]bool{
		{Op: podexec.Exec, Dir: "/"}: false, {Op: podexec.Attach}: false,
		{Op: podexec.Exec, User: "0"}: true, {Op: podexec.Read}: true, {Op: podexec.Write}: true, {Op: podexec.Extract}: true, {Op: "newer"}: true,
	} {
		err := exec(user, request.Command("id"))
		if root && (!apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "to create pods")) || !root && !apierrors.IsNotFound(err) {
			t.Errorf("%+v: %v", request, err)
		}
		if err := exec(admin, request.Command("id")); !apierrors.IsNotFound(err) {
			t.Errorf("%+v of an administrator: %v", request, err)
		}
	}
}
