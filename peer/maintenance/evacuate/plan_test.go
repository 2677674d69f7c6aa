package evacuate

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	storagehelpers "k8s.io/component-helpers/storage/volume"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/evacuation"
	"shoal/internal/rules/exits"
	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/moves"
	"shoal/internal/rules/onewriter"
	"shoal/placement/replvol"
)

func cluster(nodes ...string) *Snapshot {
	s := &Snapshot{Controllers: map[types.UID]Controller{}}
	for _, name := range nodes {
		s.Nodes = append(s.Nodes, corev1.Node{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}},
			Status: corev1.NodeStatus{
				Conditions:  []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}},
				Allocatable: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("110"), corev1.ResourceCPU: resource.MustParse("4")},
			},
		})
	}
	return s
}

// run adds a ready pod to a Deployment. The result is valid until the next call.
func (s *Snapshot) run(name, node string, claims ...string) *corev1.Pod {
	set := types.UID(name)
	s.Controllers[set] = Controller{Workload: name, Replicas: s.Controllers[set].Replicas + 1, MaySurge: true}
	id := fmt.Sprint(name, len(s.Pods))
	pod := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "ns", Name: id, UID: types.UID(id), Labels: map[string]string{"app": name},
			OwnerReferences: []metav1.OwnerReference{{Kind: "ReplicaSet", UID: set, Controller: new(true)}},
		},
		Spec:   corev1.PodSpec{NodeName: node, Containers: []corev1.Container{{}}},
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
	if node != "" {
		pod.Status.Phase = corev1.PodRunning
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	}
	for _, claim := range claims {
		source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: claim}}
		pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{VolumeSource: source})
	}
	s.Pods = append(s.Pods, pod)
	return &s.Pods[len(s.Pods)-1]
}

// store adds a bound claim with a local volume, or without a node a replicated one.
func (s *Snapshot) store(claim, node string) *corev1.PersistentVolume {
	volume := corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pv-" + claim}}
	if node == "" {
		volume.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: replvol.Driver}
	} else {
		volume.Annotations = map[string]string{"pv.kubernetes.io/provisioned-by": localvolume.Provisioner}
		volume.Spec.Local = &corev1.LocalVolumeSource{}
		volume.Spec.NodeAffinity = &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
			MatchExpressions: []corev1.NodeSelectorRequirement{{Key: corev1.LabelHostname, Operator: "In", Values: []string{node}}},
		}}}}
	}
	s.Claims = append(s.Claims, corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: claim, Annotations: map[string]string{storagehelpers.AnnBindCompleted: "yes"}},
		Spec:       corev1.PersistentVolumeClaimSpec{VolumeName: volume.Name},
	})
	s.Volumes = append(s.Volumes, volume)
	return &s.Volumes[len(s.Volumes)-1]
}

func summary(plan Plan) string {
	var parts []string
	for _, step := range plan.Steps {
		words := slices.Concat([]string{string(step.Action)}, step.Workloads, step.Claims, []string{step.Target})
		parts = append(parts, strings.TrimSpace(strings.Join(words, " ")))
	}
	for _, refusal := range plan.Refusals {
		parts = append(parts, "refused "+strings.SplitN(refusal, ":", 2)[0])
	}
	return strings.Join(parts, "; ")
}

func writesHostPath(pod *corev1.Pod, readOnly bool) {
	pod.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: "/srv"}}}}
	pod.Spec.Containers = []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}}
}

func requestsCores(pod *corev1.Pod, cores int64) {
	pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceCPU: *resource.NewQuantity(cores, resource.DecimalSI)}
}

func avoidsSiblings(pod *corev1.Pod) {
	term := corev1.PodAffinityTerm{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: pod.Labels}}
	pod.Spec.Affinity = &corev1.Affinity{
		PodAntiAffinity: &corev1.PodAntiAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{term}},
	}
}

// sharesNode puts a pod into a group, as Compose does for the services that share a volume.
func sharesNode(pod *corev1.Pod) {
	pod.Labels = map[string]string{"group": "db"}
	term := corev1.PodAffinityTerm{TopologyKey: corev1.LabelHostname, LabelSelector: &metav1.LabelSelector{MatchLabels: pod.Labels}}
	pod.Spec.Affinity = &corev1.Affinity{
		PodAffinity: &corev1.PodAffinity{RequiredDuringSchedulingIgnoredDuringExecution: []corev1.PodAffinityTerm{term}},
	}
}

func asRun(pod *corev1.Pod) *corev1.Pod {
	pod.OwnerReferences[0].Kind = "Job"
	return pod
}

func runsOnce(pod *corev1.Pod) *corev1.Pod {
	pod.OwnerReferences[0].APIVersion = "apps/v1"
	pod.Annotations = map[string]string{annotations.OnExit: annotations.ExitCompletes, annotations.OnCrash: annotations.ExitStops}
	return pod
}

func finish(pod *corev1.Pod) {
	final := corev1.PodCondition{Type: exits.Condition, Status: corev1.ConditionTrue, Reason: exits.ReasonExited}
	pod.Status.Conditions = append(pod.Status.Conditions, final)
}

func templateOn(node string) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{Spec: corev1.PodSpec{NodeSelector: map[string]string{corev1.LabelHostname: node}}}
}

func TestPlan(t *testing.T) {
	for _, test := range []struct {
		name                    string
		build                   func(*Snapshot)
		reboot, remove, replace string // of a; x replaces it
	}{
		{"stateless pods", func(s *Snapshot) {
			s.run("web", "a")
			s.run("web", "a")
			s.run("other", "b")
		}, "surge web", "surge web", "surge web"},
		{"a service that has exited", func(s *Snapshot) {
			finish(runsOnce(s.run("seed", "a")))
		}, "", "", ""},
		{"the local volume of a service that has exited", func(s *Snapshot) {
			s.store("data", "a")
			finish(runsOnce(s.run("seed", "a", "data")))
		}, "", "migrate seed ns/data b", "migrate seed ns/data x"},
		{"a service that runs once, and has not finished", func(s *Snapshot) {
			runsOnce(s.run("import", "a"))
		}, "refused import", "refused import", "refused import"},
		{"a local database", func(s *Snapshot) {
			s.store("data", "a")
			s.run("db", "a", "data")
		}, "stay db", "migrate db ns/data b", "migrate db ns/data x"},
		{"a replicated database", func(s *Snapshot) {
			s.store("data", "")
			s.run("db", "a", "data")
		}, "restart db", "restart db", "restart db"},
		{"a scheduled run beside a replicated database", func(s *Snapshot) {
			s.store("data", "")
			sharesNode(s.run("db", "a", "data"))
			sharesNode(asRun(s.run("dump", "a", "data")))
		}, "restart db dump", "restart db dump", "restart db dump"},
		{"a scheduled run beside a local database", func(s *Snapshot) {
			s.store("data", "a")
			sharesNode(s.run("db", "a", "data"))
			sharesNode(asRun(s.run("dump", "a", "data")))
		}, "stay db dump", "migrate db dump ns/data b", "migrate db dump ns/data x"},
		{"a local claim pins all that share a replicated one", func(s *Snapshot) {
			s.store("files", "")
			s.store("init", "a")
			s.run("worker", "a", "files", "init")
			s.run("db", "a", "init")
			s.run("app", "a", "files", "init")
		}, "stay app db worker", "migrate app db worker ns/init b", "migrate app db worker ns/init x"},
		{"a pod could take a shared volume away from a local one", func(s *Snapshot) {
			s.store("files", "")
			s.store("init", "a")
			s.run("worker", "a", "files")
			s.run("app", "a", "files", "init")
			s.Nodes[2].Spec.Unschedulable = true
		}, "stay app worker", "migrate app worker ns/init b", "refused app, worker"},
		{"an unused claim goes to its namespace's other volumes", func(s *Snapshot) {
			s.store("old", "a")
			s.store("other", "c")
		}, "", "migrate ns/old c", "migrate ns/old x"},
		{"a hostname selector", func(s *Snapshot) {
			s.run("web", "a").Spec.NodeSelector = map[string]string{corev1.LabelHostname: "a"}
		}, "stay web", "refused web", "refused web"},
		{"a label that the successor inherits", func(s *Snapshot) {
			s.Nodes[0].Labels["disk"] = "ssd"
			s.store("data", "a")
			s.run("db", "a", "data").Spec.NodeSelector = map[string]string{"disk": "ssd"}
		}, "stay db", "refused db", "migrate db ns/data x"},
		{"tainted and cordoned nodes take nothing", func(s *Snapshot) {
			s.Nodes[1].Spec.Unschedulable = true
			s.Nodes[2].Spec.Taints = []corev1.Taint{{Key: "gpu", Effect: corev1.TaintEffectNoSchedule}}
			s.run("web", "a")
		}, "stay web", "refused web", "surge web"},
		{"a written hostPath", func(s *Snapshot) { writesHostPath(s.run("web", "a"), false) }, "stay web", "refused web", "refused web"},
		{"a read-only hostPath", func(s *Snapshot) { writesHostPath(s.run("web", "a"), true) }, "surge web", "surge web", "surge web"},
		{"a database that tolerates the cordon", func(s *Snapshot) {
			s.store("data", "a")
			s.run("db", "a", "data").Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		}, "stay db", "refused db", "refused db"},
		{"a DaemonSet, a finished pod and a bare pod", func(s *Snapshot) {
			s.run("agent", "a").OwnerReferences[0].Kind = "DaemonSet"
			s.run("done", "a").Status.Phase = corev1.PodSucceeded
			s.run("bare", "a").OwnerReferences = nil
		}, "stay pod ns/bare2", "stay pod ns/bare2", "stay pod ns/bare2"},
		{"replicas do not share a disk", func(s *Snapshot) {
			s.store("data-0", "a")
			s.store("data-1", "b")
		}, "", "migrate ns/data-0 c", "migrate ns/data-0 x"},
		{"anti-affinity outranks the namespace's volumes", func(s *Snapshot) {
			for _, node := range []string{"a", "b"} {
				s.store(node, node)
				avoidsSiblings(s.run("db", node, node))
			}
		}, "stay db", "migrate db ns/a c", "migrate db ns/a x"},
		{"a replica on each node", func(s *Snapshot) {
			for _, node := range []string{"a", "b", "c"} {
				s.store(node, node)
				avoidsSiblings(s.run("db", node, node))
				avoidsSiblings(s.run("web", node))
			}
		}, "stay web; stay db", "stay web; refused db", "surge web; migrate db ns/a x"},
		{"two databases do not count on the same cores", func(s *Snapshot) {
			for _, name := range []string{"one", "two"} {
				s.store(name, "a")
				requestsCores(s.run(name, "a", name), 2)
			}
			requestsCores(s.run("other", "b"), 1)
		}, "stay one; stay two", "migrate one ns/one b; migrate two ns/two c", "migrate one ns/one x; migrate two ns/two x"},
		{"a stopped service and a CronJob select the node", func(s *Snapshot) {
			name := metav1.ObjectMeta{Namespace: "ns", Name: "dump"}
			s.deployments = []appsv1.Deployment{
				{ObjectMeta: name, Spec: appsv1.DeploymentSpec{Template: templateOn("a")}},
				{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "hopeless"}, Spec: appsv1.DeploymentSpec{Template: templateOn("gone")}},
			}
			job := batchv1.CronJob{ObjectMeta: name}
			job.Spec.JobTemplate.Spec.Template = templateOn("a")
			s.findIdle([]batchv1.CronJob{job})
			s.Nodes[0].Spec.Unschedulable = true
		}, "", "refused cronjob ns/dump; refused deployment ns/dump", "refused cronjob ns/dump; refused deployment ns/dump"},
		{"the claims of a stopped replica go together to a node that fits it", func(s *Snapshot) {
			s.Nodes[0].Labels["disk"] = "ssd"
			s.Nodes[2].Labels["disk"] = "ssd"
			set := appsv1.StatefulSet{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "db"}}
			set.Spec.Template.Spec.NodeSelector = map[string]string{"disk": "ssd"}
			for _, name := range []string{"r", "w"} {
				s.store(name+"-db-0", "a")
				set.Spec.VolumeClaimTemplates = append(set.Spec.VolumeClaimTemplates, corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Name: name}})
			}
			s.statefulSets = []appsv1.StatefulSet{set}
			s.findIdle(nil)
		}, "", "migrate statefulset ns/db ns/r-db-0 ns/w-db-0 c", "migrate statefulset ns/db ns/r-db-0 ns/w-db-0 x"},
		{"another node's reboot has left a workload down", func(s *Snapshot) {
			s.run("db", "b").Status.Conditions = nil
			s.run("web", "b")
			s.Nodes[1].Annotations = map[string]string{
				moves.Disrupted: `[{"workload":"db","ready":1},{"workload":"web","ready":1},{"workload":"deleted","ready":1}]`,
			}
		}, "await db", "await db", "await db"},
		{"a volume that a user made", func(s *Snapshot) {
			s.store("data", "a").Annotations = nil
			s.run("db", "a", "data")
		}, "stay db", "refused db", "refused db"},
		{"one of a pod's claims has moved before an interruption", func(s *Snapshot) {
			s.store("data", "c")
			s.store("wal", "a")
			s.run("db", "", "data", "wal")
		}, "", "migrate db ns/wal c", "refused db"},
		{"a migration was interrupted without a claim", func(s *Snapshot) {
			target := s.store("data", "b")
			target.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "ns", Name: "data"}
			target.Annotations[localvolume.MigrationLabel] = `{"phase":"Switching","source":{"node":"a"},"target":{"node":"b"}}`
			s.Claims = nil
			s.run("db", "", "data")
		}, "", "migrate db ns/data b", "migrate db ns/data x"},
	} {
		s := cluster("a", "b", "c")
		test.build(s)
		for request, want := range map[Request]string{
			{Node: "a"}: test.reboot, {Node: "a", Leave: true}: test.remove, {Node: "a", Leave: true, Successor: "x"}: test.replace,
		} {
			if plan := NewPlan(s, request, Limits{}); summary(plan) != want {
				t.Errorf("%s, %+v: %q, want %q\n%v %v", test.name, request, summary(plan), want, plan.Steps, plan.Refusals)
			}
		}
	}
}

func TestPlanNamesOnlyRealPauses(t *testing.T) {
	s := cluster("a", "b")
	for _, claim := range []string{"one", "two", "single"} {
		s.store(claim, "")
	}
	s.run("pair", "a", "one")
	s.run("pair", "b", "two")
	s.run("db", "a", "single")
	plan := NewPlan(s, Request{Node: "a"}, Limits{Unreplicated: []string{"ns/single"}})
	want := "[pair: has fewer ready pods while it restarts on another node " +
		"db: PAUSES until the host is back: the data of ns/single is only on this node]"
	if got := fmt.Sprint(plan.Steps); got != want {
		t.Errorf("the steps are %s", got)
	}
	if fmt.Sprint(plan.Before) != "[{ns pair 2} {ns db 1}]" {
		t.Errorf("it expects %v", plan.Before)
	}
}

func TestPlanNamesAnInterruptedRun(t *testing.T) {
	s := cluster("a", "b")
	s.store("data", "")
	sharesNode(s.run("db", "a", "data"))
	sharesNode(asRun(s.run("dump", "a", "data")))
	notes := fmt.Sprint(NewPlan(s, Request{Node: "a"}, Limits{}).Notes)
	if !strings.Contains(notes, "ns/dump1 shares a volume with pods that move, and is interrupted") {
		t.Errorf("the notes are %s", notes)
	}
	s = cluster("a", "b")
	sharesNode(asRun(s.run("dump", "a")))
	if steps := fmt.Sprint(NewPlan(s, Request{Node: "a", Leave: true}, Limits{}).Steps); strings.Contains(steps, "no other node") {
		t.Errorf("the run ties its own successor to the node: %s", steps)
	}
}

func TestPlanAllowsAnOutageOnlyWhenAsked(t *testing.T) {
	s := cluster("a", "b")
	s.store("data", "a")
	s.run("db", "a", "data").Spec.NodeSelector = map[string]string{corev1.LabelHostname: "a"}
	request := Request{Node: "a", Leave: true}
	if refusals := NewPlan(s, request, Limits{}).Refusals; !strings.Contains(fmt.Sprint(refusals), AllowOutageFlag) {
		t.Errorf("the refusals are %q", refusals)
	}
	request.AllowOutage = true
	plan := NewPlan(s, request, Limits{})
	if summary(plan) != "migrate db ns/data b" || len(plan.Before) > 0 || !strings.HasPrefix(plan.Steps[0].Effect, "STAYS DOWN") {
		t.Errorf("the plan is %v %q", plan.Steps, plan.Refusals)
	}
}

// Pods with local volumes stop together in a reboot, and one after the other in a removal.
func TestPlanCountsBudgetsAsAWhole(t *testing.T) {
	s := cluster("a", "b")
	for _, claim := range []string{"one", "two"} {
		s.store(claim, "a")
		s.run("db", "a", claim)
	}
	s.Budgets = []policyv1.PodDisruptionBudget{{
		ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "db"},
		Spec:       policyv1.PodDisruptionBudgetSpec{Selector: &metav1.LabelSelector{MatchLabels: s.Pods[0].Labels}},
		Status:     policyv1.PodDisruptionBudgetStatus{DisruptionsAllowed: 1},
	}}
	for _, leave := range []bool{false, true} {
		notes := NewPlan(s, Request{Node: "a", Leave: leave}, Limits{}).Notes
		if strings.Contains(fmt.Sprint(notes), "ns/db lets 1 of its pods stop, not 2") == leave {
			t.Errorf("leave %t: %q", leave, notes)
		}
	}
}

func TestInherit(t *testing.T) {
	s := cluster("old", "new")
	old := &s.Nodes[0]
	maps.Copy(old.Labels, map[string]string{
		"disk": "ssd", "node-role.kubernetes.io/ingress": "", corev1.LabelTopologyZone: "one", corev1.LabelArchStable: "arm64",
		corev1.LabelInstanceTypeStable: "small", "copy.shoal.io/v": "1",
	})
	old.Spec.Unschedulable = true
	old.Spec.Taints = []corev1.Taint{{Key: "gpu"}, {Key: corev1.TaintNodeUnschedulable}}
	s.Nodes[1].Labels[corev1.LabelTopologyZone] = "two"
	got := Inherit(Inherit(&s.Nodes[1], old), old)
	want := map[string]string{corev1.LabelHostname: "new", "disk": "ssd", "node-role.kubernetes.io/ingress": "", corev1.LabelTopologyZone: "two"}
	if !maps.Equal(got.Labels, want) || got.Spec.Unschedulable || len(got.Spec.Taints) != 1 || got.Spec.Taints[0].Key != "gpu" {
		t.Errorf("labels %v, spec %+v", got.Labels, got.Spec)
	}
}

func TestSurgeFollowsTheStrategy(t *testing.T) {
	rolling := func(surge intstr.IntOrString) appsv1.DeploymentStrategy {
		return appsv1.DeploymentStrategy{RollingUpdate: &appsv1.RollingUpdateDeployment{MaxSurge: &surge}}
	}
	for strategy, want := range map[appsv1.DeploymentStrategy]bool{
		{Type: appsv1.RecreateDeploymentStrategyType}: false, rolling(intstr.FromInt32(0)): false, rolling(intstr.FromString("0%")): false,
		rolling(intstr.FromInt32(1)): true, rolling(intstr.FromString("25%")): true,
	} {
		if allowsSurge(strategy) != want {
			t.Errorf("%v: want %t", &strategy, want)
		}
	}
}

func TestSurgeKeepsTheReadyPods(t *testing.T) {
	starting := func(pod *corev1.Pod) { pod.Status.Conditions = nil }
	ready := func(*corev1.Pod) {}
	// As with one replica per node: https://github.com/moby/moby/issues/40797
	unschedulable := func(pod *corev1.Pod) {
		pod.Spec.NodeName = ""
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Reason: corev1.PodReasonUnschedulable, Message: "anti-affinity"}}
	}
	justReady := func(pod *corev1.Pod) {
		pod.Status.Conditions[0].LastTransitionTime = metav1.NewTime(time.Unix(1000, 0))
	}
	longReady := func(pod *corev1.Pod) { pod.Status.Conditions[0].LastTransitionTime = metav1.NewTime(time.Unix(900, 0)) }
	surges := func(pod *corev1.Pod) {
		pod.Annotations = map[string]string{evacuation.Surge: evacuation.SurgeValue(pod, time.Unix(2000, 0))}
	}
	for name, test := range map[string]struct {
		successors []func(*corev1.Pod)
		minReady   int32
		spare      int
		obstacle   string
	}{
		"no successor":        {obstacle: "no successor was created"},
		"both start":          {successors: []func(*corev1.Pod){starting, starting}},
		"one is ready":        {successors: []func(*corev1.Pod){starting, ready}, spare: 1},
		"both are ready":      {successors: []func(*corev1.Pod){ready, ready}, spare: 2},
		"one finds no node":   {successors: []func(*corev1.Pod){ready, unschedulable}, spare: 1, obstacle: "anti-affinity"},
		"a pod that goes too": {successors: []func(*corev1.Pod){surges, starting, starting}},
		"minReadySeconds":     {successors: []func(*corev1.Pod){justReady, longReady}, minReady: 10, spare: 1},
	} {
		s := cluster("a", "b")
		g := &surge{set: "web", ready: 2, pods: []*corev1.Pod{s.run("web", "a").DeepCopy(), s.run("web", "a").DeepCopy()}}
		for _, edit := range test.successors {
			edit(s.run("web", "b"))
		}
		s.Controllers["web"] = Controller{Replicas: 2, MinReadySeconds: test.minReady}
		if state := g.stateIn(s, time.Unix(1001, 0)); len(state.left) != 2 || state.spare != test.spare || state.obstacle != test.obstacle {
			t.Errorf("%s: %d of %d pods may go, obstacle %q", name, state.spare, len(state.left), state.obstacle)
		}
	}
}

func TestOnlyWriterOnNFSGetsNoSuccessorInAdvance(t *testing.T) {
	for name, test := range map[string]struct {
		replicas             int32
		readOnly, concurrent bool
		want                 Action
	}{
		"one writer":       {replicas: 1, want: Restart},
		"a reader":         {replicas: 1, readOnly: true, want: Surge},
		"several replicas": {replicas: 2, want: Surge},
		"rolling: true":    {replicas: 1, concurrent: true, want: Surge},
	} {
		s := cluster("a", "b")
		pod := s.run("db", "a")
		writesHostPath(pod, test.readOnly)
		pod.Spec.Volumes[0].VolumeSource = corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "nas", Path: "/db"}}
		d := appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{UID: "deployment"}, Spec: appsv1.DeploymentSpec{Replicas: &test.replicas}}
		d.Annotations = map[string]string{onewriter.Concurrent: fmt.Sprint(test.concurrent)}
		set := appsv1.ReplicaSet{ObjectMeta: metav1.ObjectMeta{UID: "db"}}
		set.OwnerReferences = []metav1.OwnerReference{{Kind: "Deployment", UID: d.UID, Controller: new(true)}}
		set.Spec.Template.Spec = pod.Spec
		set.Spec.Template.Spec.NodeName = ""
		s.Controllers = controllersOf([]appsv1.Deployment{d}, []appsv1.ReplicaSet{set}, nil)
		for _, leave := range []bool{false, true} {
			if plan := NewPlan(s, Request{Node: "a", Leave: leave}, Limits{}); len(plan.Steps) != 1 || plan.Steps[0].Action != test.want {
				t.Errorf("%s: the plan is %q, want %s", name, summary(plan), test.want)
			}
		}
	}
}

func TestOnlyWorkerGetsNoSuccessorInAdvance(t *testing.T) {
	for listening, want := range map[corev1.ConditionStatus]Action{corev1.ConditionFalse: Restart, corev1.ConditionTrue: Surge} {
		s := cluster("a", "b")
		pod := s.run("db", "a")
		pod.Status.Conditions = append(pod.Status.Conditions, corev1.PodCondition{Type: composepod.Listening, Status: listening})
		d := appsv1.Deployment{UID: "deployment", Annotations: map[string]string{composepod.OverlapAnnotation: composepod.IfListening}}
		set := appsv1.ReplicaSet{UID: "db", OwnerReferences: []metav1.OwnerReference{{Kind: "Deployment", UID: d.UID, Controller: new(true)}}}
		s.Controllers = controllersOf([]appsv1.Deployment{d}, []appsv1.ReplicaSet{set}, nil)
		if plan := NewPlan(s, Request{Node: "a"}, Limits{}); len(plan.Steps) != 1 || plan.Steps[0].Action != want {
			t.Errorf("listening is %s: the plan is %q, want %s", listening, summary(plan), want)
		}
	}
}
