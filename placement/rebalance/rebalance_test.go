package rebalance

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"shoal/internal/rules/hostdata"
	"shoal/placement"
	"shoal/placement/internal/world"
	"shoal/placement/schedule"
	planner "shoal/placement/workload"
)

const host, zone = corev1.LabelHostname, corev1.LabelTopologyZone

type tester interface{ Fatalf(string, ...any) }

type cluster struct{ *world.World }

func cpu(amount string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(amount)}
}

func node(name, inZone, processors string) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{host: name, zone: inZone}}}
	n.Status.Allocatable = cpu(processors)
	n.Status.Allocatable[corev1.ResourcePods] = resource.MustParse("110")
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	return n
}

func app(name string) *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{"app": name}}
}

// run makes a ReplicaSet with one ready pod on each of the nodes.
func (c cluster) run(name, request string, edit func(*corev1.PodTemplateSpec), nodes ...string) {
	rs := &appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: name}}
	rs.Spec.Replicas, rs.Spec.Selector, rs.Spec.Template.Labels = new(int32(len(nodes))), app(name), app(name).MatchLabels
	rs.Spec.Template.Spec.Containers = []corev1.Container{{Name: "c", Resources: corev1.ResourceRequirements{Requests: cpu(request)}}}
	if edit != nil {
		edit(&rs.Spec.Template)
	}
	owner := *metav1.NewControllerRef(c.Put(rs), appsv1.SchemeGroupVersion.WithKind(placement.KindReplicaSet))
	for i, on := range nodes {
		pod := &corev1.Pod{ObjectMeta: rs.Spec.Template.ObjectMeta, Spec: rs.Spec.Template.Spec}
		pod.Namespace, pod.Name, pod.OwnerReferences, pod.Spec.NodeName = "ns", fmt.Sprint(name, i), []metav1.OwnerReference{owner}, on
		c.Put(pod)
		c.Run(pod, true)
	}
}

func (c cluster) next() *Move {
	for o := (Options{}); ; {
		var move *Move
		move, o.After = Next(c.View, o, c.Now)
		if move != nil || o.After == "" {
			return move
		}
	}
}

// carryOut evicts the pod, and lets the real controller and scheduler replace it while it is still terminating.
func (c cluster) carryOut(t tester, move *Move) {
	apply := func(plan placement.Plan) {
		if err := c.Apply(plan); err != nil || len(plan.Changes) == 0 {
			t.Fatalf("%s to %s: %d changes, %v", move.Pod.Name, move.To, len(plan.Changes), err)
		}
	}
	apply(move.Plan(c.View, c.Now))
	ref := placement.Ref{Kind: placement.KindReplicaSet}
	ref.Namespace, ref.Name = "ns", move.Owner.GetName()
	apply(planner.Plan(c.View, ref, c.Now))
	if len(c.View.Gated("ns")) > 0 {
		apply(planner.PlanGates(c.View, "ns", c.Now))
	}
	c.View.Aim(move.Owner.GetUID(), move.To)
	d := schedule.Schedule(c.View, []*corev1.Pod{c.View.Pending()[0].Object}, c.Now)[0]
	if d.Node != move.To {
		t.Fatalf("the successor of %s goes to %q, not to %s", move.Pod.Name, d.Node, move.To)
	}
	c.Bind(d.Pod, d.Node)
	c.Run(d.Pod, true)
	if again := c.next(); again != nil && again.Owner.GetUID() == move.Owner.GetUID() {
		t.Fatalf("%s is to move while %s has not ended", again.Pod.Name, move.Pod.Name)
	}
	c.EndTerminating(nil)
}

// layout says which workloads are on which nodes.
func (c cluster) layout() string {
	var seats []string
	for _, pod := range c.Pods("ns") {
		seats = append(seats, pod.Labels["app"]+"@"+pod.Spec.NodeName)
	}
	slices.Sort(seats)
	return strings.Join(seats, " ")
}

// settle moves pods until none is left to move.
func (c cluster) settle(t tester) {
	seen := map[string]bool{c.layout(): true}
	for move := c.next(); move != nil; move = c.next() {
		c.carryOut(t, move)
		if seen[c.layout()] {
			t.Fatalf("it was so before: %s\n%s", c.layout(), strings.Join(c.Events, "\n"))
		}
		seen[c.layout()] = true
	}
}

func spreads(key, of string, kind corev1.UnsatisfiableConstraintAction) func(*corev1.PodTemplateSpec) {
	return func(p *corev1.PodTemplateSpec) {
		p.Spec.TopologySpreadConstraints = append(p.Spec.TopologySpreadConstraints,
			corev1.TopologySpreadConstraint{TopologyKey: key, MaxSkew: 1, WhenUnsatisfiable: kind, LabelSelector: app(of)})
	}
}

// relates gives pods an affinity to others: an anti-affinity with a negative weight, and a required one with 1 or -1.
func relates(key, to string, weight int32) func(*corev1.PodTemplateSpec) {
	return func(p *corev1.PodTemplateSpec) {
		term := corev1.PodAffinityTerm{TopologyKey: key, LabelSelector: app(to)}
		var a corev1.PodAffinity
		if abs := max(weight, -weight); abs == 1 {
			a.RequiredDuringSchedulingIgnoredDuringExecution = []corev1.PodAffinityTerm{term}
		} else {
			a.PreferredDuringSchedulingIgnoredDuringExecution = []corev1.WeightedPodAffinityTerm{{Weight: abs, PodAffinityTerm: term}}
		}
		p.Spec.Affinity = &corev1.Affinity{PodAffinity: &a}
		if weight < 0 {
			p.Spec.Affinity = &corev1.Affinity{PodAntiAffinity: (*corev1.PodAntiAffinity)(&a)}
		}
	}
}

func prefers(name string) func(*corev1.PodTemplateSpec) {
	return func(p *corev1.PodTemplateSpec) {
		in := []corev1.NodeSelectorRequirement{{Key: host, Operator: corev1.NodeSelectorOpIn, Values: []string{name}}}
		p.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
			PreferredDuringSchedulingIgnoredDuringExecution: []corev1.PreferredSchedulingTerm{
				{Weight: 1, Preference: corev1.NodeSelectorTerm{MatchExpressions: in}},
			},
		}}
	}
}

func selects(inZone string) func(*corev1.PodTemplateSpec) {
	return func(p *corev1.PodTemplateSpec) { p.Spec.NodeSelector = map[string]string{zone: inZone} }
}

func mounts(source corev1.VolumeSource) func(*corev1.PodTemplateSpec) {
	return func(p *corev1.PodTemplateSpec) { p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: source}} }
}

func twoNodes() cluster {
	c := cluster{world.New()}
	c.Put(node("a", "x", "4"))
	c.Put(node("b", "y", "4"))
	return c
}

func TestWhatMoves(t *testing.T) {
	for says, test := range map[string]struct {
		build func(cluster)
		want  string
	}{
		"more evenly": {func(c cluster) { c.run("w", "0", nil, "a", "a", "a", "a") }, "w@a w@a w@b w@b"},
		"its node is 50% full and that one 0%": {
			func(c cluster) { c.run("v", "1", nil, "a"); c.run("w", "1", nil, "a") }, "v@a w@b"},
		"selector any more":     {func(c cluster) { c.run("w", "1", selects("y"), "a") }, "w@b"},
		"required pod affinity": {func(c cluster) { c.run("w", "0", relates(host, "w", -1), "a", "a") }, "w@a w@b"},
		"preferred pod":         {func(c cluster) { c.run("w", "0", relates(host, "w", -9), "a", "a") }, "w@a w@b"},
		"constraints do not":    {func(c cluster) { c.run("w", "0", spreads(zone, "w", corev1.DoNotSchedule), "a", "a") }, "w@a w@b"},
		"prefers that node":     {func(c cluster) { c.run("w", "0", prefers("b"), "a") }, "w@b"},
	} {
		t.Run(says, func(t *testing.T) {
			c := twoNodes()
			test.build(c)
			c.settle(t)
			if c.layout() != test.want || !strings.Contains(strings.Join(c.Events, "\n"), says) {
				t.Errorf("%s, want %s; events: %q", c.layout(), test.want, c.Events)
			}
		})
	}
}

func (c cluster) budget(allowed int32) {
	b := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "budget"}}
	b.Spec.Selector, b.Status.DisruptionsAllowed, b.Status.ObservedGeneration = app("w"), allowed, 1
	c.Put(b)
}

// TestWhatStays lists the cases in which no pod moves, although two pods of one workload share a node and the other node is empty.
func TestWhatStays(t *testing.T) {
	claim := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	volume := func(mode corev1.PersistentVolumeAccessMode, where *corev1.VolumeNodeAffinity) func(cluster) {
		return func(c cluster) {
			meta := metav1.ObjectMeta{Namespace: "ns", Name: "data", Annotations: map[string]string{"pv.kubernetes.io/bind-completed": "yes"}}
			c.Put(&corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv"}, Spec: corev1.PersistentVolumeSpec{NodeAffinity: where}})
			c.Put(&corev1.PersistentVolumeClaim{ObjectMeta: meta,
				Spec: corev1.PersistentVolumeClaimSpec{VolumeName: "pv", AccessModes: []corev1.PersistentVolumeAccessMode{mode}}})
		}
	}
	other := func(edit func(*corev1.Node)) func(cluster) {
		return func(c cluster) { n := node("b", "y", "4"); edit(n); c.Put(n) }
	}
	for name, test := range map[string]struct {
		edit  func(*corev1.PodTemplateSpec)
		then  func(cluster)
		moves bool
	}{
		"nothing holds them": {moves: true},
		"a shared volume":    {edit: mounts(claim), then: volume(corev1.ReadWriteMany, nil), moves: true},
		"a volume for one":   {edit: mounts(claim), then: volume(corev1.ReadWriteOnce, nil)},
		"a local volume":     {edit: mounts(claim), then: volume(corev1.ReadWriteMany, &corev1.VolumeNodeAffinity{})},
		"hostPath":           {edit: mounts(corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{}})},
		"emptyDir":           {edit: mounts(corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}})},
		"hostNetwork":        {edit: func(p *corev1.PodTemplateSpec) { p.Spec.HostNetwork = true }},
		"nodeName":           {edit: func(p *corev1.PodTemplateSpec) { p.Spec.NodeName = "a" }},
		"annotation":         {edit: func(p *corev1.PodTemplateSpec) { p.Annotations = map[string]string{hostdata.SafeToEvict: "false"} }},
		"selector":           {edit: selects("x")},
		"preference":         {edit: prefers("a")},
		"budget":             {then: func(c cluster) { c.budget(0) }},
		"one is not ready":   {then: func(c cluster) { c.Run(c.Pods("ns")[1], false) }},
		"another needs them": {then: func(c cluster) { c.run("v", "0", relates(host, "w", 1), "a") }},
		"cordon":             {then: other(func(n *corev1.Node) { n.Spec.Unschedulable = true })},
		"no room": {then: func(c cluster) {
			c.View.SetUsage(placement.NodeUsage{Node: "b", Granted: placement.ResourcesOf(cpu("4"))})
		}},
		"a new node": {then: other(func(n *corev1.Node) { n.Status.Conditions[0].LastTransitionTime.Time = world.New().Now })},
		"another template": {then: func(c cluster) {
			rs := c.View.ReplicaSets.All()[0].DeepCopy()
			selects("x")(&rs.Spec.Template)
			c.Put(rs)
		}},
	} {
		c := twoNodes()
		c.run("w", "1", test.edit, "a", "a")
		if test.then != nil {
			test.then(c)
		}
		if move, _ := Next(c.View, Options{Steady: time.Minute}, c.Now); (move != nil) != test.moves {
			t.Errorf("%s: %+v", name, move)
		}
	}
}

func TestAMoveIsChargedToItsBudget(t *testing.T) {
	c := twoNodes()
	c.run("w", "0", nil, "a", "a")
	c.budget(1)
	plan := c.next().Plan(c.View, c.Now)
	if charged := plan.Changes[0].Object.(*policyv1.PodDisruptionBudget).Status; charged.DisruptionsAllowed != 0 || len(charged.DisruptedPods) != 1 {
		t.Errorf("%+v", charged)
	}
	c.budget(0)
	if c.Apply(plan) == nil {
		t.Error("the pod is evicted although another has used the budget up meanwhile")
	}
}

// TestMovesComeToAnEnd: in any cluster, no layout occurs twice, and each successor gets the node that was planned for it.
func TestMovesComeToAnEnd(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := cluster{world.New()}
		nodes := []string{"a", "b", "c", "d", "e"}[:rapid.IntRange(2, 5).Draw(t, "nodes")]
		apps := []string{"u", "v", "w", "x"}[:rapid.IntRange(1, 4).Draw(t, "apps")]
		draw := func(from ...string) string { return rapid.SampledFrom(from).Draw(t, "") }
		for _, name := range nodes {
			n := node(name, draw("x", "y", "z"), draw("2", "4", "8"))
			switch draw("", "", "", "bare", "tainted") {
			case "bare":
				delete(n.Labels, zone)
			case "tainted":
				n.Spec.Taints = []corev1.Taint{{Key: "t", Effect: corev1.TaintEffect(draw("PreferNoSchedule", "NoSchedule"))}}
			}
			c.Put(n)
		}
		for _, name := range apps {
			whom, kind := draw(name, draw(apps...)), corev1.UnsatisfiableConstraintAction(draw("DoNotSchedule", "ScheduleAnyway"))
			weight := rapid.SampledFrom([]int32{-9, -1, 1, 5}).Draw(t, "weight")
			rules := []func(*corev1.PodTemplateSpec){
				spreads(host, whom, kind), spreads(zone, name, kind), relates(draw(host, zone), whom, weight), prefers(draw(nodes...)), selects("y"),
			}
			chosen := rapid.SliceOfNDistinct(rapid.IntRange(0, len(rules)-1), 0, 3, rapid.ID).Draw(t, "rules")
			c.run(name, draw("0", "200m", "700m"), func(p *corev1.PodTemplateSpec) {
				for _, i := range chosen {
					rules[i](p)
				}
			}, rapid.SliceOfN(rapid.SampledFrom(nodes), 1, 6).Draw(t, "seats")...)
		}
		c.settle(t)
	})
}

func TestOnlyWriterStays(t *testing.T) {
	for _, readOnly := range []bool{false, true} {
		c := twoNodes()
		c.run("db", "1", func(p *corev1.PodTemplateSpec) {
			prefers("b")(p)
			mounts(corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/db"}})(p)
			p.Spec.Containers[0].VolumeMounts = []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}
		}, "a")
		if move := c.next(); (move != nil) != readOnly {
			t.Errorf("read-only: %t: the move is %+v", readOnly, move)
		}
	}
}
