package helm

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"helm.sh/helm/v4/pkg/action"
	"helm.sh/helm/v4/pkg/release/common"
	releasev1 "helm.sh/helm/v4/pkg/release/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/peer/api/apitest"
	"shoal/peer/apps/autodeploy"
)

func write(t *testing.T, dir, name, content string) {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o600)); err != nil {
		t.Fatal(err)
	}
}

// TestReleases runs a sequence of jobs, as successive changes of a directory would cause them.
func TestReleases(t *testing.T) {
	cluster, err := apitest.Start(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cluster.Stop(); err != nil {
			t.Error(err)
		}
	})
	kubeconfig, err := cluster.Kubeconfig()
	if err != nil {
		t.Fatal(err)
	}
	client, err := kubernetes.NewForConfig(cluster.Server.Loopback())
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write(t, dir, "Chart.yaml", "apiVersion: v2\nname: any\nversion: 1.0.0\n")
	write(t, dir, "values.yaml", "answer: default\n")
	write(t, dir, "templates/all.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: {{ .Release.Name }}}\ndata: {answer: {{ .Values.answer }}, first: \"{{ .Release.IsInstall }}\"}\n")
	job := autodeploy.ChartJob{Release: "web", Namespace: "shop", Chart: dir, Node: "here"}
	step := func(name, values string, revision int, problem, answer string) {
		t.Helper()
		job.Values = values
		made, err := Run(t.Context(), kubeconfig, job)
		if made != revision || (err == nil) != (problem == "") || err != nil && !strings.Contains(err.Error(), problem) {
			t.Errorf("%s: revision %d, %v; want %d, %q", name, made, err, revision, problem)
		}
		found, err := client.CoreV1().ConfigMaps("shop").Get(t.Context(), "web", metav1.GetOptions{})
		if got := found.Data["answer"] + " " + found.Data["first"]; err == nil && got != answer || err != nil && (answer != "" || !apierrors.IsNotFound(err)) {
			t.Errorf("%s: the cluster has %q, %v; want %q", name, got, err, answer)
		}
	}
	step("values that are none", "a: [", 0, "its values are not readable", "")
	step("values that the API refuses", "answer: [1]", 0, "ConfigMap", "")
	step("it is installed once more", "", 2, "", "default true")
	step("it is upgraded", "answer: other", 3, "", "other false")
	if _, err := client.CoreV1().ConfigMaps("shop").Patch(t.Context(), "web", "application/merge-patch+json", []byte(`{"data":{"answer":"by hand"}}`), metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	step("what was changed by hand is overwritten", "answer: again", 4, "", "again false")

	config := action.NewConfiguration()
	loading := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(&clientcmd.ClientConfigLoadingRules{ExplicitPath: kubeconfig}, &clientcmd.ConfigOverrides{})
	if err := config.Init(getter{loading}, "shop", ""); err != nil {
		t.Fatal(err)
	}
	if listed, err := action.NewList(config).Run(); err != nil || len(listed) != 1 || listed[0].(*releasev1.Release).Chart.Metadata.Name != "any" {
		t.Errorf("`helm list` shows %v, %v", listed, err)
	}
	found, err := config.Releases.Last("web")
	if err != nil {
		t.Fatal(err)
	}
	begun := *found.(*releasev1.Release)
	info := *begun.Info
	begun.Info, begun.Version, begun.Labels = &info, 5, map[string]string{autodeploy.NodeLabel: "elsewhere"}
	info.Status, info.LastDeployed = common.StatusPendingUpgrade, time.Now()
	if err := config.Releases.Create(&begun); err != nil {
		t.Fatal(err)
	}
	step("another node is at it", "answer: x", 0, "another operation (install/upgrade/rollback) is in progress", "again false")
	job.Node = "elsewhere"
	step("that node was interrupted", "answer: at last", 6, "", "at last false")

	write(t, dir, "Chart.yaml", "apiVersion: v2\nname: any\nversion: 1.0.0\ndependencies: [{name: redis, version: 1.0.0, repository: \"https://example.com\"}]\n")
	step("a dependency is missing", "", 0, "missing in charts/ directory: redis", "at last false")
	job.Remove = true
	step("it is removed", "", 0, "", "")
	step("and once more", "", 0, "", "")

	t.Run("claims stay", func(t *testing.T) { claimsOutliveTheirChart(t, kubeconfig, client) })
	t.Run("HelmChart manifests", func(t *testing.T) { helmChartsInstall(t, cluster, kubeconfig, client) })
	t.Run("Gateway API CRDs", func(t *testing.T) { usersGatewayCRDsStay(t, cluster, kubeconfig) })
}

func claimsOutliveTheirChart(t *testing.T, kubeconfig string, client kubernetes.Interface) {
	dir := t.TempDir()
	write(t, dir, "Chart.yaml", "apiVersion: v2\nname: db\nversion: 1.0.0\n")
	write(t, dir, "templates/claims.yaml", `{{ range .Values.claims }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: {{ . }}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
{{ end }}`)
	for _, job := range []autodeploy.ChartJob{
		{Values: "claims: [rows, wal]"}, {Values: "claims: [rows]"}, {Remove: true}, {Values: "claims: [rows, wal]"},
	} {
		job.Release, job.Namespace, job.Chart = "db", "data", dir
		if _, err := Run(t.Context(), kubeconfig, job); err != nil {
			t.Fatalf("%+v: %v", job, err)
		}
		for _, name := range []string{"rows", "wal"} {
			claim, err := client.CoreV1().PersistentVolumeClaims("data").Get(t.Context(), name, metav1.GetOptions{})
			if err != nil || claim.DeletionTimestamp != nil {
				t.Fatalf("after %+v, claim %s is deleted: %v", job, name, err)
			}
		}
	}
	events, err := client.CoreV1().Events("data").List(t.Context(), metav1.ListOptions{FieldSelector: "reason=" + autodeploy.ReasonNotPruned})
	if err != nil || len(events.Items) != 2 {
		t.Errorf("the events about the kept claims: %v, %v", events, err)
	}
}
