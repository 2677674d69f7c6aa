package releases

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/apiserver/pkg/authorization/authorizer"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"shoal/internal/rules/preview"
	"shoal/internal/rules/reclaim"
	"shoal/internal/sleep"
	"shoal/internal/testkit/polling"
	"shoal/peer/api/apitest"
	"shoal/peer/network/policycrd"
	"shoal/peer/state/feed"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/setting"
)

// writesLeft, if set, is the number of writes that the service makes before it seems to crash.
var writesLeft atomic.Pointer[atomic.Int32]

type crashing struct{ http.RoundTripper }

func (c crashing) RoundTrip(r *http.Request) (*http.Response, error) {
	if left := writesLeft.Load(); left != nil && r.Method != http.MethodGet && left.Add(-1) < 0 {
		return nil, errors.New("the peer has crashed")
	}
	return c.RoundTripper.RoundTrip(r)
}

func (h hookedAPI) OnBehalfOf(u user.Info) *rest.Config {
	config := h.Server.OnBehalfOf(u)
	config.Wrap(func(next http.RoundTripper) http.RoundTripper { return crashing{podListHook{next}} })
	return config
}

var previewCluster sync.Once

const policiesPath = "/apis/policy.networking.k8s.io/v1beta1/clusternetworkpolicies"

// newParent returns a project's administrator, and a pipeline that may only use its previews.
func newParent(t *testing.T) (owner, ci *app) {
	owner = newApp(t)
	previewCluster.Do(func() {
		apitest.Must(0, cluster.Server.Define(t.Context(), apitest.Must(policycrd.Definition())(t)))(t)
		polling.Soon(t, "the policies are served", func(ctx context.Context) error {
			return admin.CoreV1().RESTClient().Get().AbsPath(policiesPath).SetHeader("Accept", "application/json").Do(ctx).Error()
		})
		for role, from := range map[string]string{"view": "view", "edit": "view edit"} { // the aggregation controller's part
			stored := apitest.Must(admin.RbacV1().ClusterRoles().Get(t.Context(), role, metav1.GetOptions{}))(t)
			for name := range strings.FieldsSeq(from) {
				selector := metav1.ListOptions{LabelSelector: "rbac.authorization.k8s.io/aggregate-to-" + name + "=true"}
				for _, part := range apitest.Must(admin.RbacV1().ClusterRoles().List(t.Context(), selector))(t).Items {
					stored.Rules = append(stored.Rules, part.Rules...)
				}
			}
			apitest.Must(admin.RbacV1().ClusterRoles().Update(t.Context(), stored, metav1.UpdateOptions{}))(t)
		}
	})
	cluster.Namespace(t, owner.namespace)
	owner.create(binding("ci", "ClusterRole", `"`+preview.Role+`"`, "ci"))
	ci = owner.as("ci")
	polling.Soon(t, "the pipeline has its role", func(ctx context.Context) error { _, err := ci.Previews(ctx); return err })
	setPreviewDomain(t, "example.net")
	t.Cleanup(func() { skew.Store(0) })
	return owner, ci
}

func setPreviewDomain(t *testing.T, domain string) {
	apitest.Must(0, setting.PreviewDomain.Set(t.Context(), service.Records, domain))(t)
	polling.Soon(t, "the setting is readable", func(ctx context.Context) error {
		if got, err := setting.PreviewDomain.Get(ctx, service.Records); got != domain {
			return fmt.Errorf("it is %q: %v", got, err)
		}
		return nil
	})
}

// lead runs the expiry as a new meta leader would, and plays the namespace controller for previews.
func (a *app) lead() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { service.ExpirePreviews(ctx) })
	running.Go(func() {
		for sleep.For(ctx, 50*time.Millisecond) == nil {
			if list, err := admin.CoreV1().Namespaces().List(ctx, metav1.ListOptions{LabelSelector: preview.ParentLabel}); err == nil {
				for _, namespace := range list.Items {
					finalize(ctx, &namespace)
				}
			}
		}
	})
	stop = func() { cancel(); running.Wait() }
	a.Cleanup(stop)
	return stop
}

// finalize empties and removes a terminating namespace. It ignores errors: it is called again.
func finalize(ctx context.Context, namespace *corev1.Namespace) {
	if namespace.DeletionTimestamp == nil {
		return
	}
	for _, resource := range []string{"secrets", "resourcequotas", "limitranges", "persistentvolumeclaims", "services", "rolebindings",
		"deployments", "ingresses"} {
		prefix := "/api/v1"
		if groups[resource] != "" {
			prefix = "/apis/" + groups[resource] + "/v1"
		}
		if admin.CoreV1().RESTClient().Delete().AbsPath(prefix, "namespaces", namespace.Name, resource).Do(ctx).Error() != nil {
			return
		}
	}
	(&app{namespace: namespace.Name}).releaseClaims(ctx)
	namespace.Spec.Finalizers = nil
	_, _ = admin.CoreV1().Namespaces().Finalize(ctx, namespace, metav1.UpdateOptions{})
}

func (a *app) tryOpen(name string, ttl time.Duration) (*releaseapi.OpenedPreview, error) {
	return a.OpenPreview(a.Context(), releaseapi.PreviewRequest{Name: name, TTLSeconds: int32(ttl.Seconds())}, false)
}

// open returns the pipeline's view of a preview.
func (a *app) open(name string, ttl time.Duration) *app {
	a.Helper()
	return (&app{T: a.T, namespace: apitest.Must(a.tryOpen(name, ttl))(a.T).Namespace}).as("ci")
}

func (a *app) may(name, verb, resource string) bool {
	return cluster.Server.May(a.Context(), authorizer.AttributesRecord{
		User: &user.DefaultInfo{Name: name}, Verb: verb, Namespace: a.namespace, Resource: resource, ResourceRequest: true,
	})
}

func (a *app) namespaceUID() string {
	namespace, err := admin.CoreV1().Namespaces().Get(a.Context(), a.namespace, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return absent
	}
	return string(apitest.Must(namespace, err)(a.T).UID)
}

func (a *app) hasPolicy() bool {
	return admin.CoreV1().RESTClient().Get().AbsPath(policiesPath, "shoal-preview-"+a.namespace).SetHeader("Accept", "application/json").
		Do(a.Context()).Error() == nil
}

func (a *app) awaitPreviews(want ...string) {
	a.Helper()
	polling.Soon(a.T, fmt.Sprint("the previews are ", want), func(ctx context.Context) error {
		list, err := a.Previews(ctx)
		var names []string
		for _, p := range list {
			names = append(names, p.Name)
		}
		slices.Sort(names)
		if err != nil || !slices.Equal(names, want) {
			return fmt.Errorf("they are %v: %v", list, err)
		}
		return nil
	})
}

func (a *app) tryCreate(manifest string) (*unstructured.Unstructured, error) {
	object := &unstructured.Unstructured{}
	apitest.Must(0, yaml.Unmarshal([]byte(manifest), object))(a.T)
	resource, _ := meta.UnsafeGuessKindToResource(object.GroupVersionKind())
	return a.resource(resource.Resource).Create(a.Context(), object, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
}

func TestPreviewAccess(t *testing.T) {
	owner, ci := newParent(t)
	variables := releaseapi.PreviewVariablesSecret(owner.namespace)
	owner.create(binding("dev", "ClusterRole", "edit", "dev"), binding("reader", "ClusterRole", "view", "reader"),
		secret(releaseapi.VariablesSecret(owner.namespace), "KEY: production"), secret(variables, "KEY: first"))
	planned := apitest.Must(ci.OpenPreview(t.Context(), releaseapi.PreviewRequest{Name: "feature/a"}, true))(t)
	if planned.Phase != releaseapi.PreviewAbsent || planned.Domain != "example.net" || fmt.Sprint(planned.Variables) != "map[KEY:first]" {
		t.Errorf("the dry run returns %+v", planned)
	}
	ci.awaitPreviews()

	p := ci.open("feature/a", time.Hour)
	copied := "secrets/" + releaseapi.VariablesSecret(p.namespace)
	p.want(copied, "data:KEY", "Zmlyc3Q=")
	p.want("resourcequotas/shoal-preview", "status:hard:pods", "40")
	polling.Soon(t, "the roles apply", func(context.Context) error {
		got := fmt.Sprint(p.may("ci", "create", "pods"), p.may("dev", "create", "pods"), p.may("reader", "list", "pods"),
			p.may("reader", "get", "secrets"), p.may("ci", "update", "resourcequotas"), p.may("ci", "update", "namespaces"),
			owner.may("ci", "get", "secrets"), owner.may("ci", "list", "pods"))
		if got != "true true true false false false false false" {
			return errors.New(got)
		}
		return nil
	})
	_, err := owner.as("dev").tryOpen("mine", time.Hour)
	owner.wantError(err, "forbidden")
	owner.as("reader").awaitPreviews("feature/a")

	owner.delete("rolebindings/dev")
	owner.patch("secrets/"+variables, `{"stringData":{"KEY":"other"}}`)
	uid := p.namespaceUID()
	ci.open("feature/a", time.Hour)
	if p.namespaceUID() != uid {
		t.Error("a renewal re-created the namespace")
	}
	p.want(copied, "data:KEY", "b3RoZXI=")
	edit := apitest.Must(admin.RbacV1().RoleBindings(p.namespace).Get(t.Context(), "shoal-preview-edit", metav1.GetOptions{}))(t)
	if slices.ContainsFunc(edit.Subjects, func(s rbacv1.Subject) bool { return s.Name != "ci" }) {
		t.Errorf("after the renewal, edit is bound to %v", edit.Subjects)
	}
}

func TestPreviewAdmission(t *testing.T) {
	_, ci := newParent(t)
	p := ci.open("pr-1", time.Hour)
	cluster.Account(t, p.namespace)
	host := preview.Host("web", p.namespace, "example.net")
	object := func(version, kind, annotations, spec string) string {
		return fmt.Sprintf(`{apiVersion: %s, kind: %s, metadata: {name: a, annotations: {%s}}, spec: {%s}}`, version, kind, annotations, spec)
	}
	pod := func(spec string) string { return object("v1", "Pod", "", "containers: [{name: a, image: a}], "+spec) }
	service := func(annotations, spec string) string {
		return object("v1", "Service", annotations, "ports: [{port: 80}], "+spec)
	}
	claim := func(annotations, spec string) string {
		return object("v1", "PersistentVolumeClaim", annotations, "accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, "+spec)
	}
	ingress := func(annotations, spec string) string {
		return object("networking.k8s.io/v1", "Ingress", annotations, spec)
	}
	own := "rules: [{host: " + host + "}], "

	var admitted *unstructured.Unstructured
	polling.Soon(t, "a plain pod is admitted", func(context.Context) (err error) { admitted, err = p.tryCreate(pod("")); return err })
	apitest.WantTexts(t, fmt.Sprint(admitted.Object), "priority:-1000", "limits:map[memory:1Gi] requests:map[memory:0]")
	apitest.WantTexts(t, fmt.Sprint(apitest.Must(p.tryCreate(claim("", "")))(t).Object), "shoal.io/backup:false", "storageClassName:local")
	apitest.Must(p.tryCreate(ingress("nginx.ingress.kubernetes.io/auth-secret: users", own+"tls: [{hosts: ["+host+"]}]")))(t)
	apitest.Must(p.tryCreate(service("", "")))(t)
	for manifest, want := range map[string]string{
		pod("hostNetwork: true"):                                              "PodSecurity",
		pod("volumes: [{name: a, hostPath: {path: /srv}}]"):                   "PodSecurity",
		pod("priorityClassName: system-cluster-critical"):                     "negative priority",
		pod("volumes: [{name: a, nfs: {server: 192.0.2.1, path: /}}]"):        "storage from outside",
		service("", "type: LoadBalancer"):                                     "type ClusterIP",
		service("", "type: NodePort"):                                         "type ClusterIP",
		service("", "type: ExternalName, externalName: web.shop"):             "type ClusterIP",
		service("", "externalIPs: [192.0.2.1]"):                               "no externalIPs",
		service("shoal.io/network: proxy", ""):                                "network of other projects",
		claim("", "storageClassName: replicated"):                             "storageClassName local",
		claim("volume.beta.kubernetes.io/storage-class: local", ""):           "storageClassName local",
		claim("", "volumeName: of-production"):                                "starts empty",
		ingress("", "rules: [{host: shop.example.com}]"):                      `not "shop.example.com"`,
		ingress("", "rules: [{host: '*.example.net'}]"):                       `not "*.example.net"`,
		ingress("", "rules: [{}]"):                                            `not ""`,
		ingress("", own+"tls: [{hosts: [shop.example.com]}]"):                 `not "shop.example.com"`,
		ingress("", own+"tls: [{secretName: a}]"):                             `not ""`,
		ingress("", "defaultBackend: {service: {name: a, port: {name: a}}}"):  "no defaultBackend",
		ingress("nginx.ingress.kubernetes.io/server-alias: example.com", own): "server-alias",
		ingress("nginx.ingress.kubernetes.io/auth-url: http://web.shop", own): "auth-url",
		ingress("nginx.ingress.kubernetes.io/auth-secret: shop/users", own):   "without a namespace",
	} {
		if _, err := p.tryCreate(manifest); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want a refusal with %q", manifest, err, want)
		}
	}
	large := object("v1", "Pod", "", "containers: [{name: a, image: a, resources: {requests: {memory: 1200M}}}]")
	apitest.WantTexts(t, fmt.Sprint(apitest.Must(p.tryCreate(large))(t).Object), "limits:map[memory:1200M] requests:map[memory:1200M]")
	_, err := p.tryCreate(object("v1", "Pod", "", "containers: [{name: a, image: a, resources: {limits: {memory: 33Gi}}}]"))
	p.wantError(err, "exceeded quota")

	p.create(claim("", ""))
	_, err = p.resource("persistentvolumeclaims").Patch(t.Context(), "a", "application/merge-patch+json",
		[]byte(`{"spec":{"volumeName":"of-production"}}`), metav1.PatchOptions{})
	p.wantError(err, "starts empty")

	setPreviewDomain(t, "")
	_, err = ci.open("pr-1", time.Hour).tryCreate(ingress("", own))
	p.wantError(err, "peer set preview-domain")
}

func TestPreviewRefusals(t *testing.T) {
	owner, ci := newParent(t)
	refused := func(a *app, name string, ttl time.Duration, texts ...string) {
		t.Helper()
		_, err := a.tryOpen(name, ttl)
		a.wantError(err, texts...)
	}
	refused(ci, "", time.Hour, "is empty")
	refused(ci, "pr-1\r", time.Hour, "control characters")
	for _, ttl := range []time.Duration{-time.Hour, time.Minute - time.Second, preview.MaxTTL + time.Second} {
		refused(ci, "pr-1", ttl, "1m to 30d")
	}
	cluster.Namespace(t, preview.Namespace(owner.namespace, "taken"))
	refused(ci, "taken", time.Hour, "is not this preview's")
	refused((&app{T: t, namespace: "no-such-parent"}).as("admin", user.SystemPrivilegedGroup), "pr-1", time.Hour, "does not exist")
	ci.awaitPreviews()

	first := ci.open("first", time.Minute)
	refused(first.as("admin", user.SystemPrivilegedGroup), "nested", time.Hour, "cannot have previews")
	var opening sync.WaitGroup
	var opened atomic.Int32
	for i := range preview.MaxPerParent + 1 {
		opening.Go(func() {
			if _, err := ci.tryOpen(fmt.Sprint("pr-", i), time.Hour); err == nil {
				opened.Add(1)
			} else if !strings.Contains(err.Error(), "These expire first: first (") {
				t.Error(err)
			}
		})
	}
	opening.Wait()
	if opened.Load() != preview.MaxPerParent-1 {
		t.Errorf("%d more previews were opened", opened.Load())
	}
	ci.open("first", time.Hour) // the limit does not hinder a renewal
}

func TestPreviewExpiry(t *testing.T) {
	owner, ci := newParent(t)
	stop := owner.lead()
	short, renewed := ci.open("short", time.Hour), ci.open("renewed", time.Hour)
	ci.open("renewed", 3*time.Hour)
	short.create(secret("token", "a: b"), claim("rows", "1Gi"))
	short.patch("secrets/token", `{"stringData":{"a":"c"}}`)
	isKept := func() bool {
		return apitest.Must(cluster.Server.KeptSecret(t.Context(), feed.Secrets+short.namespace+"/token"))(t).Value != nil
	}
	if !isKept() {
		t.Fatal("keep-deleted is off")
	}
	owner.create(claim("rows", "1Gi"))
	volumes := map[string]bool{short.bind("rows"): true, owner.bind("rows"): false}
	for name := range volumes {
		cluster.MustKubectl(t, "", "patch", "pv", name, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Delete"}}`)
	}
	// Neither a label nor a name makes a namespace expire.
	labeled := &app{T: t, namespace: preview.Namespace(owner.namespace, "labeled")}
	replaced := ci.open("replaced", time.Hour)
	marks := apitest.Must(admin.CoreV1().Namespaces().Get(t.Context(), replaced.namespace, metav1.GetOptions{}))(t)
	apitest.Must(0, admin.CoreV1().Namespaces().Delete(t.Context(), replaced.namespace, metav1.DeleteOptions{}))(t)
	for _, name := range []string{labeled.namespace, replaced.namespace} {
		polling.Soon(t, name+" is created by hand", func(ctx context.Context) error {
			copied := metav1.ObjectMeta{Name: name, Labels: marks.Labels, Annotations: marks.Annotations}
			_, err := admin.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: copied}, metav1.CreateOptions{})
			return err
		})
	}

	stop()
	skew.Store(int64(2 * time.Hour))
	owner.lead()
	ci.awaitPreviews("renewed")
	if short.namespaceUID() != absent || short.hasPolicy() || isKept() {
		t.Errorf("there remain the namespace %s, the policy (%v) or a Secret (%v)", short.namespaceUID(), short.hasPolicy(), isKept())
	}
	for name, discarded := range volumes {
		pv := apitest.Must(admin.CoreV1().PersistentVolumes().Get(t.Context(), name, metav1.GetOptions{}))(t)
		if (pv.Spec.ClaimRef.UID == reclaim.Discarded) != discarded {
			t.Errorf("the volume of %s has the claim %s", pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.UID)
		}
	}
	for _, a := range []*app{renewed, labeled, replaced} {
		if namespace, err := admin.CoreV1().Namespaces().Get(t.Context(), a.namespace, metav1.GetOptions{}); err != nil ||
			namespace.DeletionTimestamp != nil {
			t.Errorf("namespace %s was deleted: %v", a.namespace, err)
		}
	}
	polling.Soon(t, "undo refuses the namespace", func(ctx context.Context) error {
		_, err := short.as("admin", user.SystemPrivilegedGroup).PlanUndo(ctx, releaseapi.UndoRequest{Namespace: true})
		if err == nil || !strings.Contains(err.Error(), "was a preview") {
			return fmt.Errorf("it returns %v", err)
		}
		return nil
	})
}

func TestPreviewIsReopened(t *testing.T) {
	owner, ci := newParent(t)
	p := ci.open("pr-1", time.Hour)
	for how, remove := range map[string]func() error{
		"through the API": func() error { return ci.DeletePreview(t.Context(), p.namespace) },
		"by hand": func() error {
			return admin.CoreV1().Namespaces().Delete(t.Context(), p.namespace, metav1.DeleteOptions{})
		},
	} {
		uid := p.namespaceUID()
		apitest.Must(0, remove())(t)
		if _, err := ci.tryOpen("pr-1", time.Hour); !apierrors.IsConflict(err) {
			t.Fatalf("a preview that is deleted %s was renewed: %v", how, err)
		}
		stop := owner.lead()
		polling.Soon(t, "the preview starts over", func(context.Context) error { _, err := ci.tryOpen("pr-1", time.Hour); return err })
		stop()
		if p.namespaceUID() == uid || !p.hasPolicy() {
			t.Errorf("after a deletion %s, the preview has its old namespace, or no policy", how)
		}
	}
}

func TestPreviewCreationIsInterrupted(t *testing.T) {
	owner, ci := newParent(t)
	owner.create(secret(releaseapi.PreviewVariablesSecret(owner.namespace), "KEY: value"))
	ci.RetryFor = 0
	crashes := func(name string, writes int32) (*app, bool) {
		left := new(atomic.Int32)
		left.Store(writes)
		writesLeft.Store(left)
		defer writesLeft.Store(nil)
		_, err := ci.tryOpen(name, time.Hour)
		p := &app{T: t, namespace: preview.Namespace(owner.namespace, name)}
		if err != nil && p.get("rolebindings/shoal-preview-edit", namePath) != absent {
			t.Errorf("after %d writes, access precedes the end: %v", writes, err)
		}
		return p, err != nil
	}
	for writes := int32(0); ; writes++ {
		resumed, crashed := crashes(fmt.Sprint("resumed-", writes), writes)
		if !crashed {
			if writes < 6 {
				t.Errorf("a creation has only %d writes", writes)
			}
			return
		}
		abandoned, _ := crashes(fmt.Sprint("abandoned-", writes), writes)
		ci.open(fmt.Sprint("resumed-", writes), time.Hour)
		resumed.want("resourcequotas/shoal-preview", "status:used:pods", "0")
		if !resumed.hasPolicy() {
			t.Errorf("after %d writes, the repeated request creates no policy", writes)
		}
		skew.Add(int64(2 * time.Hour))
		stop := owner.lead()
		ci.awaitPreviews()
		stop()
		if abandoned.namespaceUID() != absent || abandoned.hasPolicy() {
			t.Errorf("after %d writes, the preview does not expire", writes)
		}
	}
}
