package guestcalls

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"reflect"
	"slices"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/endpoints/request"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/guest"
	"shoal/peer/api/apitest"
)

const unrelated = "no relationship"

func (g testGuest) secret(t *testing.T, namespace, name string) error {
	return errOf(g.CoreV1().Secrets(namespace).Get(t.Context(), name, get))
}

func (g testGuest) token(t *testing.T, pod *corev1.Pod) error {
	return errOf(g.CoreV1().ServiceAccounts(pod.Namespace).CreateToken(t.Context(), "default", &authenticationv1.TokenRequest{
		Spec: authenticationv1.TokenRequestSpec{
			BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
		},
	}, create))
}

func TestGuestReadsOnlyItsOwn(t *testing.T) {
	const ns = "own"
	optIn(t, ns)
	g, other, ctx := newGuest(t, "pi-1"), newGuest(t, "pi-10"), t.Context()
	mine := addPod(t, podOn(g.Name, ns, "mine", addSecret(t, ns, "mine")))
	theirs := addPod(t, podOn(other.Name, ns, "theirs", addSecret(t, ns, "theirs")))
	for _, err := range []error{
		g.secret(t, ns, "mine"), g.token(t, mine), errOf(g.CoreV1().Pods(ns).Get(ctx, "mine", get)), other.secret(t, ns, "theirs"),
	} {
		if err != nil {
			t.Error(err)
		}
	}
	wantForbidden(t, g.secret(t, ns, "theirs"), unrelated)
	wantForbidden(t, g.secret(t, ns, "missing"), unrelated)
	wantForbidden(t, g.secret(t, "kube-system", "any"), "guest-namespaces")
	wantForbidden(t, g.token(t, theirs), "different node")
	wantForbidden(t, errOf(g.CoreV1().Pods(ns).Get(ctx, "theirs", get)), unrelated)
	wantForbidden(t, errOf(g.CoreV1().Pods(ns).Get(ctx, "missing", get)), unrelated)
	wantForbidden(t, errOf(g.CoreV1().Nodes().Get(ctx, other.Name, get)), "its own Node")
	wantForbidden(t, g.CoreV1().Pods(ns).Delete(ctx, "theirs", metav1.DeleteOptions{}), "only delete")
	if served := must(book.ServedSecrets(ctx, g.Name))(t); !slices.Equal(served, []string{"own/mine"}) {
		t.Errorf("served: %v", served)
	}
	// Without the record a Secret would be missing from the list that `peer revoke` prints.
	addPod(t, podOn(g.Name, ns, "late", addSecret(t, ns, "late")))
	if err := book.RemovePeer(ctx, g.PeerID, g.Name); err != nil {
		t.Fatal(err)
	}
	wantError(t, g.secret(t, ns, "late"), "not registered")
}

// Upstream's graph follows pods, and refuses for a moment after the binding: https://github.com/kubernetes/kubernetes/issues/113429
func TestGuestIsAuthorizedAtOnce(t *testing.T) {
	const ns = "at-once"
	optIn(t, ns)
	g := newGuest(t, "prompt")
	for i := range 20 {
		name := fmt.Sprint("n", i)
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: named(ns, name), Spec: claimSpec("none")}
		must(admin.CoreV1().PersistentVolumeClaims(ns).Create(t.Context(), claim, create))(t)
		pod := addPod(t, podOn(g.Name, ns, name, addSecret(t, ns, name), claimVolume(name)))
		if i%2 == 0 {
			shared.Server.Guests().Sent(g.Name, pod, false)
		}
		_, claimErr := g.CoreV1().PersistentVolumeClaims(ns).Get(t.Context(), name, get)
		for _, err := range []error{claimErr, g.secret(t, ns, name), g.token(t, pod)} {
			if err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestGuestLosesAccess(t *testing.T) {
	const ns = "loses"
	optIn(t, ns)
	g, ctx := newGuest(t, "loser"), t.Context()
	deleted := addPod(t, podOn(g.Name, ns, "deleted", addSecret(t, ns, "deleted")))
	stays := addPod(t, podOn(g.Name, ns, "stays", addSecret(t, ns, "stays")))
	// The feeder never says that the pod is gone, as when the guest stops reading its stream.
	shared.Server.Guests().Sent(g.Name, deleted, false)
	if err := g.secret(t, ns, "deleted"); err != nil {
		t.Fatal(err)
	}
	if err := admin.CoreV1().Pods(ns).Delete(ctx, "deleted", *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}
	wantForbidden(t, g.secret(t, ns, "deleted"), unrelated)

	shared.MustKubectl(t, "", "label", "namespace", ns, "shoal.io/guests-")
	apitest.Eventually(t, func() error {
		if err := g.secret(t, ns, "stays"); !apierrors.IsForbidden(err) {
			return fmt.Errorf("the Secret of a namespace that opted out: %v", err)
		}
		return nil
	})
	wantForbidden(t, g.token(t, stays), "guest-namespaces")
	// The guest can still stop the pod.
	must(g.CoreV1().Pods(ns).UpdateStatus(ctx, must(g.CoreV1().Pods(ns).Get(ctx, "stays", get))(t), update))(t)
	if err := g.CoreV1().Pods(ns).Delete(ctx, "stays", *metav1.NewDeleteOptions(0)); err != nil {
		t.Error(err)
	}
}

func TestGuestReadsItsVolumes(t *testing.T) {
	const ns = "csi"
	optIn(t, ns)
	shared.Namespace(t, "driver")
	g, other, ctx := newGuest(t, "mounts"), newGuest(t, "mounts-not"), t.Context()
	addSecret(t, "driver", "for-nodes")
	addSecret(t, "driver", "for-controller")
	must(admin.CoreV1().PersistentVolumes().Create(ctx, &corev1.PersistentVolume{ObjectMeta: named("", "csi"), Spec: corev1.PersistentVolumeSpec{
		Capacity: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}, AccessModes: claimSpec("").AccessModes,
		ClaimRef: &corev1.ObjectReference{Namespace: ns, Name: "data"},
		PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
			Driver: "example.test", VolumeHandle: "h", NodeStageSecretRef: &corev1.SecretReference{Namespace: "driver", Name: "for-nodes"},
			ControllerPublishSecretRef: &corev1.SecretReference{Namespace: "driver", Name: "for-controller"},
		}},
	}}, create))(t)
	attachment := &storagev1.VolumeAttachment{ObjectMeta: named("", "csi"), Spec: storagev1.VolumeAttachmentSpec{
		Attacher: "example.test", NodeName: g.Name, Source: storagev1.VolumeAttachmentSource{PersistentVolumeName: new("csi")},
	}}
	must(admin.StorageV1().VolumeAttachments().Create(ctx, attachment, create))(t)
	slice := &resourcev1.ResourceSlice{ObjectMeta: named("", "devices"), Spec: resourcev1.ResourceSliceSpec{
		Driver: "example.test", NodeName: &g.Name, Pool: resourcev1.ResourcePool{Name: g.Name, ResourceSliceCount: 1},
	}}
	must(admin.ResourceV1().ResourceSlices().Create(ctx, slice, create))(t)
	addPod(t, podOn(g.Name, ns, "db", claimVolume("data")))
	apitest.Eventually(t, func() error { return g.secret(t, "driver", "for-nodes") })
	wantForbidden(t, g.secret(t, "driver", "for-controller"), "")
	wantForbidden(t, other.secret(t, "driver", "for-nodes"), "")
	for _, use := range []func(kubernetes.Interface) error{
		func(c kubernetes.Interface) error { return errOf(c.CoreV1().PersistentVolumes().Get(ctx, "csi", get)) },
		func(c kubernetes.Interface) error {
			return errOf(c.StorageV1().VolumeAttachments().Get(ctx, "csi", get))
		},
		func(c kubernetes.Interface) error {
			return errOf(c.ResourceV1().ResourceSlices().List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + g.Name}))
		},
		func(c kubernetes.Interface) error {
			return c.ResourceV1().ResourceSlices().Delete(ctx, "devices", metav1.DeleteOptions{})
		},
	} {
		wantForbidden(t, use(other), "")
		if err := use(g); err != nil {
			t.Error(err)
		}
	}
}

// Distributions and old guides bind roles to system:nodes.
func TestGuestGainsNothingByRoles(t *testing.T) {
	g, ctx := newGuest(t, "roles"), t.Context()
	binding := must(admin.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
		ObjectMeta: named("", "nodes"), RoleRef: rbacv1.RoleRef{Kind: "ClusterRole", Name: "system:node"},
		Subjects: []rbacv1.Subject{{Kind: rbacv1.GroupKind, Name: "system:nodes"}},
	}, create))(t)
	t.Cleanup(func() {
		_ = admin.RbacV1().ClusterRoleBindings().Delete(context.Background(), binding.Name, metav1.DeleteOptions{})
	})
	kubelet := must(kubernetes.NewForConfig(must(shared.Remote("system:node:kubelet", "system:nodes"))(t)))(t)
	apitest.Eventually(t, func() error { return errOf(kubelet.CoreV1().Secrets("").List(ctx, metav1.ListOptions{})) })
	for _, err := range []error{
		errOf(g.CoreV1().Secrets("").List(ctx, metav1.ListOptions{})),
		errOf(g.CoreV1().Nodes().List(ctx, metav1.ListOptions{})),
		errOf(g.CoreV1().Pods("").Watch(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + g.Name})),
		errOf(g.CoreV1().Nodes().Create(ctx, &corev1.Node{ObjectMeta: named("", g.Name)}, create)),
		errOf(g.CertificatesV1().CertificateSigningRequests().Create(ctx, &certificatesv1.CertificateSigningRequest{}, create)),
		errOf(g.AuthenticationV1().TokenReviews().Create(ctx, &authenticationv1.TokenReview{}, create)),
	} {
		wantForbidden(t, err, "guests may not")
	}
	must(g.Discovery().ServerVersion())(t)
}

func TestGuestNamespacesAtAdmission(t *testing.T) {
	const ns = "private"
	shared.Namespace(t, ns)
	pods, ctx := admin.CoreV1().Pods(ns), t.Context()
	registered, joined := newGuest(t, "registered"), join(t, "joined")
	addPod(t, podOn("", ns, "waits"))
	addPod(t, podOn("no-guest", ns, "elsewhere"))
	bind := func(node string) error {
		return pods.Bind(ctx, &corev1.Binding{ObjectMeta: named(ns, "waits"), Target: corev1.ObjectReference{Name: node}}, create)
	}
	for _, node := range []string{registered.Name, joined.Name} {
		wantForbidden(t, errOf(pods.Create(ctx, podOn(node, ns, "named"), create)), guest.DefaultNamespaces)
		wantForbidden(t, bind(node), guest.DefaultNamespaces)
	}
	set := func(text string) {
		if err := book.SetGuestNamespaces(context.Background(), must(guest.ParseNamespaces(text))(t)); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(func() { set(guest.DefaultNamespaces) })
	set(guest.NoNamespaces)
	wantForbidden(t, bind(registered.Name), "is off")
	set("kubernetes.io/metadata.name=" + ns)
	addPod(t, podOn(registered.Name, ns, "named"))
	if err := bind(registered.Name); err != nil {
		t.Error(err)
	}
}

func TestGuestSeesNoCredentialsOfUsers(t *testing.T) {
	g := newGuest(t, "curious")
	for _, c := range []struct {
		resource, name, subresource string
		stripped                    bool
	}{{"pods", "p", "exec", true}, {"nodes", g.Name + ":10250", "proxy", true}, {"nodes", "trusted", "proxy", false}, {"pods", "p", "proxy", false}} {
		ctx := request.WithRequestInfo(t.Context(), &request.RequestInfo{Resource: c.resource, Name: c.name, Subresource: c.subresource})
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/", nil)
		r.Header = http.Header{"Cookie": {"login=1"}, "Sec-Websocket-Protocol": {"base64url.bearer.authorization.k8s.io.dA, v5.channel.k8s.io"}}
		want, got := r.Header.Clone(), http.Header{}
		if c.stripped {
			want = http.Header{"Sec-Websocket-Protocol": {"v5.channel.k8s.io"}}
		}
		shared.Server.Guests().Before(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { got = r.Header })).ServeHTTP(nil, r)
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
