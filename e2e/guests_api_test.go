package e2e

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/internal/httpproxy"
	"shoal/internal/rules/guest"
	"shoal/internal/testkit/polling"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
	"shoal/placement/replvol"
	"shoal/sim/lab"
)

// clientOf is a client of a peer's API with the stolen guest's certificate.
func (g *guestLab) clientOf(t *testing.T, server *lab.Peer) *kubernetes.Clientset {
	certificate := g.identity(t, g.stolen).Certificate()
	client, err := kubernetes.NewForConfig(&rest.Config{
		Host: "https://" + net.JoinHostPort(server.Address, lab.APIPort), QPS: -1,
		Transport: &http.Transport{
			Proxy: httpproxy.Direct, MaxIdleConnsPerHost: 16,
			DialTLSContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				conn, err := g.dial(ctx, certificate, server, "http/1.1")
				if err != nil {
					return nil, err
				}
				return conn, conn.SetDeadline(time.Time{})
			},
		},
	})
	must(t, err)
	return client
}

func isForbidden(t *testing.T, what string, err error) {
	t.Helper()
	if !apierrors.IsForbidden(err) {
		t.Errorf("%s: %v, want Forbidden", what, err)
	}
}

func (g *guestLab) readOnlyTheirOwn(t *testing.T) {
	// A role for all nodes must not widen the rights of guests.
	g.kubectl(t, "create", "clusterrolebinding", "generous", "--clusterrole=cluster-admin", "--group=system:nodes")
	defer g.kubectl(t, "delete", "clusterrolebinding", "generous")
	own := g.podIs(t, invited, "own", "ready", ready)
	others := []*corev1.Pod{g.podIs(t, invited, "neighbours", "ready", ready), g.podIs(t, uninvited, "private", "ready", ready)}
	for _, server := range append([]*lab.Peer{g.stolen}, g.Peers...) {
		client, ctx := g.clientOf(t, server), t.Context()
		core := client.CoreV1()
		reads := func(pod *corev1.Pod) map[string]error {
			results := map[string]error{}
			for _, resource := range []string{"pods", "secrets", "serviceaccounts", "persistentvolumeclaims"} {
				results[resource] = core.RESTClient().Get().Namespace(pod.Namespace).Resource(resource).Name(pod.Name).Do(ctx).Error()
			}
			_, results["token"] = core.ServiceAccounts(pod.Namespace).CreateToken(ctx, pod.Name, &authenticationv1.TokenRequest{
				Spec: authenticationv1.TokenRequestSpec{
					BoundObjectRef: &authenticationv1.BoundObjectReference{APIVersion: "v1", Kind: "Pod", Name: pod.Name, UID: pod.UID},
				},
			}, metav1.CreateOptions{})
			return results
		}
		for what, err := range reads(own) {
			if err != nil {
				t.Errorf("%s of its own pod at %s: %v", what, server.Name, err)
			}
		}
		for _, pod := range others {
			for what, err := range reads(pod) {
				isForbidden(t, what+" of pod "+pod.Name+" at "+server.Name, err)
			}
		}
		for _, uri := range []string{
			"/api/v1/secrets", "/api/v1/namespaces/" + invited + "/secrets", "/api/v1/configmaps", "/api/v1/pods", "/api/v1/nodes",
			"/api/v1/pods?fieldSelector=spec.nodeName%3D" + g.neighbour.Name, "/api/v1/namespaces/" + invited + "/pods/neighbours/log",
			"/api/v1/nodes/" + g.neighbour.Name + "/proxy/pods", "/api/v1/nodes/" + g.Peers[0].Name,
		} {
			isForbidden(t, uri+" at "+server.Name, core.RESTClient().Get().RequestURI(uri).Do(ctx).Error())
		}
		// Approved automatically, this would be a node's certificate without the group of guests.
		_, err := client.CertificatesV1().CertificateSigningRequests().Create(ctx, &certificatesv1.CertificateSigningRequest{
			ObjectMeta: metav1.ObjectMeta{Name: "renewal"},
		}, metav1.CreateOptions{})
		isForbidden(t, "a certificate signing request at "+server.Name, err)
	}
}

func (g *guestLab) attractNoUninvitedPod(t *testing.T) {
	_, err := g.clientOf(t, g.Peers[0]).CoreV1().Nodes().PatchStatus(t.Context(), g.stolen.Name,
		[]byte(`{"status": {"capacity": {"cpu": "9000"}, "allocatable": {"cpu": "9000"}}}`))
	must(t, err)
	for namespace, hosts := range map[string]int{uninvited: len(g.Peers), invited: len(g.Peers) + 2} {
		g.apply(t, namespace, fmt.Sprintf(`{apiVersion: apps/v1, kind: DaemonSet, metadata: {name: agent},
			spec: {selector: {matchLabels: {app: agent}}, template: {metadata: {labels: {app: agent}},
			spec: {terminationGracePeriodSeconds: 1, tolerations: [{operator: Exists}], containers: [{name: main, image: %q}]}}}}`, testImage))
		g.kubectl(t, "-n", namespace, "rollout", "status", "daemonset/agent", "--timeout=1m")
		if pods := g.readyOrNot(t, namespace, "app=agent"); len(pods) != hosts {
			t.Errorf("the DaemonSet of %s has %d pods, want %d", namespace, len(pods), hosts)
		}
		g.kubectl(t, "-n", namespace, "delete", "daemonset/agent", "--wait=false")
	}
	pod := func(name, more string) string {
		return strings.Replace(sh(name, "sleep 600"), "spec:\n", "spec:\n  tolerations: [{operator: Exists}]\n  "+more+"\n", 1)
	}
	g.apply(t, uninvited, pod("drawn", "nodeSelector: {kubernetes.io/hostname: "+g.stolen.Name+"}"))
	g.eventSays(t, uninvited, "drawn", "FailedScheduling", "shoal.io/guests")
	g.refused(t, pod("named", "nodeName: "+g.stolen.Name), []string{"is a guest", "shoal.io/guests"}, "apply", "-n", uninvited, "-f", "-")
	isForbidden(t, "binding the pod", g.client.CoreV1().Pods(uninvited).Bind(t.Context(), &corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Name: "drawn"}, Target: corev1.ObjectReference{Kind: "Node", Name: g.stolen.Name},
	}, metav1.CreateOptions{}))
	g.kubectl(t, "-n", uninvited, "delete", "pod", "drawn")
}

// cannotChangeTheirNode sends what a full peer's Node has, to the API and in the narrow call.
func (g *guestLab) cannotChangeTheirNode(t *testing.T) {
	nodes, ctx := g.clientOf(t, g.Peers[0]).CoreV1().Nodes(), t.Context()
	own, err := nodes.Get(ctx, g.stolen.Name, metav1.GetOptions{})
	must(t, err)
	other, err := g.client.CoreV1().Nodes().Get(ctx, g.Peers[1].Name, metav1.GetOptions{})
	must(t, err)
	annotations := []string{records.PeerAnnotation, records.WireGuardKeyAnnotation, records.APIAnnotation, replvol.OfferAnnotation}
	patches := []string{
		`{"metadata": {"labels": {"` + guest.Label + `": null}}}`, `{"metadata": {"labels": {"` + corev1.LabelTopologyZone + `": "other"}}}`,
		`{"status": {"addresses": [{"type": "InternalIP", "address": "` + g.Peers[1].Address + `"}]}}`,
	}
	for _, key := range annotations {
		patches = append(patches, fmt.Sprintf(`{"metadata": {"annotations": {%q: %q}}}`, key, other.Annotations[key]))
	}
	for _, patch := range patches {
		_, err := nodes.Patch(ctx, own.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{}, "status")
		isForbidden(t, patch, err)
	}
	_, err = nodes.PatchStatus(ctx, other.Name, []byte(`{"status": {"capacity": {"cpu": "1"}}}`))
	isForbidden(t, "another's status", err)

	sent := other.DeepCopy()
	sent.Labels, sent.Annotations[records.MTUAnnotation] = nil, own.Annotations[records.MTUAnnotation]
	sent.Status.DaemonEndpoints = own.Status.DaemonEndpoints
	var body string
	polling.Until(t, often, soon, "the narrow call", func(context.Context) error { // it may conflict with the guest's own
		var status int
		if status, body = g.call(t, noderpc.GuestNodePath, sent); status != http.StatusOK {
			return fmt.Errorf("status %d: %s", status, body)
		}
		return nil
	})
	pinned := func(node *corev1.Node) []any {
		fields := []any{node.Name, node.Spec.PodCIDRs, node.Status.Addresses, node.Labels[guest.Label]}
		for _, key := range annotations {
			fields = append(fields, node.Annotations[key])
		}
		return fields
	}
	if stored := decoded[corev1.Node](t, body); !equality.Semantic.DeepEqual(pinned(&stored), pinned(own)) {
		t.Errorf("the narrow call made %v of %v", pinned(&stored), pinned(own))
	}
}

func (g *guestLab) captureNoService(t *testing.T) {
	core, ctx := g.clientOf(t, g.Peers[0]).CoreV1(), t.Context()
	report := func(ip string) error {
		pod := g.podIs(t, invited, "own", "ready", ready)
		pod.ResourceVersion, pod.Status.PodIP, pod.Status.PodIPs = "", ip, []corev1.PodIP{{IP: ip}}
		_, err := core.Pods(invited).UpdateStatus(ctx, pod, metav1.UpdateOptions{})
		return err
	}
	must(t, report(g.podIs(t, invited, "own", "ready", ready).Status.PodIP))
	for _, ip := range []string{g.podIs(t, uninvited, "private", "ready", ready).Status.PodIP, g.Peers[0].Address, "10.96.0.1"} {
		isForbidden(t, "the pod IP "+ip, report(ip))
	}

	node, err := core.Nodes().Get(ctx, g.stolen.Name, metav1.GetOptions{})
	must(t, err)
	mirror := func(namespace string) error {
		_, err := core.Pods(namespace).Create(ctx, &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{
				Name: "mirror", Labels: map[string]string{"app": "private"}, Annotations: map[string]string{corev1.MirrorPodAnnotationKey: "hash"},
				OwnerReferences: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: node.Name, UID: node.UID, Controller: new(true)}},
			},
			Spec: corev1.PodSpec{NodeName: node.Name, Containers: []corev1.Container{{Name: "main", Image: testImage}}},
		}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	must(t, mirror(invited))
	isForbidden(t, "a mirror pod that matches the Service of another namespace", mirror(uninvited))
}

func (g *guestLab) getNoForeignImage(t *testing.T) {
	layers := map[string]string{}
	for _, namespace := range []string{invited, uninvited} {
		_, archive, layer := freshImage(t, runtime.GOARCH, 1000)
		g.says(t, "image", "push", "-n", namespace, archive, "app:1")
		layers[namespace] = layer.String()
	}
	image := func(namespace string) string { return "shoal.internal/" + namespace + "/app:1" }
	g.kubectl(t, "-n", invited, "run", "pulled", "--image", image(invited), "--overrides", `{"spec": {"nodeName": "`+g.stolen.Name+`"}}`)
	g.podIs(t, invited, "pulled", "ready", ready)
	get := g.httpsAs(g.identity(t, g.stolen).Certificate(), g.Peers[0], noderpc.GuestService)
	for _, try := range []struct {
		image, layer string
		served       bool
	}{{invited, invited, true}, {invited, uninvited, false}, {uninvited, uninvited, false}} {
		query := url.Values{
			"namespace": {invited}, "pod": {"pulled"}, "image": {image(try.image)}, "digest": {layers[try.layer]}, "offset": {"0"},
			"platform": {"linux/" + runtime.GOARCH},
		}
		if status, body, err := get(t.Context(), "/guest/registry/blob?"+query.Encode(), nil); err != nil || (status == http.StatusOK) != try.served {
			t.Errorf("the layer of %s by the image of %s: status %d, %v: %.100q", try.layer, try.image, status, err, body)
		}
	}
}

func (g *guestLab) provisionOnlyTheirClaims(t *testing.T) {
	volume := g.kubectl(t, "-n", invited, "get", "pvc", "own", "-o", "jsonpath={.spec.volumeName}")
	wants(t, g.kubectl(t, "get", "pv", volume, "-o", "jsonpath={.spec.nodeAffinity}"), `"`+g.stolen.Name+`"`)
	for _, namespace := range []string{invited, uninvited} {
		g.apply(t, namespace, `{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: unbound},
			spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}`)
		uid := g.kubectl(t, "-n", namespace, "get", "pvc", "unbound", "-o", "jsonpath={.metadata.uid}")
		claim := noderpc.GuestClaim{Namespace: namespace, Name: "unbound", UID: types.UID(uid), Path: "/tmp/pvc-" + uid}
		if status, body := g.call(t, noderpc.GuestVolumePath, claim); status == http.StatusOK || status == http.StatusNotFound {
			t.Errorf("a volume for a claim of %s that no pod of the guest uses: %d %s", namespace, status, body)
		}
		g.refused(t, "", []string{"NotFound"}, "get", "pv", "pvc-"+uid)
	}
	_, err := g.clientOf(t, g.Peers[0]).CoreV1().PersistentVolumes().Create(t.Context(),
		&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "any"}}, metav1.CreateOptions{})
	isForbidden(t, "a PersistentVolume", err)
	name := g.kubectl(t, "-n", invited, "get", "pvc", "neighbours", "-o", "jsonpath={.spec.volumeName}")
	foreign, err := g.client.CoreV1().PersistentVolumes().Get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	if status, body := g.call(t, noderpc.GuestReclaimPath, noderpc.GuestReclaim{Volume: foreign, Removed: true}); status == http.StatusOK {
		t.Errorf("reclaiming the neighbour's volume: %s", body)
	}
}

func (g *guestLab) floodOnlyThemselves(t *testing.T) {
	client := g.clientOf(t, g.Peers[0])
	huge := fmt.Appendf(nil, `{"status": {"nodeInfo": {"osImage": %q}}}`, strings.Repeat("x", 512<<10))
	_, err := client.CoreV1().Nodes().PatchStatus(t.Context(), g.stolen.Name, huge)
	isForbidden(t, "a huge Node", err)

	ctx, stop := context.WithCancel(t.Context())
	var flood sync.WaitGroup
	defer flood.Wait()
	defer stop()
	var limited atomic.Bool
	for range 4 {
		flood.Go(func() {
			for ctx.Err() == nil {
				request := client.CoreV1().RESTClient().Patch(types.MergePatchType).Resource("nodes").Name(g.stolen.Name).SubResource("status")
				if apierrors.IsTooManyRequests(request.Body(huge[:64<<10]).MaxRetries(0).Do(ctx).Error()) {
					limited.Store(true)
					time.Sleep(5 * time.Millisecond) // other tests share the machine
				}
			}
		})
	}
	polling.Until(t, often, soon, "the guest is limited", func(context.Context) error {
		if !limited.Load() {
			return errNotYet
		}
		return nil
	})
	g.apply(t, invited, secretPod("meanwhile", g.neighbour.Name))
	wants(t, g.in(t, invited, "meanwhile", "cat /secret/key"), secretValue("meanwhile"))
}
