package releases

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/hostdata"
	"shoal/peer/api/apitest"
	"shoal/peer/wire/releaseapi"
)

// The release has the objects that the client of version 0.5 made for the role edit, which did not see the nodes.
func TestPipelineOf05ChangesNothing(t *testing.T) {
	const corpus = "../../cli/client/compose/testdata/corpus/pipeline"
	a := newApp(t)
	ctx := t.Context()
	for _, name := range []string{"pipeline-a", "pipeline-b"} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		apitest.Must(admin.CoreV1().Nodes().Create(ctx, node, metav1.CreateOptions{}))(t)
		t.Cleanup(func() {
			apitest.Must(0, admin.CoreV1().Nodes().Delete(context.Background(), name, metav1.DeleteOptions{}))(t)
		})
	}
	manifests := []string{`{apiVersion: v1, kind: Secret, metadata: {name: app-compose, labels: {compose.shoal.io/project: app}},
  stringData: {state: '{"salt":"salt"}'}}`}
	for line := range strings.Lines(string(apitest.Must(os.ReadFile(corpus + ".txt"))(t))) {
		_, manifest, _ := strings.Cut(line, " ")
		manifests = append(manifests, manifest)
	}
	a.up(manifests...)
	web := apitest.Must(admin.AppsV1().Deployments(a.namespace).Get(ctx, "web", metav1.GetOptions{}))(t)
	web.Annotations[hostdata.Node] = "pipeline-b" // as the leader records it
	apitest.Must(admin.AppsV1().Deployments(a.namespace).UpdateStatus(ctx, web, metav1.UpdateOptions{}))(t)
	jobs := func() (ids string) {
		for _, job := range apitest.Must(admin.BatchV1().Jobs(a.namespace).List(ctx, metav1.ListOptions{}))(t).Items {
			ids += job.Name + " " + string(job.UID) + "\n"
		}
		return ids
	}
	seeded := jobs()

	full := corev1.ResourceList{corev1.ResourceServices: resource.MustParse("1")}
	quotas := admin.CoreV1().ResourceQuotas(a.namespace)
	quota := &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "full"}, Spec: corev1.ResourceQuotaSpec{Hard: full}}
	quota = apitest.Must(quotas.Create(ctx, quota, metav1.CreateOptions{}))(t)
	quota.Status = corev1.ResourceQuotaStatus{Hard: full, Used: full}
	apitest.Must(quotas.UpdateStatus(ctx, quota, metav1.UpdateOptions{}))(t)

	a.user("ci", "*")
	file := string(apitest.Must(os.ReadFile(corpus + ".yaml"))(t))
	dir := filepath.Join(t.TempDir(), "app")
	deploy := func(texts ...string) string {
		t.Helper()
		command := deploying(a.composeProject(dir, file))
		command.Kubeconfig = apitest.Must(cluster.KubeconfigOf("ci"))(t)
		return a.run(command, true, texts...)
	}
	out := deploy("web: stays on the node pipeline-b", "one more Service than the namespace's quota allows",
		"seed: does not run again")
	if strings.Contains(out, "restarts") || jobs() != seeded {
		t.Errorf("the Jobs were %q and are %q:\n%s", seeded, jobs(), out)
	}
	deploy("No changes")

	file = strings.Replace(file, "seed: {image: good,", "seed: {image: good, command: [again],", 1)
	deploy("seed: runs again", "web: its pods keep running during the next run of seed")
}

// The first revisions stand for a client of version 0.6, which let a database on shared storage roll.
func TestRevertingKeepsAComposeServiceTheOnlyWriter(t *testing.T) {
	a := newApp(t)
	revision := func(image string, spec ...string) []string {
		converted := strings.Replace(deployment("db", image, spec...), "{name: db}", "{name: db, labels: {compose.shoal.io/service: db}}", 1)
		return []string{claim("rows", "1Gi"), writing(converted, "rows"), writing(deployment("manifest", image, spec...), "rows")}
	}
	wantReverted := func() {
		t.Helper()
		a.want("deployments/db", imagePath, "v1")
		a.want("deployments/db", "spec:strategy:type", "Recreate")
		a.want("deployments/manifest", "spec:strategy:type", "RollingUpdate")
	}
	a.up(revision("v1")...)
	a.finish(a.commit(revision("bad", recreate)...), releaseapi.RolledBack)
	wantReverted()

	a.up(revision("v2", recreate)...)
	a.finish(a.undo(releaseapi.UndoRequest{}, "deployment/db (restarts, with downtime)").Release, releaseapi.Good)
	wantReverted()
}
