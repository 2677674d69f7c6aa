package releases

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	events "k8s.io/client-go/tools/record"
	"sigs.k8s.io/yaml"

	releaseclient "shoal/cli/client/releases"
	"shoal/internal/rules/rollout"
	"shoal/internal/testkit/polling"
	"shoal/peer/api"
	"shoal/peer/api/apitest"
	"shoal/peer/apps/release"
	"shoal/peer/state/history"
	"shoal/peer/state/records"
	"shoal/peer/wire/releaseapi"
)

// The tests run the real API server, store, history and client. No leader or node runs, so a test writes the status of its workloads.
var (
	cluster *apitest.Cluster
	admin   kubernetes.Interface
	service *release.Service

	keepDeleted atomic.Int64
	// beforeCommit, if set, runs when a transaction has collected its writes.
	beforeCommit atomic.Pointer[func() error]
	// afterPodList, if set, runs once when the service has listed the pods of its namespace.
	afterPodList atomic.Pointer[podListAction]
	// skew is added to the service's clock.
	skew atomic.Int64
)

type alone struct{}

func (alone) Alive() []string { return nil }

type hookedAPI struct{ *api.Server }

func (h hookedAPI) Transact(ctx context.Context, author string, collect func(context.Context) error) error {
	return h.Server.Transact(ctx, author, func(ctx context.Context) error {
		err := collect(ctx)
		if hook := beforeCommit.Swap(nil); hook != nil && err == nil {
			err = (*hook)()
		}
		return err
	})
}

type podListAction struct {
	namespace string
	run       func()
}

type podListHook struct{ http.RoundTripper }

func (p podListHook) RoundTrip(r *http.Request) (*http.Response, error) {
	response, err := p.RoundTripper.RoundTrip(r)
	action := afterPodList.Load()
	if action != nil && strings.HasSuffix(r.URL.Path, "/"+action.namespace+"/pods") && afterPodList.CompareAndSwap(action, nil) {
		action.run()
	}
	return response, err
}

func TestMain(m *testing.M) {
	if err := os.Setenv("DOCKER_HOST", "unix:///nonexistent"); err != nil { // `peer up` must not search this machine's Docker volumes
		panic(err)
	}
	var past *history.Reader
	apitest.Main(m, func(config *api.Config) {
		archive := &history.Archive{Dir: config.AuditLog + ".history", Replicas: config.Host, Log: config.Logger}
		archive.SetLimits(history.Limits{Age: time.Hour, Bytes: 1 << 30})
		past = &history.Reader{Host: config.Host, Archive: archive, Members: alone{}}
		config.History, config.KeepDeleted = past, func(context.Context) time.Duration { return time.Duration(keepDeleted.Load()) }
	}, func(c *apitest.Cluster, client kubernetes.Interface) {
		cluster, admin = c, client
		past.Archive.Keep()
		keepDeleted.Store(int64(time.Hour))
		var err error
		service, err = release.New(release.Config{
			API: hookedAPI{c.Server}, History: past, Log: slog.Default(),
			Records: records.New(c.Host, time.Now),
			Volume:  fullVolume, VolumeDisk: volumeDisk,
			Now: func() time.Time { return time.Now().Add(time.Duration(skew.Load())) },
		})
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		c.Server.ServeReleases(service)
	})
}

// app is a user's view of one namespace, which is named after the test.
type app struct {
	*testing.T
	*releaseclient.Client
	namespace string
	config    *rest.Config
	kube      kubernetes.Interface
}

// newApp runs the controller for the duration of a test.
func newApp(t *testing.T) *app {
	runController(t)
	return newAppWithoutController(t)
}

func newAppWithoutController(t *testing.T) *app {
	name := strings.ToLower(strings.TrimPrefix(t.Name(), "Test"))
	return (&app{T: t, namespace: name[:min(len(name), 60)]}).as("admin", user.SystemPrivilegedGroup)
}

func runController(t *testing.T) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := service.Run(ctx, &events.FakeRecorder{}); err != nil {
			t.Error(err)
		}
	}()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return stop
}

func (a *app) as(name string, groups ...string) *app {
	config := apitest.Must(cluster.Remote(name, groups...))(a.T)
	client := apitest.Must(releaseclient.New(config, a.namespace))(a.T)
	client.Interval = 20 * time.Millisecond
	return &app{T: a.T, Client: client, namespace: a.namespace, config: config, kube: apitest.Must(kubernetes.NewForConfig(config))(a.T)}
}

// user returns a user who may use the release API and do anything with some resources, in this namespace.
func (a *app) user(name string, resources ...string) *app {
	a.Helper()
	meta := metav1.ObjectMeta{Name: "user-" + name}
	apitest.Must(admin.RbacV1().Roles(a.namespace).Create(a.Context(), &rbacv1.Role{ObjectMeta: meta, Rules: []rbacv1.PolicyRule{{
		APIGroups: []string{"*"}, Resources: append(resources, releaseapi.Releases, releaseapi.Undos),
		Verbs: []string{"get", "list", "create", "update", "patch", "delete"},
	}}}, metav1.CreateOptions{}))(a.T)
	apitest.Must(admin.RbacV1().RoleBindings(a.namespace).Create(a.Context(), &rbacv1.RoleBinding{
		ObjectMeta: meta, RoleRef: rbacv1.RoleRef{Kind: "Role", Name: meta.Name}, Subjects: []rbacv1.Subject{{Kind: "User", Name: name}},
	}, metav1.CreateOptions{}))(a.T)
	a.awaitAccess(name, true)
	return a.as(name)
}

func (a *app) awaitAccess(name string, allowed bool) {
	apitest.Eventually(a.T, func() error {
		if allowed != cluster.Server.May(a.Context(), authorizer.AttributesRecord{
			User: &user.DefaultInfo{Name: name}, Verb: "create", Namespace: a.namespace, APIGroup: releaseapi.Group, Resource: releaseapi.Releases,
			ResourceRequest: true,
		}) {
			return errors.New("the authorizer has not seen the binding")
		}
		return nil
	})
}

func (a *app) request(manifests ...string) releaseapi.Request {
	var request releaseapi.Request
	for i, text := range manifests {
		data := apitest.Must(yaml.YAMLToJSON([]byte(text)))(a.T)
		request.Manifests = append(request.Manifests, releaseapi.Manifest{Source: fmt.Sprintf("app.yaml:%d", i+1), Object: data})
	}
	return request
}

func (a *app) send(request releaseapi.Request) (plan, result *releaseapi.Result) {
	a.Helper()
	plan = apitest.Must(a.Plan(a.Context(), "app", request))(a.T)
	return plan, apitest.Must(a.Commit(a.Context(), "app", request, plan))(a.T)
}

func (a *app) commit(manifests ...string) *releaseapi.Release {
	a.Helper()
	_, result := a.send(a.request(manifests...))
	return result.Release
}

// up commits a revision whose Deployments become ready and whose Jobs complete.
func (a *app) up(manifests ...string) *releaseapi.Release {
	a.Helper()
	return a.finish(a.commit(manifests...), releaseapi.Good)
}

// finish plays the leader until a revision is final. A Deployment or a Job fails if its image is "bad", and stays unready if it is "slow".
func (a *app) finish(r *releaseapi.Release, want releaseapi.State) *releaseapi.Release {
	a.Helper()
	ctx, cancel := context.WithTimeout(a.Context(), polling.Timeout())
	played := make(chan struct{})
	go func() {
		for ctx.Err() == nil {
			a.writeStatus(ctx)
			time.Sleep(20 * time.Millisecond)
		}
		close(played)
	}()
	r, err := a.Wait(ctx, r, nil)
	cancel()
	<-played
	if r.State != want || (err == nil) != (want == releaseapi.Good || want == releaseapi.Removed) {
		a.Fatalf("revision %d is %s, want %s; Wait returned %v", r.Revision, r.State, want, err)
	}
	return r
}

// writeStatus ignores errors: it is called again.
func (a *app) writeStatus(ctx context.Context) {
	now := metav1.Now()
	deployments, _ := admin.AppsV1().Deployments(a.namespace).List(ctx, metav1.ListOptions{})
	for _, d := range deployments.Items {
		if d.Status.ObservedGeneration == d.Generation {
			continue
		}
		d.Status = appsv1.DeploymentStatus{ObservedGeneration: d.Generation}
		switch d.Spec.Template.Spec.Containers[0].Image {
		case "bad":
			d.Status.Conditions = []appsv1.DeploymentCondition{{
				Type: appsv1.DeploymentProgressing, Status: corev1.ConditionFalse, Reason: rollout.ReasonFailed, Message: "it crashes",
				LastTransitionTime: now,
			}}
		case "slow":
		default:
			d.Status.Replicas, d.Status.UpdatedReplicas, d.Status.ReadyReplicas, d.Status.AvailableReplicas = 1, 1, 1, 1
		}
		_, _ = admin.AppsV1().Deployments(a.namespace).UpdateStatus(ctx, &d, metav1.UpdateOptions{})
	}
	jobs, _ := admin.BatchV1().Jobs(a.namespace).List(ctx, metav1.ListOptions{})
	for _, job := range jobs.Items {
		if job.Status.StartTime != nil {
			continue
		}
		job.Status = batchv1.JobStatus{StartTime: &now, CompletionTime: &now, Succeeded: 1}
		conditions := []batchv1.JobConditionType{batchv1.JobSuccessCriteriaMet, batchv1.JobComplete}
		if job.Spec.Template.Spec.Containers[0].Image == "bad" {
			job.Status = batchv1.JobStatus{StartTime: &now, Failed: 1}
			conditions = []batchv1.JobConditionType{batchv1.JobFailureTarget, batchv1.JobFailed}
		}
		for _, condition := range conditions {
			job.Status.Conditions = append(job.Status.Conditions, batchv1.JobCondition{Type: condition, Status: corev1.ConditionTrue})
		}
		_, _ = admin.BatchV1().Jobs(a.namespace).UpdateStatus(ctx, &job, metav1.UpdateOptions{})
	}
}

// get returns a field of an object, or "absent".
func (a *app) get(object, jsonPath string) string {
	a.Helper()
	kind, name, _ := strings.Cut(object, "/")
	prefix := map[string]string{
		"deployments": "/apis/apps/v1", "replicasets": "/apis/apps/v1", "jobs": "/apis/batch/v1", "roles": "/apis/rbac.authorization.k8s.io/v1",
		"rolebindings": "/apis/rbac.authorization.k8s.io/v1", "widgets": "/apis/example.com/v1", "cronjobs": "/apis/batch/v1",
	}[kind]
	if prefix == "" {
		prefix = "/api/v1"
	}
	data, err := admin.CoreV1().RESTClient().Get().AbsPath(prefix, "namespaces", a.namespace, kind, name).SetHeader("Accept", "application/json").
		DoRaw(a.Context())
	if apierrors.IsNotFound(err) {
		return absent
	}
	var value any
	if err = errors.Join(err, yaml.Unmarshal(data, &value)); err != nil {
		a.Fatal(err)
	}
	for field := range strings.SplitSeq(jsonPath, ":") {
		if list, isList := value.([]any); isList {
			value = list[0]
		}
		fields, _ := value.(map[string]any)
		value = fields[field]
	}
	return fmt.Sprint(value)
}

const (
	absent    = "absent"
	none      = "<nil>"
	imagePath = "spec:template:spec:containers:image"
	namePath  = "metadata:name"
	uidPath   = "metadata:uid"
)

func (a *app) want(object, jsonPath, want string) {
	a.Helper()
	if got := a.get(object, jsonPath); got != want {
		a.Errorf("%s of %s is %q, want %q", jsonPath, object, got, want)
	}
}

func (a *app) wantError(err error, texts ...string) {
	a.Helper()
	if err == nil {
		a.Fatalf("no error, want one with %q", texts)
	}
	apitest.WantTexts(a.T, err.Error(), texts...)
}

func (a *app) wantPlan(plan *releaseapi.Result, texts ...string) {
	a.Helper()
	var text strings.Builder
	releaseclient.PrintPlan(&text, plan)
	apitest.WantTexts(a.T, strings.Join(strings.Fields(text.String()), " "), texts...)
}

func configMap(name, value string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: ConfigMap, metadata: {name: %s}, data: {value: %q}}`, name, value)
}

func secret(name, stringData string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Secret, metadata: {name: %s}, stringData: {%s}}`, name, stringData)
}

func claim(name, size string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: %s},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: %s}}}}`, name, size)
}

func nodePortService(name string, port int) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s}, spec: {type: NodePort, ports: [{port: 80, nodePort: %d}]}}`, name, port)
}

func deployment(name, image string, spec ...string) string {
	return fmt.Sprintf(`{apiVersion: apps/v1, kind: Deployment, metadata: {name: %s}, spec: {%s selector: {matchLabels: {app: %[1]s}},
  template: {metadata: {labels: {app: %[1]s}}, spec: {containers: [{name: main, image: %[3]s}]}}}}`, name, strings.Join(spec, " "), image)
}

func job(name, image string) string {
	return fmt.Sprintf(`{apiVersion: batch/v1, kind: Job, metadata: {name: %s},
  spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: %s}]}}}}`, name, image)
}

func binding(name, kind, role, user string) string {
	return fmt.Sprintf(`{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: %s},
  roleRef: {apiGroup: rbac.authorization.k8s.io, kind: %s, name: %s}, subjects: [{kind: User, name: %s}]}`, name, kind, role, user)
}

func role(name, resource string) string {
	return fmt.Sprintf(`{apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: %s},
  rules: [{apiGroups: [""], resources: [%s], verbs: [get]}]}`, name, resource)
}
