package fleet

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	authorizationv1 "k8s.io/api/authorization/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/component-base/metrics/legacyregistry"
	"k8s.io/component-base/metrics/testutil"

	"shoal/internal/testkit/polling"
)

// TestInformersWaitOutAnOutage isolates all peers for longer than an informer keeps a watch. No informer gets a 503 meanwhile, so none is backing off
// afterwards: new permissions apply on every peer at once.
func TestInformersWaitOutAnOutage(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		f := Open(dir, 1, peerLog)
		defer f.Close()
		if err := f.Grow(t.Context(), 4); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute)
		before := refusedRequests(t, "rolebindings")
		for _, m := range f.Machines() {
			f.Isolate(m, true)
		}
		time.Sleep(10 * time.Minute)
		if n := refusedRequests(t, "rolebindings") - before; n > 0 {
			t.Errorf("informers have asked in vain %.0f times", n)
		}
		for _, m := range f.Machines() {
			f.Isolate(m, false)
		}
		polling.Until(t, time.Second, time.Minute, "a write", func(ctx context.Context) error { return grant(ctx, f, "visitor") })
		for _, m := range f.Machines() {
			polling.Until(t, time.Second, 10*time.Second, "rights on "+m.Name, func(ctx context.Context) error {
				return granted(ctx, f, m, "visitor")
			})
		}
	})
}

// refusedRequests counts the 503 responses for a resource from all API servers in this process.
func refusedRequests(t *testing.T, resource string) (n float64) {
	families, err := legacyregistry.DefaultGatherer.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			if family.GetName() == "apiserver_request_total" && testutil.LabelsMatch(metric, map[string]string{"resource": resource, "code": "503"}) {
				n += metric.GetCounter().GetValue()
			}
		}
	}
	return n
}

func grant(ctx context.Context, f *Fleet, user string) error {
	client, err := f.Client(f.Machines()[0])
	if err != nil {
		return err
	}
	_, err = client.RbacV1().RoleBindings("default").Create(ctx, &rbacv1.RoleBinding{
		ObjectMeta: metav1.ObjectMeta{GenerateName: user},
		RoleRef:    rbacv1.RoleRef{Kind: "ClusterRole", Name: "cluster-admin"}, Subjects: []rbacv1.Subject{{Kind: "User", Name: user}},
	}, metav1.CreateOptions{})
	return err
}

func granted(ctx context.Context, f *Fleet, m *Machine, user string) error {
	client, err := f.Client(m)
	if err != nil {
		return err
	}
	review, err := client.AuthorizationV1().SubjectAccessReviews().Create(ctx, &authorizationv1.SubjectAccessReview{
		Spec: authorizationv1.SubjectAccessReviewSpec{
			User: user, ResourceAttributes: &authorizationv1.ResourceAttributes{Namespace: "default", Verb: "get", Resource: "pods"},
		},
	}, metav1.CreateOptions{})
	if err == nil && !review.Status.Allowed {
		return errors.New("it is not allowed")
	}
	return err
}
