package releases

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"sigs.k8s.io/yaml"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/internal/rules/annotations"
	"shoal/internal/testkit/polling"
	"shoal/peer/api/apitest"
	"shoal/peer/api/keys"
	"shoal/peer/state/feed"
	"shoal/peer/wire/releaseapi"
)

var groups = map[string]string{
	"deployments": "apps", "jobs": "batch", "roles": rbacv1.GroupName, "rolebindings": rbacv1.GroupName,
	"ingresses": "networking.k8s.io", "replicasets": "apps", "cronjobs": "batch",
}

func (a *app) resource(name string) dynamic.ResourceInterface {
	resource := schema.GroupVersionResource{Group: groups[name], Version: "v1", Resource: name}
	return apitest.Must(dynamic.NewForConfig(a.config))(a.T).Resource(resource).Namespace(a.namespace)
}

func (a *app) create(manifests ...string) {
	a.Helper()
	for _, text := range manifests {
		object := &unstructured.Unstructured{}
		if err := yaml.Unmarshal([]byte(text), object); err != nil {
			a.Fatal(err)
		}
		resource, _ := meta.UnsafeGuessKindToResource(object.GroupVersionKind())
		apitest.Must(a.resource(resource.Resource).Create(a.Context(), object, metav1.CreateOptions{}))(a.T)
	}
}

func (a *app) patch(object, patch string) {
	a.Helper()
	resource, name, _ := strings.Cut(object, "/")
	apitest.Must(a.resource(resource).Patch(a.Context(), name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}))(a.T)
}

func (a *app) delete(object string) {
	a.Helper()
	resource, name, _ := strings.Cut(object, "/")
	if err := a.resource(resource).Delete(a.Context(), name, metav1.DeleteOptions{}); err != nil {
		a.Fatal(err)
	}
	if resource == "persistentvolumeclaims" { // the protection controller's part
		a.asController().patch(object, `{"metadata":{"finalizers":null}}`)
	}
}

// asController makes changes that have no author.
func (a *app) asController() *app {
	return &app{T: a.T, namespace: a.namespace, config: cluster.Server.Loopback()}
}

func (a *app) undo(request releaseapi.UndoRequest, planTexts ...string) *releaseapi.Result {
	a.Helper()
	plan := apitest.Must(a.PlanUndo(a.Context(), request))(a.T)
	a.wantPlan(plan, planTexts...)
	return apitest.Must(a.CommitUndo(a.Context(), request, plan))(a.T)
}

// pause separates two commands.
func pause() { time.Sleep(2100 * time.Millisecond) } // wall time: the history groups changes by their times

// bind gives a claim a volume, as the provisioner and the binder would.
func (a *app) bind(claim string) (volume string) {
	uid := a.get("persistentvolumeclaims/"+claim, uidPath)
	cluster.MustKubectl(a.T, fmt.Sprintf(`---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: pvc-%s}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce],
  hostPath: {path: /data}, claimRef: {namespace: %s, name: %s, uid: %[1]s}}}`, uid, a.namespace, claim), "create", "-f", "-")
	a.asController().patch("persistentvolumeclaims/"+claim,
		fmt.Sprintf(`{"metadata":{"annotations":{"pv.kubernetes.io/bind-completed":"yes"}},"spec":{"volumeName":"pvc-%s"}}`, uid))
	return "pvc-" + uid
}

// deleteNamespace also does the namespace controller's part.
func (a *app) deleteNamespace() {
	a.Helper()
	namespaces := admin.CoreV1().Namespaces()
	if err := namespaces.Delete(a.Context(), a.namespace, metav1.DeleteOptions{}); err != nil {
		a.Fatal(err)
	}
	_, err := a.PlanUndo(a.Context(), releaseapi.UndoRequest{Namespace: true})
	a.wantError(err, "is being deleted")
	// wall time: revisions follow the clock. And admission's cache should have the deletion before the wait below, which cannot be observed:
	// until then admission reads the store.
	time.Sleep(2 * consensustest.Lag)
	for _, resource := range []string{
		"deployments", "jobs", "secrets", "configmaps", "services", "serviceaccounts", "persistentvolumeclaims", "roles", "rolebindings", "ingresses",
		"pods",
	} {
		for _, object := range apitest.Must(a.resource(resource).List(a.Context(), metav1.ListOptions{}))(a.T).Items {
			if resource == "jobs" {
				_ = admin.BatchV1().Jobs(a.namespace).Delete(a.Context(), object.GetName(), metav1.DeleteOptions{
					PropagationPolicy: new(metav1.DeletePropagationBackground),
				})
				continue
			}
			a.delete(resource + "/" + object.GetName())
		}
	}
	namespace := apitest.Must(namespaces.Get(a.Context(), a.namespace, metav1.GetOptions{}))(a.T)
	namespace.Spec.Finalizers = nil
	apitest.Must(namespaces.Finalize(a.Context(), namespace, metav1.UpdateOptions{}))(a.T)
	polling.Soon(a.T, "admission has seen the namespace go", func(ctx context.Context) error {
		probe := &rbacv1.Role{ObjectMeta: metav1.ObjectMeta{Name: "probe"}}
		_, err := admin.RbacV1().Roles(a.namespace).Create(ctx, probe, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		if !apierrors.IsNotFound(err) {
			return fmt.Errorf("a dry run returns %v", err)
		}
		return nil
	})
}

func TestUndoRevertsTheLastCommand(t *testing.T) {
	a := newApp(t)
	a.up(deployment("web", "v1"), configMap("config", "1"), configMap("gone", "1"), secret("env", "a: b"), secret("lost", "a: b"),
		claim("data", "1Gi"))
	volume, uid := a.bind("data"), a.get("persistentvolumeclaims/data", uidPath)
	a.patch("configmaps/config", `{"data":{"earlier":"stays"}}`)
	pause()
	a.patch("configmaps/config", `{"data":{"value":"2"}}`)
	a.patch("configmaps/config", `{"data":{"value":"3"}}`)
	a.patch("secrets/env", `{"stringData":{"a":"wrong"}}`)
	a.patch("deployments/web", `{"spec":{"replicas":0}}`)
	a.create(secret("new", "a: b"), claim("fresh", "1Gi"))
	for _, object := range []string{"configmaps/gone", "secrets/lost", "persistentvolumeclaims/data"} {
		a.delete(object)
	}
	a.undo(releaseapi.UndoRequest{}, "update secret/env data.a", "create secret/lost", "delete secret/new", "keep persistentvolumeclaim/fresh")
	a.want("configmaps/config", "data:value", "1")
	a.want("configmaps/config", "data:earlier", "stays")
	a.want("configmaps/gone", "data:value", "1")
	a.want("deployments/web", "spec:replicas", "1")
	a.want("secrets/env", "data:a", "Yg==")
	a.want("secrets/lost", "data:a", "Yg==")
	a.want("secrets/new", namePath, absent)
	a.want("persistentvolumeclaims/fresh", "metadata:deletionTimestamp", none)
	a.want("persistentvolumeclaims/data", uidPath, uid)
	a.want("persistentvolumeclaims/data", "spec:volumeName", volume)
}

func TestUndoLeavesTheChangesOfOthers(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"))
	ivan := a.user("ivan", "configmaps")
	_, err := ivan.PlanUndo(t.Context(), releaseapi.UndoRequest{})
	a.wantError(err, "a change by ivan")
	ivan.patch("configmaps/config", `{"data":{"value":"ivan"}}`)
	a.patch("configmaps/config", `{"data":{"other":"admin"}}`)
	ivan.undo(releaseapi.UndoRequest{})
	a.want("configmaps/config", "data", "map[other:admin value:1]")
	pause()
	ivan.patch("configmaps/config", `{"data":{"value":"ivan"}}`)
	plan := apitest.Must(ivan.PlanUndo(t.Context(), releaseapi.UndoRequest{}))(t)
	a.patch("configmaps/config", `{"data":{"value":"admin"}}`)
	_, err = ivan.CommitUndo(t.Context(), releaseapi.UndoRequest{}, plan)
	a.wantError(err, "admin changed it after you")

	ivan.up(configMap("config", "2"))
	a.up(configMap("config", "3"))
	_, err = ivan.PlanUndo(t.Context(), releaseapi.UndoRequest{})
	a.wantError(err, "admin committed revision 3", "peer undo release/app")
}

func TestUndoRestoresANamespace(t *testing.T) {
	a := newApp(t)
	namespace := fmt.Sprintf(`{apiVersion: v1, kind: Namespace, metadata: {name: %s, labels: {team: blue}}}`, a.namespace)
	manifests := []string{
		namespace, after(deployment("web", "v1"), "job/migrate"), job("migrate", "v1"), secret("env", "a: b, old: c"), claim("data", "1Gi"),
		claim("expired", "1Gi"), nodePortService("web", 30020), configMap("dropped", "1"),
	}
	a.up(manifests...)
	a.create(`{apiVersion: v1, kind: ConfigMap, metadata: {name: owned, ownerReferences: [{apiVersion: v1, kind: Secret, name: env, uid: x}]}}`)
	volume, uid, address := a.bind("data"), a.get("persistentvolumeclaims/data", uidPath), a.get("services/web", "spec:clusterIP")
	cluster.MustKubectl(t, "", "delete", "--wait=false", "persistentvolume", a.bind("expired"))
	judy := a.user("judy", "*")
	a.deleteNamespace()
	_, err := a.PlanUndo(t.Context(), releaseapi.UndoRequest{})
	a.wantError(err, "peer undo namespace/"+a.namespace)

	a.AllowEmpty = true
	a.undo(releaseapi.UndoRequest{Namespace: true}, "create secret/env", "job/migrate is not restored",
		"persistentvolumeclaim/expired starts empty")
	restored := apitest.Must(admin.CoreV1().Namespaces().Get(t.Context(), a.namespace, metav1.GetOptions{}))(t)
	if restored.Labels["team"] != "blue" {
		t.Errorf("the namespace has the labels %v", restored.Labels)
	}
	a.want("secrets/env", "data:a", "Yg==")
	a.want("services/web", "spec:clusterIP", address)
	a.want("persistentvolumeclaims/data", uidPath, uid)
	a.want("persistentvolumeclaims/data", "spec:volumeName", volume)
	a.want("persistentvolumeclaims/data", "metadata:annotations", none)
	a.want("persistentvolumeclaims/expired", "spec:volumeName", none)
	a.want("deployments/web", "metadata:annotations:"+annotations.After, "job/migrate:optional")
	a.want("jobs/migrate", namePath, absent)
	a.want("configmaps/owned", namePath, absent)
	if again := apitest.Must(a.PlanUndo(t.Context(), releaseapi.UndoRequest{Namespace: true}))(t); !again.UpToDate {
		t.Errorf("a second restore has something to do: %+v", again)
	}
	a.awaitAccess("judy", true)
	_, err = judy.PlanUndo(t.Context(), releaseapi.UndoRequest{Namespace: true})
	a.wantError(err, "in all namespaces")

	// The release continues, and still owns its objects and their fields.
	manifests[3] = secret("env", "a: b")
	if r := a.up(manifests[:len(manifests)-1]...); r.Revision != 2 {
		t.Errorf("the next revision is %d", r.Revision)
	}
	a.want("secrets/env", "data:old", none)
	a.want("configmaps/dropped", namePath, absent)
}

func TestUndoDoesNotReachIntoAnEarlierNamespace(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"), secret("env", "a: b"))
	a.user("karl", "secrets").delete("secrets/env")
	a.deleteNamespace()
	cluster.MustKubectl(t, "", "create", "namespace", a.namespace)
	_, err := a.user("karl", "secrets").PlanUndo(t.Context(), releaseapi.UndoRequest{})
	a.wantError(err, "a change by karl")
}

func TestUndoRefusesAnOlderValueOfASecret(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"), secret("env", "a: first-tenant"))
	a.deleteNamespace()
	cluster.MustKubectl(t, "", "create", "namespace", a.namespace)
	lena := a.user("lena", "secrets")
	unkept := func(change func()) { // as through a peer that cannot read the setting
		pause()
		keepDeleted.Store(0)
		change()
		keepDeleted.Store(int64(time.Hour))
		_, err := lena.PlanUndo(t.Context(), releaseapi.UndoRequest{})
		a.wantError(err, "its value is not kept")
	}
	a.asController().create(secret("env", "a: one"))
	unkept(func() { lena.patch("secrets/env", `{"stringData":{"a":"two"}}`) })
	lena.patch("secrets/env", `{"stringData":{"a":"three"}}`)
	unkept(func() { lena.patch("secrets/env", `{"stringData":{"a":"four"}}`) })
}

func TestUndoWarnsOfATakenHostname(t *testing.T) {
	const ingress = `{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: site}, spec: {rules: [{host: taken.example.com}]}}`
	a := newApp(t)
	a.up(ingress)
	a.deleteNamespace()
	cluster.MustKubectl(t, "---\n"+ingress, "create", "-n", "default", "-f", "-")
	defer cluster.MustKubectl(t, "", "delete", "-n", "default", "ingress", "site")
	a.undo(releaseapi.UndoRequest{Namespace: true}, "ingress/site may not get its hostname taken.example.com back: Ingress default/site")
}

func TestClaimsOutliveTheirOwners(t *testing.T) {
	a := newApp(t)
	own := func(owner string) {
		a.asController().create(claim(owner, "1Gi"))
		a.asController().patch("persistentvolumeclaims/"+owner, fmt.Sprintf(
			`{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"ConfigMap","name":%q,"uid":%q}]}}`,
			owner, a.get("configmaps/"+owner, uidPath)))
	}
	a.up(deployment("web", "v1"), configMap("pruned", "1"), configMap("removed", "1"))
	own("pruned")
	own("removed")
	a.up(deployment("web", "v1"), configMap("removed", "1"))
	r := a.commit(deployment("web", "bad"), configMap("removed", "1"), configMap("added", "1"))
	own("added")
	a.finish(r, releaseapi.RolledBack)
	a.create(configMap("undone", "1"))
	own("undone")
	a.undo(releaseapi.UndoRequest{}, "persistentvolumeclaim/undone stays")
	a.send(releaseapi.Request{Remove: true})
	for _, name := range []string{"pruned", "added", "undone", "removed"} {
		a.want("configmaps/"+name, namePath, absent)
		a.want("persistentvolumeclaims/"+name, "metadata:ownerReferences", none)
	}
}

func TestKeptSecretsAreEncryptedAndDropped(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"))
	a.create(secret("early", "a: b"), secret("rotated", "a: plain-text-password"))
	pause()
	keepDeleted.Store(0)
	a.delete("secrets/early")
	keepDeleted.Store(int64(time.Hour))
	_, err := a.PlanUndo(t.Context(), releaseapi.UndoRequest{})
	a.wantError(err, "keep-deleted was off")

	a.delete("secrets/rotated")
	for _, shard := range feed.DataShards(cluster.Host) {
		for _, kv := range apitest.Must(cluster.Host.List(t.Context(), shard, consensus.ListOptions{Prefix: "/"}, consensus.Linearizable))(t).KVs {
			if bytes.Contains(kv.Value, []byte("plain-text-password")) || strings.HasPrefix(kv.Key, "/shoal/kept/") && kv.Expires == 0 {
				t.Errorf("%s is not encrypted, or never expires", kv.Key)
			}
		}
	}
	kept := func() bool {
		return apitest.Must(cluster.Server.KeptSecret(t.Context(), feed.Secrets+a.namespace+"/rotated"))(t).Value != nil
	}
	if err := cluster.Server.RenewSecrets(t.Context()); err != nil || !kept() {
		t.Fatalf("the rotation of another key dropped the Secret: %v", err)
	}
	next := keys.Of(cluster.Identity)
	next.Sealing++
	next.Encryption[next.Sealing] = bytes.Repeat([]byte{7}, 32)
	if err := cluster.Server.SetKeys(next); err != nil {
		t.Fatal(err)
	}
	if err := cluster.Server.RenewSecrets(t.Context()); err != nil || kept() {
		t.Errorf("the Secret is kept after a rotation of the encryption key: %v", err)
	}
	a.up(configMap("config", "2")) // the records are still valid
}
