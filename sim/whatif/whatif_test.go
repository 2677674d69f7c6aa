package whatif

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
)

var (
	now   = time.Date(2026, 12, 1, 14, 30, 0, 0, time.UTC)
	begun = metav1.NewTime(now.Add(-time.Hour))
)

// fixture is a cluster's objects, by store key.
type fixture map[string]feed.Object

func meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name, UID: types.UID("uid-" + name), CreationTimestamp: begun}
}

// hosts returns the nodes n0, n1 and so on, with 8 GiB each, round-robin in the zones a, b and c.
func hosts(n int) fixture {
	f := fixture{feed.Registry + "namespaces/shop": &corev1.Namespace{ObjectMeta: meta("", "shop")}}
	for i := range n {
		node := &corev1.Node{ObjectMeta: meta("", fmt.Sprint("n", i))}
		node.Labels = map[string]string{corev1.LabelHostname: node.Name, corev1.LabelTopologyZone: string(rune('a' + i%3))}
		node.Status.Allocatable = corev1.ResourceList{"cpu": resource.MustParse("8"), "memory": resource.MustParse("8Gi"),
			"pods": resource.MustParse("110")}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		f[feed.Nodes+node.Name] = node
	}
	return f
}

// run adds a ReplicaSet with a ready pod on each given host. The pods took three seconds to start.
func (f fixture) run(name, memory string, on ...int) fixture {
	labels := map[string]string{"app": name}
	set := &appsv1.ReplicaSet{ObjectMeta: meta("shop", name)}
	set.Spec = appsv1.ReplicaSetSpec{Replicas: new(int32(len(on))), Selector: &metav1.LabelSelector{MatchLabels: labels}}
	set.Spec.Template.Labels = labels
	set.Spec.Template.Spec.Containers = []corev1.Container{{
		Name: "main", Resources: corev1.ResourceRequirements{Requests: corev1.ResourceList{"memory": resource.MustParse(memory)}},
	}}
	f[feed.Registry+"replicasets/shop/"+name] = set
	for i, host := range on {
		pod := &corev1.Pod{ObjectMeta: meta("shop", fmt.Sprint(name, "-", i)), Spec: set.Spec.Template.Spec}
		pod.Labels, pod.Spec.NodeName, pod.Status.Phase = labels, fmt.Sprint("n", host), corev1.PodRunning
		pod.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(set, appsv1.SchemeGroupVersion.WithKind("ReplicaSet"))}
		pod.Status.Conditions = []corev1.PodCondition{
			{Type: corev1.PodScheduled, Status: corev1.ConditionTrue, LastTransitionTime: begun},
			{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: metav1.NewTime(begun.Add(3 * time.Second))},
		}
		f[feed.Pods+"shop/"+pod.Name] = pod
	}
	return f
}

// change edits the pod spec of a ReplicaSet and of its pods.
func (f fixture) change(app string, edit func(*corev1.PodSpec)) fixture {
	edit(&f[feed.Registry+"replicasets/shop/"+app].(*appsv1.ReplicaSet).Spec.Template.Spec)
	for _, o := range f {
		if pod, is := o.(*corev1.Pod); is && pod.Labels["app"] == app {
			edit(&pod.Spec)
		}
	}
	return f
}

func withCache(spec *corev1.PodSpec) {
	spec.Volumes = []corev1.Volume{{Name: "cache", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
}

// image gives an app an image that only some nodes have. Nodes report the normalized name.
func (f fixture) image(app string, policy corev1.PullPolicy, on ...int) fixture {
	for _, host := range on {
		f[fmt.Sprint(feed.Nodes, "n", host)].(*corev1.Node).Status.Images = []corev1.ContainerImage{{Names: []string{"docker.io/library/app:1"}}}
	}
	return f.change(app, func(spec *corev1.PodSpec) {
		spec.Containers[0].Image, spec.Containers[0].ImagePullPolicy = "app:1", policy
	})
}

func (f fixture) budget(app string, least int32) fixture {
	f[feed.Registry+"poddisruptionbudgets/shop/"+app] = &policyv1.PodDisruptionBudget{
		ObjectMeta: meta("shop", "of-"+app), Spec: policyv1.PodDisruptionBudgetSpec{
			MinAvailable: new(intstr.FromInt32(least)), Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": app}},
		},
	}
	return f
}

// state returns the cluster's state after a JSON round trip. The first three hosts are the voters.
func (f fixture) state(t testing.TB) (state *diagnose.State) {
	voters := []string{"n0", "n1", "n2"}
	made, err := diagnose.NewSnapshot(f, now, false).State(diagnose.Layout{
		Shards:     []diagnose.Shard{{ID: 0, Leader: "n0", Voters: voters}, {ID: 1, Leader: "n1", Voters: voters}},
		Namespaces: map[string]uint64{"shop": 1}, Voters: 3, ReplaceAfter: 5 * time.Minute,
	})
	text, second := json.Marshal(made)
	if err != nil || second != nil || json.Unmarshal(text, &state) != nil {
		t.Fatal(err, second)
	}
	return state
}

func TestForecasts(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		cluster           fixture
		question, verdict string
		has               string // in the forecast's JSON
	}{
		{hosts(4).run("web", "1Gi", 0, 3), "drain n3", "No workload is down; a pod is rescheduled.", `{"pod":"shop/web-1","from":"n3"`},
		{hosts(4).run("web", "1Gi", 3), "Crash  node/N3", "A workload is temporarily down; a pod is rescheduled.",
			`"down":[{"name":"shop/web","for":`},
		{hosts(3).run("web", "6Gi", 0, 1, 2), "crash n1", "A pod is unschedulable.", "Insufficient memory"},
		{hosts(4).run("web", "1Gi", 0, 3).budget("web", 2), "drain n3", "A pod is not replaced.", "a PodDisruptionBudget blocks"},
		{hosts(6).run("web", "1Gi", 1, 4, 5), "lose zone B", "No workload is down; 2 pods are rescheduled.",
			`"from":"n4"`}, // its shards are rebalanced meanwhile
		{hosts(3).run("web", "1Gi", 0), "crash n0, n1", "2 shards lose quorum; a workload stays down; a pod is not replaced.",
			"without quorum"},
		{hosts(4).run("web", "1Gi", 3), "upgrade", "No workload is down.", `"moves":[]`},
		{hosts(4).run("web", "1Gi", 0, 3).change("web", withCache), "drain n3", "A pod loses local data; a pod is rescheduled.",
			`"lost":[{"pod":"shop/web-1","why":"emptyDir volume cache is deleted"}]`},
		{hosts(4).run("web", "1Gi", 0, 3).change("web", withCache).budget("web", 2), "drain n3", "A pod is not replaced; a pod loses local data.",
			"once its eviction is allowed"},
		{hosts(4).run("web", "1Gi", 3).change("web", withCache), "upgrade", "No workload is down.", `"harmless":true`},
		{hosts(4).run("web", "1Gi", 3).image("web", corev1.PullNever, 3), "drain n3",
			"A workload stays down; a pod cannot start without its image.", "ErrImageNeverPull"},
		{hosts(4).run("web", "1Gi", 0, 3).image("web", corev1.PullNever, 0, 1, 2, 3), "drain n3", "No workload is down; a pod is rescheduled.",
			`"harmless":true`},
		{hosts(4).run("web", "1Gi", 3).image("web", corev1.PullIfNotPresent, 3), "drain n3",
			"A workload is temporarily down; a pod is rescheduled; a pod may lack its image.", "only n3 has the image app:1"},
	} {
		state := test.cluster.state(t)
		forecast, err := Ask(t.Context(), state, test.question)
		if err != nil {
			t.Fatalf("%s: %v", test.question, err)
		}
		text, _ := json.Marshal(forecast)
		if forecast.Verdict != test.verdict || !strings.Contains(string(text), test.has) {
			t.Errorf("%s: %s\nwant %q with %s", test.question, text, test.verdict, test.has)
		}
		if slices.ContainsFunc(forecast.Moves, func(m Move) bool { return m.Ready < 3 || m.Ready > 15 || m.From == m.To }) {
			t.Errorf("%s: pods that start in three seconds move so: %v", test.question, forecast.Moves)
		}
		if again, _ := Ask(t.Context(), state, test.question); !reflect.DeepEqual(again, forecast) {
			t.Errorf("%s: asked again: %+v", test.question, again)
		}
	}
}

func TestForecastNamesTheRelay(t *testing.T) {
	t.Parallel()
	for want, behindNAT := range map[string]map[string][]string{
		"2 shards lose quorum. n1, n2 are behind NAT, and reach each other only through the relay n0.": {"n1": {}, "n2": {}},
		"No workload is down.": {"n1": {"n2"}, "n2": {"n1"}},
	} {
		state := hosts(3).state(t)
		state.BehindNAT, state.Relays = behindNAT, []string{"n0"}
		if forecast, err := Ask(t.Context(), state, "crash n0"); err != nil || forecast.Verdict != want {
			t.Errorf("%v: %+v, %v", behindNAT, forecast, err)
		}
	}
}

// TestLeaderLossIsDetectedAsFast checks that pods move as fast from a crashed leader as from another node. The next meta leader learns of the loss
// from gossip, and does not wait for the lost leader.
func TestLeaderLossIsDetectedAsFast(t *testing.T) {
	t.Parallel()
	for host := range 4 {
		forecast, err := Ask(t.Context(), hosts(4).run("web", "1Gi", host).state(t), fmt.Sprint("crash n", host))
		// Two seconds until a pod without a toleration is replaced, and three to start.
		if err != nil || len(forecast.Moves) != 1 || forecast.Moves[0].Ready < 4 || forecast.Moves[0].Ready > 7 {
			t.Errorf("n%d: %+v, %v", host, forecast, err)
		}
	}
}

func FuzzQuestion(f *testing.F) {
	for _, seed := range []string{"drain n0", "crash n1,n2", "lose zone a", "lose zone", "upgrade n0", "", "\ufeffdrain all", "crash ,"} {
		f.Add(seed)
	}
	c, err := clusterOf(hosts(3).state(f))
	if err != nil {
		f.Fatal(err)
	}
	f.Fuzz(func(t *testing.T, question string) {
		fault, targets, err := faultOf(question, c.nodes)
		if err == nil && (len(targets) == 0) != (fault.Target == "all") ||
			slices.ContainsFunc(targets, func(n string) bool { return c.nodes[n] == nil }) {
			t.Errorf("%q is taken for %+v", question, fault)
		}
	})
}

// BenchmarkDrain forecasts the drain of one of 10 hosts, in a cluster with 200 pods.
func BenchmarkDrain(b *testing.B) {
	cluster := hosts(10)
	for i := range 40 {
		cluster.run(fmt.Sprint("app", i), "256Mi", i%10, (i+2)%10, (i+4)%10, (i+6)%10, (i+8)%10)
	}
	state := cluster.state(b)
	for b.Loop() {
		if forecast, err := Ask(b.Context(), state, "drain n3"); err != nil || len(forecast.Moves) != 20 {
			b.Fatal(forecast, err)
		}
	}
}

func TestForecastNamesStoppedNamespaces(t *testing.T) {
	t.Parallel()
	f := hosts(5)
	f[feed.Registry+"namespaces/blog"] = &corev1.Namespace{ObjectMeta: meta("", "blog")}
	state := f.state(t)
	state.Shards = append(state.Shards, diagnose.Shard{ID: 2, Leader: "n2", Voters: []string{"n2", "n3", "n4"}})
	state.Namespaces["blog"] = 2
	state.Namespaces["deleted"] = 2 // the record outlives its namespace
	for question, want := range map[string]string{"crash n3": "", "crash n3,n4": "blog", "crash n0,n1": "blog shop"} {
		forecast, err := Ask(t.Context(), state, question)
		if err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(forecast.StoppedNamespaces, " "); got != want {
			t.Errorf("%s stops %q, want %q", question, got, want)
		}
	}
}
