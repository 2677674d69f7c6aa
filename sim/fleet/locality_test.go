package fleet

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/releaseapi"
)

// A fleet has no block devices. A CSI volume whose node affinity requires replicaLabel stands in for a replicated one.
const replicaLabel = "replica.test/data"

// projectServices are in the order of a request. Each depends on the next.
var projectServices = []string{"proxy", "app", "db"}

// projectRelease has the Deployments that the converter makes of a project. Its pods request nothing. version is a variable of proxy and app.
func projectRelease(version string, withClaim bool) releaseapi.Request {
	var request releaseapi.Request
	for i, service := range projectServices {
		labels := map[string]string{composepod.ProjectLabel: "shop", composepod.ServiceLabel: service}
		d := &appsv1.Deployment{
			TypeMeta: metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"}, ObjectMeta: metav1.ObjectMeta{Name: service, Labels: labels},
			Spec: appsv1.DeploymentSpec{Selector: &metav1.LabelSelector{MatchLabels: labels}, Template: template(service)},
		}
		d.Spec.Template.Labels = labels
		spec := &d.Spec.Template.Spec
		spec.Containers[0].Resources = corev1.ResourceRequirements{}
		if service != "db" {
			d.Annotations = map[string]string{annotations.After: "deployment/" + projectServices[i+1]}
			spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: annotations.After}}
			spec.Containers[0].Env = []corev1.EnvVar{{Name: "VERSION", Value: version}}
		} else if withClaim {
			d.Spec.Strategy.Type = appsv1.RecreateDeploymentStrategyType
			claim := &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
			spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: claim}}}
		}
		data, _ := json.Marshal(d)
		request.Manifests = append(request.Manifests, releaseapi.Manifest{Object: data})
	}
	return request
}

func (t *trial) deployProject(namespace string, request releaseapi.Request) {
	path := releaseapi.Prefix + "/namespaces/" + namespace + "/releases/shop"
	t.soon("the release is committed", func(ctx context.Context, client kubernetes.Interface) error {
		request.ID = fmt.Sprint(time.Now().UnixNano())
		request.Base = ""
		plan, err := sendReleaseTo(ctx, client, path, request, true)
		if err != nil {
			return err
		}
		request.Base = plan.Base
		_, err = sendReleaseTo(ctx, client, path, request, false)
		return err
	})
	t.soon("the release is good", func(ctx context.Context, client kubernetes.Interface) error {
		var release releaseapi.Release
		data, err := client.CoreV1().RESTClient().Get().AbsPath(path).DoRaw(ctx)
		if err = errors.Join(err, json.Unmarshal(data, &release)); err == nil && release.State != releaseapi.Good {
			err = fmt.Errorf("it is %s", data)
		}
		return err
	})
}

// projectPods waits until each service has exactly one pod that is not terminating, and that pod is ready on another node than avoided.
func (t *trial) projectPods(namespace, avoided string) (pods map[string]corev1.Pod) {
	t.soon("each service has one ready pod", func(ctx context.Context, client kubernetes.Interface) error {
		list, err := client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: composepod.ProjectLabel})
		if err != nil {
			return err
		}
		active := slices.DeleteFunc(list.Items, func(pod corev1.Pod) bool { return pod.DeletionTimestamp != nil })
		pods = map[string]corev1.Pod{}
		for _, pod := range active {
			if !podReady(&pod) || pod.Spec.NodeName == avoided {
				return fmt.Errorf("%s is on %q with %+v", pod.Name, pod.Spec.NodeName, pod.Status)
			}
			pods[pod.Labels[composepod.ServiceLabel]] = pod
		}
		if len(active) != len(projectServices) || len(pods) != len(projectServices) {
			return fmt.Errorf("%d pods of %d services", len(active), len(pods))
		}
		return nil
	})
	return pods
}

// crossings counts the round trips between nodes for a page that enters at proxy's node: 2 for FastCGI, and 33 for a connection with 30 queries.
func crossings(pods map[string]corev1.Pod) (n int) {
	if pods["proxy"].Spec.NodeName != pods["app"].Spec.NodeName {
		n += 2
	}
	if pods["app"].Spec.NodeName != pods["db"].Spec.NodeName {
		n += 33
	}
	return n
}

func (t *trial) patchNode(m *Machine, patch string) {
	t.soon("the node is patched", func(ctx context.Context, client kubernetes.Interface) error {
		_, err := client.CoreV1().Nodes().Patch(ctx, m.Name, types.MergePatchType, []byte(patch), metav1.PatchOptions{})
		return err
	})
}

// bindReplicatedClaim creates the claim app-0/data, which only the given machines can mount.
func (t *trial) bindReplicatedClaim(replicas ...*Machine) {
	for _, m := range replicas {
		t.patchNode(m, fmt.Sprintf(`{"metadata":{"labels":{%q:"true"}}}`, replicaLabel))
	}
	size := corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	modes := []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	source := &corev1.CSIPersistentVolumeSource{Driver: "csi.test", VolumeHandle: "data"}
	hasReplica := corev1.NodeSelectorRequirement{Key: replicaLabel, Operator: corev1.NodeSelectorOpExists}
	t.must(t.api(func(client kubernetes.Interface) error {
		_, err := client.CoreV1().PersistentVolumes().Create(t.Context(), &corev1.PersistentVolume{
			ObjectMeta: metav1.ObjectMeta{Name: "data"},
			Spec: corev1.PersistentVolumeSpec{
				Capacity: size, AccessModes: modes,
				PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: source},
				NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{
					NodeSelectorTerms: []corev1.NodeSelectorTerm{{MatchExpressions: []corev1.NodeSelectorRequirement{hasReplica}}},
				}},
			},
		}, metav1.CreateOptions{})
		return err
	}))
	t.bindClaim(size, modes)
}

// reboot evacuates a host as `peer node reboot` does, and calls whileDown before the host returns. It must not be a.
func (t *trial) reboot(m *Machine, whileDown func()) {
	admin := t.admin(t.a)
	t.must(t.api(func(client kubernetes.Interface) error {
		e := evacuate.Evacuator{
			Request: evacuate.Request{Node: m.Name}, Client: client, Maintenance: admin, Pulls: admin,
			Timeout: 3 * time.Minute, Progress: func(string) {},
		}
		if err := e.Run(t.Context()); err != nil {
			return err
		}
		t.Crash(m)
		whileDown()
		t.boot(m)
		return errors.Join(t.AwaitReady(t.Context(), m), e.Finish(t.Context(), nil))
	}))
	t.converges("the reboot of " + m.Name)
	// A simulated host is back within a second, while leaders may still avoid it for unanswered reservations. The score is only a preference.
	time.Sleep(10 * time.Second)
}

// TestProjectFollowsItsData counts a page's crossings after the first deploy, edits, a failover, and each step of a rolling reboot.
func TestProjectFollowsItsData(t *testing.T) {
	inTrial(t, 3, func(t *trial) {
		check := func(after, avoided string) (database string) {
			pods := t.projectPods("app-0", avoided)
			t.Logf("after %s: %d crossings, the database is on %s", after, crossings(pods), pods["db"].Spec.NodeName)
			if crossings(pods) > 1 {
				t.Errorf("after %s, proxy is on %s and app on %s", after, pods["proxy"].Spec.NodeName, pods["app"].Spec.NodeName)
			}
			return pods["db"].Spec.NodeName
		}
		t.bindReplicatedClaim(t.b, t.c)
		t.deployProject("app-0", projectRelease("1", true))
		check("the first deploy", "")
		t.deployProject("app-0", projectRelease("2", true))
		victim := t.b
		if check("an edit", "") == t.c.Name {
			victim = t.c
		}
		t.Crash(victim)
		check("a failover", victim.Name)
		t.boot(victim)
		t.converges("the failover")
		t.deployProject("app-0", projectRelease("3", true))
		check("an edit beside an empty node", "")
		for _, m := range t.Machines() {
			t.a = t.Machines()[(slices.Index(t.Machines(), m)+1)%3]
			t.reboot(m, func() { check("the evacuation of "+m.Name, m.Name) })
		}
		check("a rolling reboot", "")
	})
}

// TestProjectLocalityRestartsNothing begins with a layout of version 0.6, in which the app is apart from its database. Neither restarted peers nor
// an unchanged release move a pod. The next edit brings the services together, and leaves the database alone.
func TestProjectLocalityRestartsNothing(t *testing.T) {
	inTrial(t, 3, func(t *trial) {
		const cordon = `{"spec":{"unschedulable":%t}}`
		t.bindReplicatedClaim(t.b)
		t.deployProject("app-0", projectRelease("1", true))
		t.patchNode(t.b, fmt.Sprintf(cordon, true))
		time.Sleep(time.Second)
		t.deployProject("app-0", projectRelease("2", true))
		t.patchNode(t.b, fmt.Sprintf(cordon, false))
		before := t.projectPods("app-0", "")
		if crossings(before) < 33 {
			t.Fatal("the app is beside its database already")
		}
		for _, m := range t.Machines() {
			t.must(t.Stop(m))
			t.boot(m)
			t.must(t.AwaitReady(t.Context(), m))
			t.converges("the restart of " + m.Name)
		}
		t.deployProject("app-0", projectRelease("2", true))
		time.Sleep(10 * time.Second)
		same := func(a, b corev1.Pod) bool {
			return a.UID == b.UID && a.Status.ContainerStatuses[0].ContainerID == b.Status.ContainerStatuses[0].ContainerID
		}
		if after := t.projectPods("app-0", ""); !maps.EqualFunc(before, after, same) {
			t.Errorf("the pods were %v, and are %v", before, after)
		}
		t.deployProject("app-0", projectRelease("3", true))
		if after := t.projectPods("app-0", ""); crossings(after) > 1 || !same(before["db"], after["db"]) {
			t.Errorf("after an edit: %d crossings, and the database is %s instead of %s", crossings(after), after["db"].Name, before["db"].Name)
		}
	})
}

// TestProjectsSpreadAcrossShards deploys projects whose leaders know each other's pods only from the nodes' reports.
func TestProjectsSpreadAcrossShards(t *testing.T) {
	inTrial(t, 3, func(t *trial) {
		projects := map[string]int{}
		for i := range 6 {
			namespace := fmt.Sprint("shop-", i)
			t.deployProject(namespace, projectRelease("1", false))
			pods := t.projectPods(namespace, "")
			if crossings(pods) > 0 {
				t.Errorf("%s has %d crossings", namespace, crossings(pods))
			}
			projects[pods["db"].Spec.NodeName]++
		}
		if len(projects) != 3 || slices.Max(slices.Collect(maps.Values(projects))) != 2 {
			t.Errorf("the projects per node are %v, want 2 on each", projects)
		}
	})
}
