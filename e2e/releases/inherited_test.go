package releases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/up"
	"shoal/internal/testkit/polling"
	"shoal/peer/api/apitest"
)

// The first deployment has the flags that give the stage what version 0.6 gave it without them.
func TestDeployedStageSharesOnlyOnPurpose(t *testing.T) {
	a := newApp(t)
	staging := (&app{T: t, namespace: a.namespace + "-staging"}).as("admin", "system:masters")
	files := map[string]string{"compose.staging.yaml": "services: {web: {}}", "db.env": "DB_PASSWORD=live", "compose.yaml": `
services: {web: {image: good, pull_policy: never, env_file: db.env, x-shoal: {url: "http://kept.example", port: 80}}}`}
	production := a.checkout(files)
	a.run(deploying(production), true)
	stage := production
	stage.Stage = "staging"
	staging.run(deploying(stage), false, "would share the URL kept.example/", "would share the file ./db.env (DB_PASSWORD)")
	allowed := stage
	allowed.Allow = []string{"same-url", "shared-resource"}
	staging.run(deploying(allowed), true, "shares the URL")
	template := staging.get("deployments/web", "spec:template")
	staging.run(deploying(stage), false, "stage staging would share the URL", "to compose.staging.yaml")

	files["compose.staging.yaml"] = `services: {web: {env_file: db.env, x-shoal: {url: "http://kept.example"}}}`
	a.checkout(files)
	if out := staging.run(deploying(stage), true); strings.Contains(out, "staging shares") {
		t.Errorf("what the stage's file names is still reported:\n%s", out)
	}
	staging.want("deployments/web", "spec:template", template)
	staging.run(&up.DownCommand{Project: stage}, true)
	a.run(&up.DownCommand{Project: production}, true)
}

func TestPreviewFollowsRoles(t *testing.T) {
	owner, ci := newParent(t)
	owner.create(binding("dev", "ClusterRole", "edit", "dev"))
	p := ci.open("pr-1", time.Hour)
	owner.lead()
	await := func(want string) {
		t.Helper()
		polling.Soon(t, "the permissions are "+want, func(context.Context) error {
			got := fmt.Sprint(p.may("ci", "create", "pods"), p.may("dev", "create", "pods"),
				p.may("dev", "list", "pods"), p.may("new", "list", "pods"))
			if got != want {
				return errors.New(got)
			}
			return nil
		})
	}
	await("true true true false")
	owner.delete("rolebindings/dev")
	owner.create(binding("dev", "ClusterRole", "view", "dev"), binding("new", "ClusterRole", "view", "new"))
	await("true false true true")
}

func TestPreviewDeletionSkipsUnreachableNodes(t *testing.T) {
	owner, ci := newParent(t)
	p := ci.open("pr-1", time.Hour)
	cluster.Account(t, p.namespace)
	pods := admin.CoreV1().Pods(p.namespace)
	for name, ready := range map[string]corev1.ConditionStatus{"preview-up": corev1.ConditionTrue, "preview-down": corev1.ConditionUnknown} {
		meta := metav1.ObjectMeta{Name: name}
		node := &corev1.Node{ObjectMeta: meta, Status: corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}}
		apitest.Must(admin.CoreV1().Nodes().Create(t.Context(), node, metav1.CreateOptions{}))(t)
		t.Cleanup(func() {
			apitest.Must(0, admin.CoreV1().Nodes().Delete(context.Background(), name, metav1.DeleteOptions{}))(t)
			_ = pods.Delete(context.Background(), name, *metav1.NewDeleteOptions(0)) // one is gone
		})
		pod := &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{NodeName: name, Containers: []corev1.Container{{Name: "a", Image: "a"}}}}
		polling.Soon(t, "the pod is admitted", func(ctx context.Context) error {
			_, err := pods.Create(ctx, pod, metav1.CreateOptions{})
			return err
		})
		apitest.Must(0, pods.Delete(t.Context(), name, metav1.DeleteOptions{}))(t) // the namespace controller's part
	}
	apitest.Must(0, ci.DeletePreview(t.Context(), p.namespace))(t)
	ctx, stop := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() { service.ExpirePreviews(ctx); close(stopped) }()
	defer func() { stop(); <-stopped }()
	polling.Soon(t, "only the reachable node's pod remains", func(ctx context.Context) error {
		list, err := pods.List(ctx, metav1.ListOptions{})
		if err == nil && !slices.EqualFunc(list.Items, []string{"preview-up"}, func(pod corev1.Pod, name string) bool { return pod.Name == name }) {
			err = fmt.Errorf("there are %d pods", len(list.Items))
		}
		return err
	})
	owner.lead()
	ci.awaitPreviews()
}
