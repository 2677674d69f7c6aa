package manifest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/pager"

	"shoal/internal/writers"
	"shoal/peer/wire/backupplan"
)

// mount is a host path or an NFS share that the pods of a namespace write to without a claim.
type mount struct {
	namespace string
	writers.Target
}

// NoteMounts records the host paths and NFS shares that a pod or a workload writes to. A workload counts because it may have no pod now: it is
// stopped, or runs on a schedule. Other objects are ignored.
func (o *Objects) NoteMounts(object runtime.Object) {
	var spec *corev1.PodSpec
	switch object := object.(type) {
	case *corev1.Pod:
		spec = &object.Spec
	case *appsv1.Deployment:
		spec = &object.Spec.Template.Spec
	case *appsv1.StatefulSet:
		spec = &object.Spec.Template.Spec
	case *batchv1.CronJob:
		spec = &object.Spec.JobTemplate.Spec.Template.Spec
	default:
		return
	}
	for _, target := range writers.Of(spec) {
		if target.Claim != "" {
			continue
		}
		key := mount{object.(metav1.Object).GetNamespace(), target}
		if o.mounts == nil {
			o.mounts = map[mount]map[string]bool{}
		}
		if o.mounts[key] == nil {
			o.mounts[key] = map[string]bool{}
		}
		if spec.NodeName != "" {
			o.mounts[key][spec.NodeName] = true
		}
	}
}

// ListMounts calls NoteMounts for the objects of a running cluster.
func (o *Objects) ListMounts(ctx context.Context, client kubernetes.Interface) error {
	return errors.Join(
		noteEach(ctx, o, client.CoreV1().Pods("").List), noteEach(ctx, o, client.BatchV1().CronJobs("").List),
		noteEach(ctx, o, client.AppsV1().Deployments("").List), noteEach(ctx, o, client.AppsV1().StatefulSets("").List),
	)
}

func noteEach[L runtime.Object](ctx context.Context, o *Objects, list func(context.Context, metav1.ListOptions) (L, error)) error {
	pages := pager.New(func(ctx context.Context, options metav1.ListOptions) (runtime.Object, error) {
		return list(ctx, options)
	})
	return pages.EachListItem(ctx, metav1.ListOptions{}, func(object runtime.Object) error {
		o.NoteMounts(object)
		return nil
	})
}

// nodesNamed is how many nodes the reason of a host path names. A DaemonSet has its path on all nodes.
const nodesNamed = 3

// Mounts lists what NoteMounts has recorded, by name. Backups leave all of it out.
func (o *Objects) Mounts() (all []Bound) {
	for m, on := range o.mounts {
		b := Bound{Item: backupplan.Item{Name: m.Path + " of " + m.namespace, Kind: backupplan.Other}}
		switch nodes := slices.Sorted(maps.Keys(on)); {
		case !m.IsOnNode():
			b.Name = m.Server + ":" + b.Name
			b.leaveOut("it is an NFS share")
		case len(nodes) == 0:
			b.leaveOut("it is a host path")
		case len(nodes) > nodesNamed:
			b.leaveOut(fmt.Sprintf("it is a host path on %d nodes", len(nodes)))
		default:
			b.leaveOut("it is a host path on " + strings.Join(nodes, ", "))
		}
		all = append(all, b)
	}
	slices.SortFunc(all, func(a, b Bound) int { return strings.Compare(a.Name, b.Name) })
	return all
}
