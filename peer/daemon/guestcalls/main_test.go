package guestcalls

import (
	"bytes"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/peer/api/apitest"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// These tests play guests against a real API and store, by the narrow calls and with a guest's certificate.
var (
	shared *apitest.Cluster
	admin  kubernetes.Interface
	book   *records.Records

	create, update, get = metav1.CreateOptions{}, metav1.UpdateOptions{}, metav1.GetOptions{}
)

func TestMain(m *testing.M) {
	apitest.Main(m, nil, func(c *apitest.Cluster, a kubernetes.Interface) {
		shared, admin, book = c, a, records.New(c.Host, time.Now)
	})
}

func must[T any](value T, err error) func(testing.TB) T { return apitest.Must(value, err) }

type testGuest struct {
	pki.PeerRecord
	kubernetes.Interface
	events *record.FakeRecorder
}

// join registers a guest, which has no Node yet.
func join(t *testing.T, name string) testGuest {
	t.Helper()
	joined, config := shared.Guest(t, name, netip.MustParseAddr("192.0.2.77"))
	return testGuest{joined, must(kubernetes.NewForConfig(config))(t), record.NewFakeRecorder(100)}
}

// newGuest is a guest with a Node.
func newGuest(t *testing.T, name string) testGuest {
	t.Helper()
	g := join(t, name)
	must(g.writeNode(t, &corev1.Node{}))(t)
	return g
}

func (g testGuest) writeNode(t *testing.T, node *corev1.Node) (*corev1.Node, error) {
	return call[*corev1.Node](t, g, noderpc.GuestNodePath, node)
}

func call[Out any](t *testing.T, g testGuest, path string, in any) (out Out, err error) {
	mux, response := http.NewServeMux(), httptest.NewRecorder()
	client := must(kubernetes.NewForConfig(shared.Server.Loopback()))(t)
	(&Server{Client: client, Records: book, Pods: shared.Server.Guests(), Events: g.events, Now: time.Now}).Handle(mux)
	body := bytes.NewReader(must(json.Marshal(in))(t))
	mux.ServeHTTP(response, httptest.NewRequestWithContext(transport.WithCaller(t.Context(), g.PeerID), http.MethodPost, path, body))
	if response.Code != http.StatusOK {
		return out, errors.New(response.Body.String())
	}
	return out, json.Unmarshal(response.Body.Bytes(), &out)
}

// optIn creates a namespace that may use guests.
func optIn(t *testing.T, name string) {
	t.Helper()
	must(admin.CoreV1().Namespaces().Create(t.Context(),
		&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"shoal.io/guests": "true"}}}, create))(t)
	shared.Account(t, name)
}

func named(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name}
}

func podOn(node, namespace, name string, sources ...corev1.VolumeSource) *corev1.Pod {
	pod := &corev1.Pod{
		ObjectMeta: named(namespace, name),
		Spec:       corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{Name: "main", Image: "example.test/image"}}},
	}
	for i, source := range sources {
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: strings.Repeat("v", i+1), VolumeSource: source})
	}
	return pod
}

func addPod(t *testing.T, pod *corev1.Pod) *corev1.Pod {
	t.Helper()
	return must(admin.CoreV1().Pods(pod.Namespace).Create(t.Context(), pod, create))(t)
}

// addSecret creates a Secret, and returns a volume of it.
func addSecret(t *testing.T, namespace, name string) corev1.VolumeSource {
	t.Helper()
	must(admin.CoreV1().Secrets(namespace).Create(t.Context(), &corev1.Secret{ObjectMeta: named(namespace, name)}, create))(t)
	return corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: name}}
}

func claimVolume(name string) corev1.VolumeSource {
	return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
}

func errOf[T any](_ T, err error) error { return err }

// wantForbidden fails unless the API refused with a message that has text.
func wantForbidden(t *testing.T, err error, text string) {
	t.Helper()
	if !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want Forbidden with %q", err, text)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}
