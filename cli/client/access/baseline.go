package access

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	podsecurity "k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
)

// The values of --allow.
const (
	allowHostAccess   = "host-access"
	allowOutsideRoles = "outside-roles"
)

// checkNamespaces returns the namespaces that must begin to enforce baseline. It refuses if that would keep a pod from being re-created.
func (c *addCommand) checkNamespaces(ctx context.Context, s *session) (unconfined []string, err error) {
	var obstacles []string
	for _, name := range distinct(c.Namespaces) {
		namespace, err := s.client.CoreV1().Namespaces().Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return nil, fmt.Errorf("there is no namespace %q: deploy the project first, or run `peer create namespace %s`", name, connect.Quote(name))
		} else if err != nil {
			return nil, err
		}
		level := podsecurity.Level(namespace.Labels[podsecurity.EnforceLevelLabel])
		switch {
		case !roles[c.mainRole()].runsPods || slices.Contains(c.Allow, allowHostAccess):
		case level == podsecurity.LevelBaseline || level == podsecurity.LevelRestricted:
		case level != "":
			obstacles = append(obstacles, fmt.Sprintf("namespace %s has the label %s=%s", name, podsecurity.EnforceLevelLabel, level))
		default:
			found, err := s.violations(ctx, name)
			if err != nil {
				return nil, fmt.Errorf("list the workloads of %s: %w", name, err)
			}
			obstacles = append(obstacles, found...)
			unconfined = append(unconfined, name)
		}
	}
	if len(obstacles) > 0 {
		return nil, fmt.Errorf("the role %s needs the Pod Security level baseline, but:\n  %s\nChange that first, or add --allow %s, with which %s "+
			"can control the nodes and the cluster", c.mainRole(), strings.Join(obstacles, "\n  "), allowHostAccess, c.Name)
	}
	return unconfined, nil
}

// violations checks the templates of workloads too: the API's own warning covers only pods, and so misses a stopped service or a CronJob.
func (s *session) violations(ctx context.Context, namespace string) (found []string, err error) {
	evaluator, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	if err != nil {
		return nil, err
	}
	baseline := podsecurity.LevelVersion{Level: podsecurity.LevelBaseline, Version: podsecurity.LatestVersion()}
	check := func(kind, name string, pod corev1.PodTemplateSpec) {
		if result := policy.AggregateCheckResults(evaluator.EvaluatePod(baseline, &pod.ObjectMeta, &pod.Spec)); !result.Allowed {
			detail := result.ForbiddenDetail() + alternatives(&pod.Spec)
			found = append(found, stdio.Plain(fmt.Sprintf("%s %s/%s has %s", kind, namespace, name, detail)))
		}
	}
	apps, batch, all := s.client.AppsV1(), s.client.BatchV1(), metav1.ListOptions{}
	deployments, err1 := apps.Deployments(namespace).List(ctx, all)
	statefulSets, err2 := apps.StatefulSets(namespace).List(ctx, all)
	daemonSets, err3 := apps.DaemonSets(namespace).List(ctx, all)
	cronJobs, err4 := batch.CronJobs(namespace).List(ctx, all)
	jobs, err5 := batch.Jobs(namespace).List(ctx, all)
	pods, err6 := s.client.CoreV1().Pods(namespace).List(ctx, all)
	if err := errors.Join(err1, err2, err3, err4, err5, err6); err != nil {
		return nil, err
	}
	for _, w := range deployments.Items {
		check("Deployment", w.Name, w.Spec.Template)
	}
	for _, w := range statefulSets.Items {
		check("StatefulSet", w.Name, w.Spec.Template)
	}
	for _, w := range daemonSets.Items {
		check("DaemonSet", w.Name, w.Spec.Template)
	}
	for _, w := range cronJobs.Items {
		check("CronJob", w.Name, w.Spec.JobTemplate.Spec.Template)
	}
	for _, w := range jobs.Items {
		// A release runs its finished Jobs again, but the runs of a CronJob are over.
		if metav1.GetControllerOf(&w) == nil || !finished(&w) {
			check("Job", w.Name, w.Spec.Template)
		}
	}
	if len(found) > 0 { // their pods would only repeat the reasons
		return found, nil
	}
	for _, pod := range pods.Items { // the role may open a shell in a pod that still runs
		if pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed {
			check("Pod", pod.Name, corev1.PodTemplateSpec{ObjectMeta: pod.ObjectMeta, Spec: pod.Spec})
		}
	}
	return found, nil
}

// alternatives names the replacements for the two violations that are common in Compose files.
func alternatives(pod *corev1.PodSpec) (text string) {
	if slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool {
		return v.HostPath != nil && (v.HostPath.Path == "/etc/localtime" || v.HostPath.Path == "/etc/timezone")
	}) {
		text += "; the variable TZ replaces a mount of the time zone"
	}
	isLocal := func(port corev1.ContainerPort) bool {
		return port.HostPort != 0 && net.ParseIP(port.HostIP).IsLoopback()
	}
	if slices.ContainsFunc(pod.Containers, func(c corev1.Container) bool { return slices.ContainsFunc(c.Ports, isLocal) }) {
		text += "; `peer port-forward` replaces a port on 127.0.0.1"
	}
	return text
}

func finished(job *batchv1.Job) bool {
	return slices.ContainsFunc(job.Status.Conditions, func(c batchv1.JobCondition) bool {
		return c.Status == corev1.ConditionTrue && (c.Type == batchv1.JobComplete || c.Type == batchv1.JobFailed)
	})
}

func (s *session) enforceBaseline(ctx context.Context, namespace string) error {
	patch := fmt.Appendf(nil, `{"metadata":{"labels":{%q:%q}}}`, podsecurity.EnforceLevelLabel, podsecurity.LevelBaseline)
	if _, err := s.client.CoreV1().Namespaces().Patch(ctx, namespace, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("enforce Pod Security in %s: %w", namespace, err)
	}
	return nil
}
