package fleet

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/sleep"
)

// stockNamespace holds the pods that a script starts on its victims.
const stockNamespace = metav1.NamespaceDefault

// The kinds of pods that a script starts; each is the prefix of its pods' names. A pinned pod belongs to a Deployment and fits no other node.
const (
	kindReplica   = "replica"
	kindSingleton = "singleton"
	kindPinned    = "pinned"
	kindJob       = "job"
	kindBare      = "bare"
)

// missingKinds returns the kinds of which the machine runs no pod.
func (m *Machine) missingKinds() []string {
	running := m.runningIn(stockNamespace)
	return slices.DeleteFunc([]string{kindReplica, kindSingleton, kindPinned, kindJob, kindBare}, func(kind string) bool {
		return slices.ContainsFunc(running, func(pod string) bool { return strings.HasPrefix(pod, kind+"-") })
	})
}

func (m *Machine) runsEveryKind() bool { return len(m.missingKinds()) == 0 }

// stock starts the kinds of pods that a machine lacks. They select a new label, which the other nodes get once the pods run.
func (r *run) stock(ctx context.Context, m *Machine) error {
	client, err := r.fleet.Client(m)
	if err != nil {
		return err
	}
	defer closeIdle(client)
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	batch := fmt.Sprintf("%s-%d", m.Name, time.Since(r.begun).Milliseconds())
	label := func(m *Machine) error {
		patch := fmt.Appendf(nil, `{"metadata":{"labels":{%q:"true"}}}`, batch)
		_, err := client.CoreV1().Nodes().Patch(ctx, m.Name, types.MergePatchType, patch, metav1.PatchOptions{})
		return err
	}
	err = label(m)
	for _, kind := range m.missingKinds() {
		nodes := map[string]string{batch: "true"}
		if kind == kindPinned {
			nodes = map[string]string{corev1.LabelHostname: m.Name}
		}
		err = errors.Join(err, create(ctx, client, kind, kind+"-"+batch, nodes))
	}
	for err == nil && !m.runsEveryKind() {
		err = sleep.For(ctx, 100*time.Millisecond)
	}
	for _, other := range r.fleet.Machines() {
		err = errors.Join(err, label(other))
	}
	return err
}

// create creates a workload of one pod, with the given node selector.
func create(ctx context.Context, client kubernetes.Interface, kind, name string, nodes map[string]string) (err error) {
	meta, pod, options := metav1.ObjectMeta{Name: name}, template(name), metav1.CreateOptions{}
	pod.Spec.NodeSelector = nodes
	switch kind {
	case kindSingleton:
		spec := appsv1.StatefulSetSpec{Selector: selector(name), Template: pod}
		_, err = client.AppsV1().StatefulSets(stockNamespace).Create(ctx, &appsv1.StatefulSet{ObjectMeta: meta, Spec: spec}, options)
	case kindJob:
		pod.Spec.RestartPolicy = corev1.RestartPolicyNever
		spec := batchv1.JobSpec{BackoffLimit: new(int32(0)), Template: pod}
		_, err = client.BatchV1().Jobs(stockNamespace).Create(ctx, &batchv1.Job{ObjectMeta: meta, Spec: spec}, options)
	case kindBare:
		_, err = client.CoreV1().Pods(stockNamespace).Create(ctx, &corev1.Pod{ObjectMeta: meta, Spec: pod.Spec}, options)
	default:
		spec := appsv1.DeploymentSpec{Selector: selector(name), Template: pod}
		_, err = client.AppsV1().Deployments(stockNamespace).Create(ctx, &appsv1.Deployment{ObjectMeta: meta, Spec: spec}, options)
	}
	return err
}
