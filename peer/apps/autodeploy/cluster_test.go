package autodeploy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/peer/api/apitest"
)

// host is a host whose directories are applied to the test's cluster.
type host struct {
	*reconciler
	t *testing.T
}

func newHost(t *testing.T, cluster *apitest.Cluster, node string) *host {
	t.Helper()
	client, err := kubernetes.NewForConfig(cluster.Server.Loopback())
	if err != nil {
		t.Fatal(err)
	}
	if _, err := client.CoreV1().Nodes().Create(t.Context(), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	h := &host{t: t}
	h.reconciler = begun(t.TempDir(), node, "first", cluster)
	return h
}

// begun returns the reconciler of a peer that has just started.
func begun(root, node, id string, cluster *apitest.Cluster) *reconciler {
	f := &Folders{
		Root: root, Node: node, Peer: id, Alive: func(string) bool { return true }, API: cluster.Server.Loopback(), Log: slog.New(slog.DiscardHandler),
		Failed: func(Problem) {}, Ready: func(context.Context) error { return nil },
	}
	return f.newReconciler(manifestsDir, &manifests{})
}

func (h *host) write(file, content string) {
	h.t.Helper()
	path := filepath.Join(h.Root, manifestsDir, file)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o600)); err != nil {
		h.t.Fatal(err)
	}
}

func (h *host) remove(file string) {
	h.t.Helper()
	if err := os.Remove(filepath.Join(h.Root, manifestsDir, file)); err != nil {
		h.t.Fatal(err)
	}
}

// applies runs a pass, and another once the grace period of missing objects is over. want are prefixes of the expected problems.
func (h *host) applies(want ...string) {
	h.t.Helper()
	problems, waiting := h.pass(h.t.Context())
	if waiting {
		for key := range h.absent {
			h.absent[key] = time.Now().Add(-grace)
		}
		problems, _ = h.pass(h.t.Context())
	}
	got := fmt.Sprintf("%v", problems)
	if len(problems) != len(want) || slices.ContainsFunc(want, func(w string) bool { return !strings.Contains(got, w) }) {
		h.t.Errorf("%s has the problems %s, want %q", h.Node, got, want)
	}
}

func TestFoldersOfSeveralHosts(t *testing.T) {
	cluster, err := apitest.Start(t.TempDir(), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := cluster.Stop(); err != nil {
			t.Error(err)
		}
	})
	client, err := kubernetes.NewForConfig(cluster.Server.Loopback())
	if err != nil {
		t.Fatal(err)
	}
	maps := client.CoreV1().ConfigMaps("default")
	is := func(name, want string) {
		t.Helper()
		found, err := maps.Get(t.Context(), name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) && want == "" {
			return
		}
		if err != nil || found.Data["is"] != want {
			t.Errorf("%s is %q, %v; want %q", name, found.Data["is"], err, want)
		}
	}
	says := func(name, what string) string { return configMap(name) + "data: {is: " + what + "}\n" }
	if _, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "theirs"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	one, two := newHost(t, cluster, "one"), newHost(t, cluster, "two")
	one.applies() // no directory, no problem

	t.Run("what is broken leaves the others alone", func(t *testing.T) {
		one.write("a-resource.yaml", "apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: w}\nspec: {size: 1}\n")
		one.write("broken.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: half")
		one.write("refused.yaml", configMap("refused")+"data: {is: [1]}\n")
		one.write("typo.yaml", configMap("typo")+"dta: {is: x}\n")
		one.write("unknown.yaml", "apiVersion: example.com/v1\nkind: Gadget\nmetadata: {name: g}\n")
		one.write("z-definition.yaml", `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: widgets.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: widgets, singular: widget, kind: Widget}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`)
		one.write("good.yaml", says("good", "here"))
		one.write("theirs.yaml", says("theirs", "ours"))
		one.write("namespace.yaml", "apiVersion: v1\nkind: Namespace\nmetadata: {name: bare}\n")
		one.write("kept.yaml", strings.Replace(says("kept", "here"), "  name:", "  annotations: {helm.sh/resource-policy: keep}\n  name:", 1))
		one.applies("broken.yaml: document 1", "refused.yaml: ConfigMap refused: ", "typo.yaml: ConfigMap typo: ", "unknown.yaml: Gadget g: the cluster knows no kind Gadget")
		is("good", "here")
		is("theirs", "ours")
		for _, file := range []string{"broken.yaml", "refused.yaml", "typo.yaml", "unknown.yaml"} {
			one.remove(file)
		}
		one.applies()
		if err := client.CoreV1().RESTClient().Get().AbsPath("/apis/example.com/v1/namespaces/default/widgets/w").Do(t.Context()).Error(); err != nil {
			t.Errorf("the resource of a kind from another file: %v", err)
		}
	})
	t.Run("changes in the cluster are undone", func(t *testing.T) {
		if err := maps.Delete(t.Context(), "good", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		one.applies()
		is("good", "here")
	})
	t.Run("hosts that disagree change nothing", func(t *testing.T) {
		two.write("other.yaml", says("good", "there"))
		two.applies("other.yaml: ConfigMap good is also in manifests/good.yaml on one, with different content")
		one.applies("good.yaml: ConfigMap good is also in manifests/other.yaml on two, with different content")
		is("good", "here")
		one.write("good.yaml", says("good", "there"))
		one.applies()
		two.applies()
		is("good", "there")
	})
	t.Run("an object goes with the last file", func(t *testing.T) {
		for _, file := range []string{"good.yaml", "theirs.yaml", "kept.yaml"} {
			one.remove(file)
		}
		one.applies()
		is("good", "there")
		is("theirs", "ours")
		is("kept", "here")
		two.remove("other.yaml")
		two.applies()
		is("good", "")
	})
	t.Run("what holds data outlives its file", func(t *testing.T) {
		one.write("claim.yaml", `apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: rows}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}`)
		one.write("set.yaml", `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec: {selector: {matchLabels: {app: db}}, persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete},
  template: {metadata: {labels: {app: db}}, spec: {containers: [{name: db, image: db}]}}}`)
		one.applies()
		set := apitest.Must(client.AppsV1().StatefulSets("default").Get(t.Context(), "db", metav1.GetOptions{}))(t)
		owned := apitest.Must(client.CoreV1().PersistentVolumeClaims("default").Get(t.Context(), "rows", metav1.GetOptions{}))(t)
		owned.ObjectMeta = metav1.ObjectMeta{
			Name: "data-db-0", OwnerReferences: []metav1.OwnerReference{{APIVersion: "apps/v1", Kind: "StatefulSet", Name: "db", UID: set.UID}},
		}
		apitest.Must(client.CoreV1().PersistentVolumeClaims("default").Create(t.Context(), owned, metav1.CreateOptions{}))(t)
		for _, file := range []string{"claim.yaml", "set.yaml", "namespace.yaml", "z-definition.yaml"} {
			one.remove(file)
		}
		one.applies()
		if _, err := client.AppsV1().StatefulSets("default").Get(t.Context(), "db", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("the StatefulSet is not deleted: %v", err)
		}
		events := client.CoreV1().Events("default")
		for _, at := range []string{
			"/api/v1/namespaces/bare", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.example.com",
			"/api/v1/namespaces/default/persistentvolumeclaims/rows", "/api/v1/namespaces/default/persistentvolumeclaims/data-db-0",
		} {
			object, err := client.CoreV1().RESTClient().Get().AbsPath(at).DoRaw(t.Context())
			if text := string(object); err != nil || strings.Contains(text, `"deletionTimestamp"`) || strings.Contains(text, string(set.UID)) {
				t.Errorf("%s is deleted, or will be: %v\n%s", at, err, text)
			}
			about := metav1.ListOptions{FieldSelector: "reason=" + ReasonNotPruned + ",involvedObject.name=" + filepath.Base(at)}
			if found := apitest.Must(events.List(t.Context(), about))(t).Items; len(found) != 1 {
				t.Errorf("%s has the events %v", at, found)
			}
		}
	})
	t.Run("a host that starts afresh removes nothing", func(t *testing.T) {
		one.write("data.yaml", says("data", "precious"))
		one.applies()
		one.reconciler = begun(t.TempDir(), "one", "second", cluster)
		one.write("more.yaml", says("more", "too"))
		one.applies()
		is("data", "precious")
		is("more", "too")
		if err := os.RemoveAll(filepath.Join(one.Root, manifestsDir)); err != nil {
			t.Fatal(err)
		}
		one.applies("manifests: no such file or directory; the objects that it created are kept")
		is("more", "too")
	})
}
