package releases

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/rest"

	"shoal/cli/client/connect"
	releaseclient "shoal/cli/client/releases"
	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/peer/api/apitest"
	"shoal/peer/api/storage"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/record"
)

func (a *app) shardRevision() store.Revision {
	shard := apitest.Must(storage.NewDirectory(cluster.Host).Locate(a.Context(), a.namespace))(a.T)
	list := apitest.Must(cluster.Host.List(a.Context(), shard, consensus.ListOptions{Prefix: "/"}, consensus.Linearizable))(a.T)
	var newest store.Revision
	for _, kv := range list.KVs {
		if strings.Contains(kv.Key, "/"+a.namespace+"/") {
			newest = max(newest, kv.Mod)
		}
	}
	return newest
}

func TestCommitIsOneTransactionAndRepeatsWriteNothing(t *testing.T) {
	a := newApp(t)
	manifests := []string{deployment("web", "v1"), secret("env", "PASSWORD: hunter2, OLD: x"), nodePortService("web", 30001)}
	for i := range 47 {
		manifests = append(manifests, configMap(fmt.Sprint("c", i), "1"))
	}
	plan := apitest.Must(a.Plan(t.Context(), "app", a.request(manifests...)))(t)
	a.wantPlan(plan, "create namespace/"+a.namespace+" (not atomic", "create deployment/web")
	if _, err := admin.CoreV1().Namespaces().Get(t.Context(), a.namespace, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Fatalf("the plan created the namespace: %v", err)
	}
	r := a.commit(manifests...)
	var first, last store.Revision
	_, err1 := fmt.Sscan(a.get("secrets/env", "metadata:resourceVersion"), &first)
	_, err2 := fmt.Sscan(a.get("secrets/"+record.SecretName("app", 1), "metadata:resourceVersion"), &last)
	// Only the changes of one transaction are a tick apart. Each object follows its author.
	if err := errors.Join(err1, err2); err != nil || last-first != 2*50*store.Tick {
		t.Errorf("the first object has revision %d and the record %d: %v", first, last, err)
	}
	a.finish(r, releaseapi.Good)

	before := a.shardRevision()
	plan, result := a.send(a.request(manifests...))
	if !plan.UpToDate || !result.UpToDate || result.Release.Revision != 1 || a.shardRevision() != before {
		t.Errorf("the same manifests are not up to date, or wrote something: %+v", result)
	}

	manifests[0], manifests[1] = deployment("web", "v2"), secret("env", "PASSWORD: hunter3")
	plan, result = a.send(a.request(manifests...))
	a.wantPlan(plan, "update deployment/web (restarts) spec.template.spec.containers[main].image", "data.OLD data.PASSWORD", "48 unchanged")
	if text := string(apitest.Must(json.Marshal([]any{plan, result}))(t)); strings.Contains(text, "hunter") || strings.Contains(text, "aHVudGVy") {
		t.Errorf("a response has a Secret's value: %s", text)
	}
	a.want("secrets/env", "data:OLD", none)
	a.finish(result.Release, releaseapi.Good)
}

func TestUpToDateReleaseReportsUnreadyWorkloads(t *testing.T) {
	a := newApp(t)
	a.up(deployment("web", "v1"))
	web := apitest.Must(admin.AppsV1().Deployments(a.namespace).Get(t.Context(), "web", metav1.GetOptions{}))(t)
	web.Status.ReadyReplicas, web.Status.AvailableReplicas = 0, 0
	apitest.Must(admin.AppsV1().Deployments(a.namespace).UpdateStatus(t.Context(), web, metav1.UpdateOptions{}))(t)
	plan := apitest.Must(a.Plan(t.Context(), "app", a.request(deployment("web", "v1"))))(t)
	a.wantPlan(plan, "not ready: deployment/web")
	if !plan.UpToDate || len(plan.Release.Waiting) != 1 {
		t.Errorf("the plan is %+v", plan)
	}
}

// https://github.com/helm/helm/issues/3275 and 9207: an invalid object left the others applied, and blocked later upgrades.
func TestCommitRefusesAllProblemsAtOnce(t *testing.T) {
	a := newApp(t)
	bad := a.request(
		configMap("config", "2"),
		secret("new", "a: b"),
		`{apiVersion: v1, kind: Service, metadata: {name: web_1}, spec: {ports: [{port: 80}]}}`,
		deployment("web", "v2", "replcas: 2,"),
		`{apiVersion: v1, kind: ConfigMap, metadata: {name: far, namespace: kube-system}}`,
		`{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: wide}}`,
		`{apiVersion: example.org/v1, kind: Nothing, metadata: {name: x}}`,
		configMap("config", "3"),
	)
	texts := []string{
		"app.yaml:3: service/web_1", "app.yaml:4: deployment/web", "replcas", "app.yaml:5", "one namespace", "app.yaml:6", "cluster-scoped",
		"app.yaml:7", "no kind Nothing", "app.yaml:8: configmap/config: the object is also defined at app.yaml:1",
	}
	_, err := a.Commit(t.Context(), "app", bad, &releaseapi.Result{Base: "none"})
	a.wantError(err, texts...)
	if _, err := admin.CoreV1().Namespaces().Get(t.Context(), a.namespace, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Fatalf("a refused release created its namespace: %v", err)
	}

	a.up(configMap("config", "1"))
	plan := apitest.Must(a.Plan(t.Context(), "app", a.request(configMap("config", "2"))))(t)
	before := a.shardRevision()
	_, err = a.Plan(t.Context(), "app", bad)
	a.wantError(err, texts...)
	bad.Manifests = bad.Manifests[:4] // these reach the transaction
	_, err = a.Commit(t.Context(), "app", bad, plan)
	a.wantError(err, texts[:3]...)
	if !apierrors.IsInvalid(err) || a.shardRevision() != before {
		t.Errorf("a refused release wrote something, or has the wrong code: %v", err)
	}
	if r := a.up(configMap("config", "2"), secret("new", "a: b")); r.Revision != 2 {
		t.Errorf("the corrected release has revision %d", r.Revision)
	}
}

func TestCommitLimits(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"))
	random := func() string {
		var text strings.Builder
		for text.Len() < 900<<10 {
			text.WriteString(rand.Text())
		}
		return text.String()
	}
	_, err := a.Plan(t.Context(), "app", a.request(configMap("a", random()), configMap("b", random())))
	a.wantError(err, "compressed manifests", "split it")
	_, err = a.Plan(t.Context(), "app", releaseapi.Request{})
	a.wantError(err, "peer down")
	_, err = a.Plan(t.Context(), "My_App", a.request(configMap("config", "1")))
	a.wantError(err, "invalid release name")
	_, err = a.Plan(t.Context(), "other", a.request(configMap("config", "1")))
	a.wantError(err, "belongs to release app")
	if _, err = a.Plan(t.Context(), "other", releaseapi.Request{Remove: true}); !apierrors.IsNotFound(err) {
		t.Errorf("removing an unknown release: %v", err)
	}
}

func TestCommitOfTwoUsersAtOnce(t *testing.T) {
	a := newApp(t)
	a.up(configMap("one", "0"), configMap("two", "0"))
	var errs [8]error
	var users sync.WaitGroup
	plan := apitest.Must(a.Plan(t.Context(), "app", a.request(configMap("one", "x"), configMap("two", "x"))))(t)
	for i := range errs {
		request := a.request(configMap("one", fmt.Sprint("user", i)), configMap("two", fmt.Sprint("user", i)))
		users.Go(func() { _, errs[i] = a.Commit(t.Context(), "app", request, plan) })
	}
	users.Wait()
	winners := 0
	for i, err := range errs {
		if err == nil {
			winners++
			a.want("configmaps/one", "data:value", fmt.Sprint("user", i))
			a.want("configmaps/two", "data:value", fmt.Sprint("user", i))
			continue
		}
		a.wantError(err, "admin committed revision 2")
		if !apierrors.IsConflict(err) {
			t.Errorf("not a conflict: %v", err)
		}
	}
	if winners != 1 {
		t.Errorf("%d commits of one plan succeeded", winners)
	}
}

func TestCommitSurvivesALostResponse(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"))
	request := a.request(configMap("config", "2"))
	plan := apitest.Must(a.Plan(t.Context(), "app", request))(t)
	lost, config := 0, rest.CopyConfig(a.config)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return connect.RoundTripper(func(r *http.Request) (*http.Response, error) {
			response, err := next.RoundTrip(r)
			lost++
			if err != nil || lost > 2 {
				return response, err
			}
			return nil, errors.Join(response.Body.Close(), io.ErrUnexpectedEOF)
		})
	})
	result := apitest.Must(apitest.Must(releaseclient.New(config, a.namespace))(t).Commit(t.Context(), "app", request, plan))(t)
	if list := apitest.Must(a.List(t.Context()))(t); result.Release.Revision != 2 || len(list) != 2 || lost != 3 {
		t.Errorf("%d requests gave revision %d of %d", lost, result.Release.Revision, len(list))
	}
}

func TestCommitIsRepeatedAfterAConflict(t *testing.T) {
	a := newAppWithoutController(t)
	a.commit(configMap("config", "1"))
	beforeCommit.Store(new(func() error {
		_, err := admin.CoreV1().ConfigMaps(a.namespace).Patch(t.Context(), "config", types.MergePatchType, []byte(`{"data":{"other":"kept"}}`),
			metav1.PatchOptions{})
		return err
	}))
	a.commit(configMap("config", "2"), nodePortService("web", 30002)) // the second attempt needs the port of the first
	a.want("configmaps/config", "data:value", "2")
	a.want("configmaps/config", "data:other", "kept")
}

func (a *app) portIsFree(port int32) bool {
	probe := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Name: "probe"},
		Spec:       corev1.ServiceSpec{Type: corev1.ServiceTypeNodePort, Ports: []corev1.ServicePort{{Port: 80, NodePort: port}}},
	}
	_, err := admin.CoreV1().Services(a.namespace).Create(a.Context(), probe, metav1.CreateOptions{})
	return err == nil && admin.CoreV1().Services(a.namespace).Delete(a.Context(), "probe", metav1.DeleteOptions{}) == nil
}

func (a *app) addresses() (n int) {
	for _, address := range apitest.Must(admin.NetworkingV1().IPAddresses().List(a.Context(), metav1.ListOptions{}))(a.T).Items {
		if address.Spec.ParentRef.Namespace == a.namespace {
			n++
		}
	}
	return n
}

func TestServiceAllocationsFollowTheTransaction(t *testing.T) {
	a := newAppWithoutController(t)
	a.commit(nodePortService("web", 30010))
	moved := a.request(nodePortService("web", 30011), nodePortService("api", 30012))
	for _, request := range []releaseapi.Request{moved, {Remove: true}} {
		plan := apitest.Must(a.Plan(t.Context(), "app", request))(t)
		beforeCommit.Store(new(func() error { return apierrors.NewBadRequest("aborted") }))
		_, err := a.Commit(t.Context(), "app", request, plan)
		a.wantError(err, "aborted")
		if a.portIsFree(30010) || !a.portIsFree(30011) || !a.portIsFree(30012) || a.addresses() != 1 {
			t.Fatalf("an aborted transaction changed the allocations; %d addresses", a.addresses())
		}
	}
	a.send(moved)
	if !a.portIsFree(30010) || a.portIsFree(30011) || a.addresses() != 2 {
		t.Errorf("a committed change has not moved the port; %d addresses", a.addresses())
	}
	a.send(releaseapi.Request{Remove: true})
	if !a.portIsFree(30011) || a.addresses() != 0 {
		t.Errorf("a removal has not freed the allocations; %d addresses", a.addresses())
	}
}

// https://github.com/kubernetes/kubernetes/issues/24198: apply cannot change the default strategy to Recreate.
func TestCommitChangesTheStrategy(t *testing.T) {
	a := newApp(t)
	a.up(deployment("web", "v1"))
	recreate := a.request(deployment("web", "v2", "strategy: {type: Recreate},"))
	plan, result := a.send(recreate)
	a.wantPlan(plan, "deployment/web (restarts, with downtime)", "spec.strategy.type")
	a.finish(result.Release, releaseapi.Good)
	a.want("deployments/web", "spec:strategy:type", "Recreate")
	if plan, _ := a.send(recreate); !plan.UpToDate {
		t.Errorf("the same manifest is not up to date: %+v", plan)
	}
	a.up(deployment("web", "v3"))
	a.want("deployments/web", "spec:strategy:type", "RollingUpdate")
}

// https://github.com/helm/helm/issues/1769: a failed Job of the same name blocks the next upgrade.
func TestCommitReplacesJobs(t *testing.T) {
	a := newApp(t)
	a.finish(a.commit(job("migrate", "bad")), releaseapi.Failed)
	list := apitest.Must(admin.BatchV1().Jobs(a.namespace).List(t.Context(), metav1.ListOptions{}))(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	events := apitest.Must(admin.BatchV1().Jobs(a.namespace).Watch(ctx, metav1.ListOptions{ResourceVersion: list.ResourceVersion}))(t).ResultChan()
	plan, result := a.send(a.request(job("migrate", "bad")))
	a.wantPlan(plan, "replace job/migrate")
	if first, second := <-events, <-events; first.Type != watch.Deleted || second.Type != watch.Added {
		t.Errorf("a watcher saw %s and %s", first.Type, second.Type)
	}
	a.finish(result.Release, releaseapi.Failed)
	a.up(job("migrate", "v1"))
	uid := a.get("jobs/migrate", uidPath)
	a.up(job("migrate", "v1"), configMap("config", "1"))
	a.want("jobs/migrate", uidPath, uid)
	plan, _ = a.send(a.request(job("migrate", "v2")))
	a.wantPlan(plan, "replace job/migrate", "a rollback does not undo what job/migrate does")
	a.want("jobs/migrate", imagePath, "v2")
}

func TestCommitWithADefinitionAndItsResource(t *testing.T) {
	a := newApp(t)
	crd := `{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.com},
  spec: {group: example.com, scope: Namespaced, names: {kind: Widget, plural: widgets}, versions: [{name: v1, served: true, storage: true,
  schema: {openAPIV3Schema: {type: object, properties: {size: {type: integer}}}}}]}}`
	widget := func(size int) string {
		return fmt.Sprintf(`{apiVersion: example.com/v1, kind: Widget, metadata: {name: w}, size: %d}`, size)
	}
	plan, result := a.send(a.request(widget(1), crd))
	a.wantPlan(plan, "customresourcedefinition/widgets.example.com (not atomic", "only the commit can check it")
	a.finish(result.Release, releaseapi.Good)
	a.finish(a.commit(crd, widget(2), deployment("web", "bad")), releaseapi.RolledBack)
	a.want("widgets/w", "size", "1")
}

func TestCommitOfAPodWithItsAccountNamesTheRemedy(t *testing.T) {
	a := newApp(t)
	a.up(configMap("config", "1"))
	_, err := a.Plan(t.Context(), "app", a.request(`{apiVersion: v1, kind: ServiceAccount, metadata: {name: robot}}`,
		`{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {serviceAccountName: robot, containers: [{name: main, image: v1}]}}`))
	a.wantError(err, "pod/p", "use a Job or a Deployment")
}

func TestRemovalKeepsClaims(t *testing.T) {
	a := newApp(t)
	a.up(deployment("web", "v1"), claim("data", "1Gi"), secret("env", "a: b"))
	plan, result := a.send(releaseapi.Request{Remove: true})
	a.wantPlan(plan, "delete deployment/web", "keep persistentvolumeclaim/data")
	a.finish(result.Release, releaseapi.Removed)
	a.want("secrets/env", namePath, absent)
	a.want("persistentvolumeclaims/data", "metadata:deletionTimestamp", none)
	if _, err := a.Current(t.Context(), "app"); !apierrors.IsNotFound(err) {
		t.Errorf("a removed release has a current revision: %v", err)
	}
	a.finish(a.undo(releaseapi.UndoRequest{}).Release, releaseapi.Good)
	a.want("secrets/env", "data:a", "Yg==")

	a.send(releaseapi.Request{Remove: true, RemoveClaims: true})
	if a.get("persistentvolumeclaims/data", "metadata:deletionTimestamp") == none || len(apitest.Must(a.List(t.Context()))(t)) != 1 {
		t.Error("the claim or the old records remain")
	}
}
