package up

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/sleep"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

const stopPause = 200 * time.Millisecond

// stoppable is a workload that a removal deletes. Its name and those in needs have the form KIND/NAME.
type stoppable struct {
	name     string
	needs    []string
	selector *metav1.LabelSelector
	grace    time.Duration
	delete   func(context.Context) error
}

// stopStages returns the workloads that must stop before one of their dependencies, in the order in which they stop. All others can stop at once,
// after the last stage.
func stopStages(workloads []stoppable) (stages [][]stoppable) {
	remaining := map[string]bool{}
	for _, w := range workloads {
		remaining[w.name] = true
	}
	for {
		needed := map[string]bool{}
		for _, w := range workloads {
			for _, name := range w.needs {
				needed[name] = needed[name] || remaining[w.name]
			}
		}
		var stage []stoppable
		for _, w := range workloads {
			if remaining[w.name] && !needed[w.name] && slices.ContainsFunc(w.needs, func(name string) bool { return remaining[name] }) {
				stage = append(stage, w)
			}
		}
		if len(stage) == 0 {
			return stages
		}
		for _, w := range stage {
			delete(remaining, w.name)
		}
		stages = append(stages, stage)
	}
}

// stopDependents deletes workloads before those that they depend on, as Docker does: a worker may flush to its database while it stops.
func (t *target) stopDependents(ctx context.Context, out io.Writer, plan *releaseapi.Result) error {
	workloads, err := t.stoppables(ctx, plan)
	if apierrors.IsForbidden(err) {
		return fmt.Errorf("stopping the services in order needs the permission to get their workloads: %w", err)
	} else if err != nil {
		return err
	}
	for i, stage := range stopStages(workloads) {
		if i == 0 { // a killed process cannot say so later
			fmt.Fprintln(out, "Services stop in order. After an interruption,", howToContinue+".")
		}
		for _, w := range stage {
			if err := w.delete(ctx); err != nil && !apierrors.IsNotFound(err) {
				return fmt.Errorf("delete %s: %w", w.name, err)
			}
		}
		begun := time.Now()
		for _, w := range stage {
			fmt.Fprintf(out, "  waiting for %s to stop before its dependencies\n", w.name)
			if err := t.awaitStop(ctx, out, w, begun.Add(w.grace+releaseapi.StopMargin)); err != nil {
				return err
			}
		}
	}
	return nil
}

func (t *target) awaitStop(ctx context.Context, out io.Writer, w stoppable, deadline time.Time) error {
	options := metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(w.selector)}
	err := sleep.Until(ctx, sleep.Poll{Every: stopPause, Timeout: time.Until(deadline)}, func() (string, error) {
		pods, err := t.api.CoreV1().Pods(t.namespace).List(ctx, options)
		return sleep.Unless(err == nil && len(pods.Items) == 0, w.name+" has not stopped"), nil
	})
	if errors.Is(err, sleep.ErrTimeout) {
		warning.Incomplete.Printf(out, "%s was not seen to stop within its grace period, and may still run", w.name)
		return nil
	}
	return err
}

// stoppables reads the workloads that a plan deletes.
func (t *target) stoppables(ctx context.Context, plan *releaseapi.Result) (all []stoppable, err error) {
	for _, change := range plan.Changes {
		if change.Action != releaseapi.Delete {
			continue
		}
		w, err := t.stoppable(ctx, change.Ref)
		if err == nil {
			all = append(all, w)
		} else if !errors.Is(err, errNoWorkload) && !apierrors.IsNotFound(err) {
			return nil, err
		}
	}
	return all, nil
}

var errNoWorkload = errors.New("not a workload")

func (t *target) stoppable(ctx context.Context, ref releaseapi.Ref) (stoppable, error) {
	apps := t.api.AppsV1()
	switch ref.APIVersion + "/" + ref.Kind {
	case "apps/v1/Deployment":
		client := apps.Deployments(t.namespace)
		o, err := client.Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil {
			return stoppable{}, err
		}
		return newStoppable(ref, o, o.Spec.Selector, &o.Spec.Template.Spec, client.Delete), nil
	case "apps/v1/StatefulSet":
		client := apps.StatefulSets(t.namespace)
		o, err := client.Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil {
			return stoppable{}, err
		}
		return newStoppable(ref, o, o.Spec.Selector, &o.Spec.Template.Spec, client.Delete), nil
	case "apps/v1/DaemonSet":
		client := apps.DaemonSets(t.namespace)
		o, err := client.Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil {
			return stoppable{}, err
		}
		return newStoppable(ref, o, o.Spec.Selector, &o.Spec.Template.Spec, client.Delete), nil
	case "batch/v1/Job":
		client := t.api.BatchV1().Jobs(t.namespace)
		o, err := client.Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil {
			return stoppable{}, err
		}
		return newStoppable(ref, o, o.Spec.Selector, &o.Spec.Template.Spec, client.Delete), nil
	case "batch/v1/CronJob":
		client := t.api.BatchV1().CronJobs(t.namespace)
		o, err := client.Get(ctx, ref.Name, metav1.GetOptions{})
		if err != nil {
			return stoppable{}, err
		}
		pod := &o.Spec.JobTemplate.Spec.Template
		return newStoppable(ref, o, &metav1.LabelSelector{MatchLabels: pod.Labels}, &pod.Spec, client.Delete), nil
	}
	return stoppable{}, errNoWorkload
}

func newStoppable(ref releaseapi.Ref, o metav1.Object, selector *metav1.LabelSelector, pod *corev1.PodSpec,
	remove func(context.Context, string, metav1.DeleteOptions) error) stoppable {
	options := metav1.NewPreconditionDeleteOptions(string(o.GetUID()))
	options.PropagationPolicy = new(metav1.DeletePropagationBackground) // a Job would orphan its pods
	w := stoppable{
		name:     strings.ToLower(ref.Kind) + "/" + ref.Name,
		selector: selector,
		grace:    time.Duration(ptr.Deref(pod.TerminationGracePeriodSeconds, corev1.DefaultTerminationGracePeriodSeconds)) * time.Second,
		delete:   func(ctx context.Context) error { return remove(ctx, ref.Name, *options) },
	}
	dependencies, _ := annotations.Dependencies(o.GetAnnotations()) // the valid entries count
	for _, d := range dependencies {
		w.needs = append(w.needs, d.Kind+"/"+d.Name)
	}
	return w
}
