package api_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/internal/testkit/polling"
	"shoal/peer/api/apitest"
)

const wardle = "wardle.example.com"

var flunders = schema.GroupVersionResource{Group: wardle, Version: "v1alpha1", Resource: "flunders"}

// sampleServer starts upstream's sample API server for one test, as an operator would: with its permissions, its Service and its APIServices.
func sampleServer(t *testing.T, namespace string) *apitest.Aggregated {
	t.Helper()
	kubectl(t, "", "create", "clusterrolebinding", namespace, "--clusterrole=system:auth-delegator", "--user="+apitest.SampleDelegate)
	kubectl(t, "", "create", "rolebinding", namespace, "-n", "kube-system", "--role=extension-apiserver-authentication-reader", "--user="+apitest.SampleDelegate)
	reader := must(kubernetes.NewForConfig(must(shared.Remote(apitest.SampleDelegate))(t)))(t)
	eventually(t, func() error {
		_, err := reader.CoreV1().ConfigMaps("kube-system").Get(t.Context(), "extension-apiserver-authentication", metav1.GetOptions{})
		return err
	})
	server := must(shared.StartSample(context.WithoutCancel(t.Context()), "sample", namespace))(t)
	for _, version := range []string{"v1alpha1", "v1beta1"} {
		register(t, server, wardle, version)
	}
	return server
}

// register applies an APIService and deletes it when the test ends.
func register(t *testing.T, server *apitest.Aggregated, group, version string) {
	t.Helper()
	kubectl(t, server.Manifest(group, version), "apply", "-f", "-")
	t.Cleanup(func() { kubectl(t, "", "delete", "apiservice", version+"."+group) })
}

func TestAggregatedServer(t *testing.T) {
	namespace(t, "aggregated")
	server := sampleServer(t, "aggregated")

	wantTexts(t, kubectl(t, "", "get", "apiservices"), "v1alpha1.wardle.example.com", "aggregated/sample")
	eventually(t, func() error {
		out, err := shared.Kubectl("", "api-resources", "--api-group="+wardle)
		if err == nil && !strings.Contains(out, "flunders") {
			err = fmt.Errorf("no flunders in %s", out)
		}
		return err
	})
	client := must(dynamic.NewForConfig(must(shared.Remote("admin", "system:masters"))(t)))(t).Resource(flunders).Namespace("aggregated")
	events := must(client.Watch(t.Context(), metav1.ListOptions{}))(t)
	defer events.Stop()
	kubectl(t, "apiVersion: wardle.example.com/v1alpha1\nkind: Flunder\nmetadata: {name: one, namespace: aggregated, labels: {a: b}}\n", "apply", "-f", "-")
	select {
	case event := <-events.ResultChan():
		if event.Type != watch.Added || event.Object.(*unstructured.Unstructured).GetName() != "one" {
			t.Errorf("watched %v", event)
		}
	case <-time.After(polling.Timeout()):
		t.Error("nothing is watched")
	}
	wantTexts(t, kubectl(t, "", "get", "flunders", "-n", "aggregated", "-l", "a=b", "-o", "name"), "flunder.wardle.example.com/one")
	wantTexts(t, kubectl(t, "", "explain", "flunders.spec", "--api-version=wardle.example.com/v1alpha1"), "GROUP:", wardle, "reference")
	wantTexts(t, kubectl(t, "", "explain", "apiservice.spec.caBundle"), "caBundle")
	wantTexts(t, kubectl(t, "", "get", "--raw", "/apis"), `"wardle.example.com/v1beta1"`, `"apiregistration.k8s.io/v1"`)
	wantTexts(t, kubectl(t, "", "get", "--raw", "/apis/"+wardle), `"wardle.example.com/v1alpha1"`, `"preferredVersion"`)
	wantTexts(t, kubectl(t, "", "get", "--raw", "/openapi/v2"), "sample-apiserver.pkg.apis.wardle.v1alpha1.Flunder", "io.k8s.api.apps.v1.Deployment")
	kubectl(t, "", "delete", "flunder", "-n", "aggregated", "one")

	t.Run("users", func(t *testing.T) { aggregatedUsers(t, server) })
}

// aggregatedUsers checks which user the aggregated server sees, for proxied and for direct requests.
func aggregatedUsers(t *testing.T, server *apitest.Aggregated) {
	alice := must(dynamic.NewForConfig(must(shared.Remote("alice", "devs"))(t)))(t).Resource(flunders).Namespace("aggregated")
	if _, err := alice.List(t.Context(), metav1.ListOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("before a role: %v, want Forbidden", err)
	}
	direct := func(config *rest.Config) error {
		config.Host = fmt.Sprintf("https://localhost:%d", server.Port)
		config.CAData, config.ServerName = server.CA, "sample.aggregated.svc"
		_, err := must(dynamic.NewForConfig(config))(t).Resource(flunders).Namespace("aggregated").List(t.Context(), metav1.ListOptions{})
		return err
	}
	token := must(shared.Remote(""))(t)
	token.BearerToken = strings.TrimSpace(kubectl(t, "", "create", "token", "default", "-n", "aggregated"))
	if err := direct(rest.CopyConfig(token)); !apierrors.IsForbidden(err) {
		t.Errorf("with a token, before a role: %v, want Forbidden", err)
	}
	kubectl(t, "", "create", "role", "reader", "-n", "aggregated", "--verb=list", "--resource=flunders."+wardle)
	kubectl(t, "", "create", "rolebinding", "reader", "-n", "aggregated", "--role=reader", "--group=devs", "--serviceaccount=aggregated:default")
	// The server caches a denial for ten seconds.
	polling.Soon(t, "the role counts", func(context.Context) error {
		if _, err := alice.List(t.Context(), metav1.ListOptions{}); err != nil {
			return err
		}
		return direct(rest.CopyConfig(token))
	})

	// The cluster CA signs any name that somebody approves, so its certificate for this name must not authenticate a front proxy.
	forged := must(shared.Remote("front-proxy-client"))(t)
	forged.Wrap(func(next http.RoundTripper) http.RoundTripper { return impostor{next} })
	if err := direct(forged); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), `User "front-proxy-client"`) {
		t.Errorf("an impostor: %v, want Forbidden", err)
	}
}

// impostor claims that its requests come from alice.
type impostor struct{ next http.RoundTripper }

func (i impostor) RoundTrip(request *http.Request) (*http.Response, error) {
	request = request.Clone(request.Context())
	request.Header.Set("X-Remote-User", "alice")
	request.Header.Set("X-Remote-Group", "devs")
	return i.next.RoundTrip(request)
}

// TestFaultyAggregatedServers: a faulty server affects only the requests that need it, and their errors give the reason.
func TestFaultyAggregatedServers(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	for name, c := range map[string]struct {
		handler http.HandlerFunc
		says    string
	}{
		"dead": {nil, "connection refused"},
		"slow": {func(_ http.ResponseWriter, r *http.Request) {
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}, "200 requests wait for"},
		"reset": {func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, "is unreachable"},
		"liar": {func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Content-Type", "application/json")
			if strings.HasPrefix(r.URL.Path, "/apis/liar.example.com/v1/") {
				w.WriteHeader(http.StatusNotFound)
				return
			}
			_, _ = io.WriteString(w, `{"kind":"APIGroupList","apiVersion":"v1","groups":[{"name":"apps","versions":[{"groupVersion":"apps/v9","version":"v9"}]}]}`)
		}, "could not find the requested resource"},
	} {
		t.Run(name, func(t *testing.T) {
			namespace(t, "faulty-"+name)
			group := name + ".example.com"
			var forwarded atomic.Int32 // requests of kubectl's user, other than those for things
			server, stop, err := apitest.ServeAggregated(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.Header.Get("X-Remote-User") == "admin" && !strings.HasSuffix(r.URL.Path, "/things") {
					forwarded.Add(1)
				}
				c.handler(w, r)
			}), "server", "faulty-"+name)
			if err != nil {
				t.Fatal(err)
			}
			defer stop()
			if c.handler == nil {
				stop()
			}
			register(t, server, group, "v1")
			eventually(t, func() error {
				out, err := shared.Kubectl("", "get", "--raw", "/apis/"+group)
				if err == nil && !strings.Contains(out, group+"/v1") {
					err = fmt.Errorf("the group is %s", out)
				}
				return err
			})
			times := 1
			if name == "slow" {
				times = 201
			}
			responses, cancel := requestAll(t, "/apis/"+group+"/v1/things", times)
			defer cancel()
			if err := <-responses; err == nil || !strings.Contains(err.Error(), c.says) {
				t.Errorf("it says %v, want %q", err, c.says)
			}
			// Other requests are served while the slow server holds its 200, and without a request to the faulty server.
			before := forwarded.Load()
			kubectl(t, "", "create", "configmap", "fine", "-n", "faulty-"+name)
			wantTexts(t, kubectl(t, "", "explain", "deployment.spec.replicas"), "desired pods")
			if pending := times - 1 - len(responses); name == "slow" && pending != 200 {
				t.Errorf("other requests were served with %d requests pending at the slow server, want 200", pending)
			}
			if n := forwarded.Load() - before; n != 0 {
				t.Errorf("other requests caused %d requests to the faulty server", n)
			}
			wantTexts(t, kubectl(t, "", "get", "--raw", "/apis/apps"), `"apps/v1"`)
			if out := kubectl(t, "", "get", "--raw", "/apis/apps"); strings.Contains(out, "v9") {
				t.Errorf("the server speaks for others: %s", out)
			}
		})
	}
}

// requestAll sends n concurrent requests and delivers their results. cancel ends those that are still pending.
func requestAll(t *testing.T, path string, n int) (results <-chan error, cancel func()) {
	ctx, stop := context.WithCancel(t.Context())
	errs := make(chan error, n)
	var pending sync.WaitGroup
	for range n {
		pending.Go(func() { errs <- admin.Discovery().RESTClient().Get().AbsPath(path).MaxRetries(0).Do(ctx).Error() })
	}
	return errs, func() { stop(); pending.Wait() }
}
