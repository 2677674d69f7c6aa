package advice

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/rules/guest"
	"shoal/placement"
	"shoal/placement/replvol"
	"shoal/placement/schedule"
)

func node(name, memory string, change func(*corev1.Node)) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}}}
	n.Status.Allocatable = corev1.ResourceList{"cpu": resource.MustParse("4"), "memory": resource.MustParse(memory), "pods": resource.MustParse("9")}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	if change != nil {
		change(n)
	}
	return n
}

func pod(name, memory, on string, change func(*corev1.PodSpec)) *corev1.Pod {
	app, _, _ := strings.Cut(name, "-")
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		Namespace: "shop", Name: name, UID: types.UID(name), Labels: map[string]string{"app": app},
		OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", Name: app, UID: types.UID(app), Controller: new(true)}},
	}}
	p.Spec.NodeName = on
	p.Spec.Containers = make([]corev1.Container, 1)
	p.Spec.Containers[0].Resources.Requests = corev1.ResourceList{"memory": resource.MustParse(memory)}
	if change != nil {
		change(&p.Spec)
	}
	return p
}

func TestWhatWouldHelp(t *testing.T) {
	apart := func(spec *corev1.PodSpec) {
		spec.Affinity = &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{}}
		spec.Affinity.PodAntiAffinity.RequiredDuringSchedulingIgnoredDuringExecution = []corev1.PodAffinityTerm{{
			TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
		}}
	}
	lost := func(n *corev1.Node) {
		n.Status.Conditions[0].Status = corev1.ConditionUnknown
		n.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoSchedule}}
	}
	for name, test := range map[string]struct {
		waits   *corev1.Pod
		cluster []placement.Object
		want    string
	}{
		"it fits": {pod("web-1", "1Gi", "", nil), []placement.Object{node("a", "4Gi", nil)}, ""},
		"too large": {pod("web-1", "8Gi", "", nil), []placement.Object{node("a", "4Gi", nil), node("b", "6Gi", nil), pod("db-1", "1Gi", "b", nil)},
			"ask-less b 5Gi; add-node 8Gi"},
		"the room is in pieces": {pod("web-1", "3Gi", "", nil),
			[]placement.Object{node("a", "4Gi", nil), node("b", "4Gi", nil), pod("db-1", "2Gi", "a", nil), pod("db-2", "2Gi", "b", nil)},
			"ask-less a 2Gi; move a db-1 b; add-node 3Gi"},
		"its sibling is there, and a host is lost": {pod("web-2", "1Gi", "", apart),
			[]placement.Object{node("a", "4Gi", nil), node("b", "4Gi", lost), pod("web-1", "1Gi", "a", apart)},
			"revive b; loosen a podAntiAffinity; add-node 1Gi"},
		"cordoned, or tainted": {pod("web-1", "1Gi", "", nil), []placement.Object{
			node("a", "4Gi", func(n *corev1.Node) { n.Spec.Unschedulable = true }),
			node("b", "4Gi", func(n *corev1.Node) {
				n.Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
			}),
		}, "uncordon a; loosen b tolerations; add-node 1Gi"},
		"its namespace has not opted in to guests": {
			pod("web-1", "1Gi", "", func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{guest.Label: "true"} }),
			[]placement.Object{
				node("a", "4Gi", nil), node("g", "4Gi", func(n *corev1.Node) { n.Labels[guest.Label] = "true" }),
				&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}},
			}, "opt-in g; loosen a nodeSelector"},
		"a host that is not there": {
			pod("web-1", "1Gi", "", func(s *corev1.PodSpec) { s.NodeSelector = map[string]string{corev1.LabelHostname: "z"} }),
			[]placement.Object{node("a", "4Gi", nil)}, "loosen a nodeSelector"},
	} {
		view, now := placement.NewView(), time.Unix(1e9, 0)
		for _, object := range append(test.cluster, test.waits) {
			view.Upsert(object)
		}
		before := fmt.Sprint(schedule.Explain(view, test.waits, now))
		var said []string
		for _, help := range For(view, test.waits, now) {
			words := fmt.Sprint(help.Kind, " ", help.Node, " ", help.Constraint)
			if help.Requests != nil {
				words += help.Requests.Memory().String()
			}
			if help.Other != nil {
				words += help.Other.Name + " " + help.Elsewhere
			}
			said = append(said, strings.Join(strings.Fields(words), " "))
		}
		if got := strings.Join(said, "; "); got != test.want {
			t.Errorf("%s: %q, want %q", name, got, test.want)
		}
		if after := fmt.Sprint(schedule.Explain(view, test.waits, now)); after != before {
			t.Errorf("%s: the view was left changed:\n%s\n%s", name, before, after)
		}
	}
}

func TestAdviceKnowsThatReplicasFollow(t *testing.T) {
	storage := func(room int64, replica bool) func(*corev1.Node) {
		return func(n *corev1.Node) {
			n.Annotations = map[string]string{replvol.OfferAnnotation: replvol.Offer{Room: room}.String()}
			if replica {
				n.Labels[replvol.LabelPrefix+"data"] = "true"
			}
		}
	}
	claim := &corev1.PersistentVolumeClaim{Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "data"}}
	claim.Namespace, claim.Name, claim.Annotations = "shop", "data", map[string]string{"pv.kubernetes.io/bind-completed": "yes"}
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "data"}}
	label := corev1.NodeSelectorRequirement{Key: replvol.LabelPrefix + "data", Operator: corev1.NodeSelectorOpExists}
	terms := []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{label}}}
	pv.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: terms}}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: replvol.Driver, VolumeHandle: "data"}
	waits := pod("db-1", "8Gi", "", func(s *corev1.PodSpec) {
		s.Volumes = []corev1.Volume{{}}
		s.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
	})
	lost := func(n *corev1.Node) {
		storage(0, true)(n)
		n.Status.Conditions[0].Status = corev1.ConditionUnknown
		n.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeUnreachable, Effect: corev1.TaintEffectNoSchedule}}
	}
	for name, test := range map[string]struct {
		a, b *corev1.Node
		want string
	}{
		"a free node gets a replica":      {node("a", "4Gi", storage(0, true)), node("b", "9Gi", storage(1<<30, false)), "[]"},
		"a new node would get one":        {node("a", "4Gi", storage(0, true)), node("b", "9Gi", storage(0, false)), "[ask-less add-node]"},
		"no node could get it from there": {node("a", "9Gi", lost), node("b", "9Gi", storage(1<<30, false)), "[revive]"},
	} {
		view := placement.NewView()
		for _, object := range []placement.Object{test.a, test.b, claim, pv, waits} {
			view.Upsert(object)
		}
		kinds := []Kind{}
		for _, help := range For(view, waits, time.Unix(1e9, 0)) {
			kinds = append(kinds, help.Kind)
		}
		if got := fmt.Sprint(kinds); got != test.want {
			t.Errorf("%s: %s, want %s", name, got, test.want)
		}
	}
}
