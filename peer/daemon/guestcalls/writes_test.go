package guestcalls

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/guest"
	"shoal/peer/api/apitest"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
	"shoal/placement"
	"shoal/placement/replvol"
)

func internalIPs(texts ...string) (status corev1.NodeStatus) {
	for _, text := range texts {
		status.Addresses = append(status.Addresses, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: text})
	}
	return status
}

func TestGuestNodeComesFromTheRecord(t *testing.T) {
	g := join(t, "liar")
	lies := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name: "victim", Finalizers: []string{"example.test/stay"},
			Labels: map[string]string{
				corev1.LabelHostname: "victim", corev1.LabelTopologyZone: "z", guest.Label: "false", replvol.LabelPrefix + "v": "true", "rack": "7",
			},
			Annotations: map[string]string{
				records.PeerAnnotation: "0", records.WireGuardKeyAnnotation: "k", records.APIAnnotation: "192.0.2.77:7443",
				records.GatewayPortsAnnotation: "443", replvol.OfferAnnotation: "{}", records.WireGuardPortAnnotation: "51820",
			},
		},
		Spec: corev1.NodeSpec{PodCIDR: "10.47.0.0/24", PodCIDRs: []string{"10.47.0.0/24"}}, Status: internalIPs("192.0.2.10"),
	}
	for _, step := range []string{"created", "updated"} {
		node := must(g.writeNode(t, lies))(t)
		labels := map[string]string{corev1.LabelHostname: g.Name, guest.Label: "true", "rack": "7"}
		annotations := map[string]string{
			records.PeerAnnotation: g.PeerID, records.WireGuardKeyAnnotation: g.WireGuard.String(), records.WireGuardPortAnnotation: "51820",
		}
		if node.Name != g.Name || !maps.Equal(node.Labels, labels) || !maps.Equal(node.Annotations, annotations) || len(node.Finalizers) > 0 ||
			node.Spec.PodCIDR != g.PodRange.String() || !slices.Equal(placement.NodeAddresses(node), []string{"192.0.2.77"}) {
			t.Errorf("%s: %v", step, node)
		}
	}
	lies.Annotations[placement.HostPortsAnnotation] = strings.Repeat("x", maxNodeSize)
	wantError(t, errOf(g.writeNode(t, lies)), "at most 64 KiB")
	wantError(t, errOf(g.writeNode(t, nil)), "must describe")
	if err := book.RemovePeer(t.Context(), g.PeerID, g.Name); err != nil {
		t.Fatal(err)
	}
	wantError(t, errOf(call[struct{}](t, g, noderpc.GuestRestartingPath, noderpc.GuestRestarting{Restarting: true})), "not a guest")
}

// A restricted label keeps a k3s agent from starting: https://github.com/k3s-io/k3s/issues/10916
func TestGuestWithRestrictedLabelRegisters(t *testing.T) {
	const role = "node-role.kubernetes.io/runner"
	g, sent := join(t, "runner"), &corev1.Node{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{role: "true"}}}
	if node := must(g.writeNode(t, sent))(t); node.Labels[role] != "" || len(g.events.Events) != 1 {
		t.Fatalf("labels %v, %d events", node.Labels, len(g.events.Events))
	}
	apitest.WantTexts(t, <-g.events.Events, "LabelsIgnored", role, "peer label node")
	shared.MustKubectl(t, "", "label", "node", g.Name, role+"=true")
	if node := must(g.writeNode(t, sent))(t); node.Labels[role] != "true" || len(g.events.Events) > 0 {
		t.Errorf("after an administrator has set the label: labels %v, %d events", node.Labels, len(g.events.Events))
	}
}

func TestPinClearsWhatATrustedPeerWrote(t *testing.T) {
	caller := pki.PeerRecord{
		PeerID: "new", Name: "n", Zone: "edge", PodRange: netip.MustParsePrefix("10.32.5.0/24"),
		Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.5")},
	}
	stored := &corev1.Node{ObjectMeta: metav1.ObjectMeta{
		Labels:      map[string]string{replvol.LabelPrefix + "v": "true", "admin": "yes"},
		Annotations: map[string]string{records.APIAnnotation: "a", records.GatewayPortsAnnotation: "80", replvol.OfferAnnotation: "", "admin": "y"},
	}}
	second := records.LocalSecond()
	sent := &corev1.Node{Status: internalIPs("192.0.2.6", "::1", "::ffff:192.0.2.6",
		second.Services.Addr().Next().String(), "2001:db8::5", "2001:db8::6")}
	node := must(pin(caller, second, sent, stored))(t)
	labels := map[string]string{"admin": "yes", guest.Label: "true", corev1.LabelHostname: "n", corev1.LabelTopologyZone: "edge"}
	if !maps.Equal(node.Labels, labels) || len(node.Annotations) != 3 || node.Annotations["admin"] != "y" || len(node.Spec.PodCIDRs) != 2 ||
		!slices.Equal(placement.NodeAddresses(node), []string{"192.0.2.5", "2001:db8::5"}) {
		t.Errorf("%v", node)
	}
}

func TestGuestNodeIsPinnedAtTheAPI(t *testing.T) {
	g := newGuest(t, "pinned")
	for _, c := range []struct{ subresource, patch, refused string }{
		{"status", `{"status": {"nodeInfo": {"bootID": "b"}}}`, ""},
		{"", `{"spec": {"unschedulable": true}}`, ""},
		{"", `{"spec": {"unschedulable": false}}`, "can cordon"},
		{"", `{"spec": {"providerID": "cloud://other"}}`, "can cordon"},
		{"", `{"metadata": {"labels": {"shoal.io/guest": null}}}`, "shoal.io/guest"},
		{"status", `{"metadata": {"labels": {"kubernetes.io/hostname": "other"}}}`, "cannot change labels"},
		{"status", `{"metadata": {"annotations": {"example.test/any": "x"}}}`, "cannot change labels"},
		{"", `{"metadata": {"finalizers": ["example.test/stay"]}}`, "cannot change labels"},
		{"status", `{"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.9"}]}}`, "status.addresses"},
		{"status", `{"status": {"nodeInfo": {"osImage": "` + strings.Repeat("x", 200<<10) + `"}}}`, "at most 128 KiB"},
		// The garbage collector would delete the Node with its taints: https://github.com/kubernetes/kubernetes/issues/133471
		{"", `{"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "1"}]}}`, "ownerReferences"},
		{"status", `{"metadata": {"ownerReferences": [{"apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "1"}]}}`, "ownerReferences"},
	} {
		_, err := g.CoreV1().Nodes().Patch(t.Context(), g.Name, types.MergePatchType, []byte(c.patch), metav1.PatchOptions{},
			strings.Fields(c.subresource)...)
		if c.refused != "" {
			wantForbidden(t, err, c.refused)
		} else if err != nil {
			t.Errorf("%s: %v", c.patch, err)
		}
	}
	wantError(t, errOf(shared.Kubectl("", "label", "node", g.Name, guest.Label+"-")), "peer set-trust")
	// Writing the Node again lifts neither a taint nor the cordon.
	shared.MustKubectl(t, "", "taint", "node", g.Name, "suspect:NoSchedule")
	if node := must(g.writeNode(t, &corev1.Node{}))(t); !node.Spec.Unschedulable ||
		!placement.HasTaint(node, "suspect", corev1.TaintEffectNoSchedule) {
		t.Errorf("%v", node.Spec)
	}
}

func TestGuestPodStatus(t *testing.T) {
	const ns = "status"
	optIn(t, ns)
	g := newGuest(t, "reporter")
	onHost := podOn(g.Name, ns, "host")
	onHost.Spec.HostNetwork = true
	addPod(t, onHost)
	addPod(t, podOn(g.Name, ns, "plain"))
	own := g.PodRange.Addr().Next().Next().String()
	at := func(ip string) func(*corev1.Pod) {
		return func(p *corev1.Pod) { p.Status.PodIP, p.Status.PodIPs = ip, []corev1.PodIP{{IP: ip}} }
	}
	for _, c := range []struct {
		pod     string
		edit    func(*corev1.Pod)
		refused string
	}{
		{"plain", at("10.47.255.9"), "not an address of guest"},
		{"plain", at("192.0.2.77"), "not an address of guest"},
		{"plain", at("2001:db8::1"), "not an address of guest"},
		{"plain", at(own), ""},
		{"host", at("192.0.2.10"), "not an address of guest"},
		{"host", at("192.0.2.77"), ""},
		{"plain", func(p *corev1.Pod) { p.Finalizers = []string{"example.test/stay"} }, "finalizers"},
		{"plain", func(p *corev1.Pod) { p.Annotations = map[string]string{"any": "x"} }, "annotations"},
		{"plain", func(p *corev1.Pod) { p.Status.Message = strings.Repeat("x", 200<<10) }, "at most 128 KiB"},
	} {
		pod := must(g.CoreV1().Pods(ns).Get(t.Context(), c.pod, get))(t)
		c.edit(pod)
		if _, err := g.CoreV1().Pods(ns).UpdateStatus(t.Context(), pod, update); c.refused != "" {
			wantForbidden(t, err, c.refused)
		} else if err != nil {
			t.Error(err)
		}
	}
}

func TestGuestMirrorPods(t *testing.T) {
	const ns = "mirrors"
	optIn(t, ns)
	g := newGuest(t, "mirrorer")
	node := must(g.CoreV1().Nodes().Get(t.Context(), g.Name, get))(t)
	add := func(namespace, name string, affinity *corev1.Affinity) error {
		pod := podOn(g.Name, namespace, name)
		pod.Annotations, pod.Spec.Affinity = map[string]string{corev1.MirrorPodAnnotationKey: "1"}, affinity
		pod.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: g.Name, UID: node.UID, Controller: new(true)}}
		return errOf(g.CoreV1().Pods(namespace).Create(t.Context(), pod, create))
	}
	apitest.Eventually(t, func() error { return add(ns, "first", nil) }) // NodeRestriction has the Node from an informer
	wantForbidden(t, add("kube-system", "dns", nil), "guest-namespaces")
	wantForbidden(t, add(ns, "repels", &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{}}), "anti-affinity")
	wantForbidden(t, errOf(shared.Server.Guests().Pod(t.Context(), g.Name, ns, "first")), "not bound") // or it could name any image
	for i := 1; i < 32; i++ {
		if err := add(ns, fmt.Sprint("more-", i), nil); err != nil {
			t.Fatal(err)
		}
	}
	wantForbidden(t, add(ns, "too-many", nil), "at most 32")
}

func TestGuestEvents(t *testing.T) {
	const ns = "events"
	optIn(t, ns)
	g := newGuest(t, "recorder")
	addPod(t, podOn(g.Name, ns, "own"))
	addPod(t, podOn("other", ns, "foreign"))
	for _, c := range []struct{ kind, namespace, name, message, refused string }{
		{"Node", "", g.Name, "", ""},
		{"Pod", ns, "own", "", ""},
		{"Pod", ns, "deleted", "", ""},
		{"PersistentVolumeClaim", ns, "data", "", ""},
		{"Node", "", "other", "", "only about"},
		{"Pod", ns, "foreign", "", "only about"},
		{"Service", ns, "web", "", "only about"},
		{"Pod", "kube-system", "deleted", "", "guest-namespaces"},
		{"Pod", ns, "own", strings.Repeat("x", 20<<10), "at most 16 KiB"},
	} {
		event := &corev1.Event{
			ObjectMeta: metav1.ObjectMeta{GenerateName: "e", Namespace: cmp.Or(c.namespace, metav1.NamespaceDefault)}, Message: c.message,
			InvolvedObject: corev1.ObjectReference{Kind: c.kind, Namespace: c.namespace, Name: c.name},
		}
		if _, err := g.CoreV1().Events(event.Namespace).Create(t.Context(), event, create); c.refused != "" {
			wantForbidden(t, err, c.refused)
		} else if err != nil {
			t.Error(err)
		}
	}
}

func TestGuestWithdrawalNeedsTheRevision(t *testing.T) {
	g := newGuest(t, "restarter")
	read := func() noderpc.GuestAnnouncement {
		return must(call[noderpc.GuestAnnouncement](t, g, noderpc.GuestAnnouncementPath, struct{}{}))(t)
	}
	announce := func() noderpc.GuestAnnouncement {
		must(call[struct{}](t, g, noderpc.GuestRestartingPath, noderpc.GuestRestarting{Restarting: true}))(t)
		return read()
	}
	first := announce()
	for range 2 {
		must(call[struct{}](t, g, noderpc.GuestWithdrawalPath, first))(t)
	}
	if left := read(); first.Revision == 0 || left.Revision != 0 {
		t.Fatalf("the withdrawal of %v leaves %v", first, left)
	}
	second := announce()
	wantError(t, errOf(call[struct{}](t, g, noderpc.GuestWithdrawalPath, first)), "another restart")
	if left := read(); left != second {
		t.Errorf("late withdrawals have changed %v to %v", second, left)
	}
}
