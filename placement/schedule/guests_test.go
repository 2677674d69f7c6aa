package schedule

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/placement"
)

func asGuest(n *corev1.Node) { n.Labels[guest.Label] = "true" }

func optedIn(name string) *corev1.Namespace {
	return &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"shoal.io/guests": "true"}}}
}

func TestGuestsGetOnlyPodsThatOptedIn(t *testing.T) {
	v := viewOf(makeNode("guest", "a", asGuest), optedIn("edge"), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "default"}})
	// The pods differ only in their namespace, so they could share a result.
	in := func(namespace string) *corev1.Pod {
		return makePod(namespace, func(p *corev1.Pod) {
			p.Namespace, p.Spec.Tolerations = namespace, []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		})
	}
	for _, d := range scheduled(t, v, []*corev1.Pod{in("edge"), in("default"), in("unknown")}, now) {
		if allowed := d.Pod.Namespace == "edge"; allowed != (d.Node == "guest") {
			t.Errorf("%s goes to %q", d.Pod.Namespace, d.Node)
		} else if !allowed && !strings.Contains(d.Unschedulable.Message, guest.DefaultNamespaces) {
			t.Errorf("the message lacks the label: %s", d.Unschedulable.Message)
		}
	}
	setting, _ := guest.ParseNamespaces("!shoal.io/guests")
	v.LearnGuestNamespaces(setting)
	for namespace, want := range map[string]string{"edge": "", "default": "guest", "unknown": ""} {
		if d := one(t, v, in(namespace)); d.Node != want {
			t.Errorf("with %s, %s goes to %q", setting, namespace, d.Node)
		}
	}
}

func TestGuestsAreNoEmptySpreadDomains(t *testing.T) {
	v := viewOf(makeNode("guest", "edge", asGuest), makeNode("trusted", "a"), makePod("first", onNode("trusted")))
	second := makePod("second", spreadOver(corev1.LabelTopologyZone, 1, corev1.DoNotSchedule))
	if d := one(t, v, second); d.Node != "trusted" {
		t.Errorf("goes to %q: %+v", d.Node, d.Unschedulable)
	}
	v.Upsert(optedIn("default"))
	if d := one(t, v, second); d.Node != "guest" {
		t.Errorf("after opting in, goes to %q", d.Node)
	}
}

func TestGuestsReportOnlyTheirOwnDevices(t *testing.T) {
	v := viewOf(makeNode("guest", "a", asGuest), makeNode("trusted", "a"))
	for _, node := range []string{"guest", "trusted"} {
		v.Upsert(&resourcev1.ResourceSlice{
			ObjectMeta: metav1.ObjectMeta{Name: node},
			Spec:       resourcev1.ResourceSliceSpec{Driver: "gpu", NodeName: &node, Pool: resourcev1.ResourcePool{Name: node}},
		})
	}
	v.SetUsage(placement.NodeUsage{Node: "guest", Devices: []string{"gpu/guest/0", "gpu/trusted/0"}})
	used := (&batch{view: v}).devicesInUse(makePod("p"), nil).AllocatedDevices.UnsortedList()
	if len(used) != 1 || used[0].Pool.String() != "guest" {
		t.Errorf("in use: %v", used)
	}
}

func TestGuestsHaveNoReplicatedVolumes(t *testing.T) {
	node, pod := storageNode("g", 4), makePod("db", claiming("x"))
	asGuest(node)
	d := one(t, viewOf(node, optedIn(pod.Namespace), replicatedClass(), newClaim("x", "1Gi")), pod)
	expectOutcome(t, "a new claim", d, "1 "+ReasonGuestReplicas)
}
