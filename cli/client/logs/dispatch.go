package logs

import (
	"context"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"shoal/internal/logapi"
)

const lookupTimeout = 15 * time.Second

// kubectlServes is false only if kubectl logs is known to fail with these arguments. In doubt kubectl runs, and reports its own error.
func (c *command) kubectlServes(ctx context.Context, args []string) bool {
	if len(args) > 2 {
		return false
	}
	target, err := parseTarget(args[0])
	if err != nil || c.text("selector") != "" {
		return true
	}
	if target.IsRoute() {
		return false
	}
	if !strings.HasSuffix(args[0], target.Name) || len(validation.IsDNS1123Subdomain(target.Name)) > 0 { // no object can have that name
		return false
	}
	config, err := c.cluster.ToRESTConfig()
	if err != nil {
		return true
	}
	config = rest.CopyConfig(config)
	config.WarningHandler = rest.NoWarnings{} // kubectl prints them
	config.WarningHandlerWithContext = nil
	api, err := kubernetes.NewForConfig(config)
	namespace, _, unknown := c.cluster.ToRawKubeConfigLoader().Namespace()
	if err != nil || unknown != nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	podless, err := isPodless(ctx, api, namespace, target)
	if apierrors.IsForbidden(err) { // the user may have rights only in the project's namespace
		project, err := c.namespace(ctx, nil)
		return err != nil || project == namespace
	}
	return !apierrors.IsNotFound(err) && (err != nil || !podless)
}

// isPodless reports whether kubectl would find no pod of an object, even after its wait for one.
func isPodless(ctx context.Context, api kubernetes.Interface, namespace string, target logapi.Target) (_ bool, err error) {
	apps, name, get := api.AppsV1(), target.Name, metav1.GetOptions{}
	var idle bool
	var selector *metav1.LabelSelector
	scaledDown := func(replicas *int32) bool { return replicas != nil && *replicas == 0 }
	switch target.Kind {
	case "CronJob":
		return true, nil
	case "Deployment":
		object, failed := apps.Deployments(namespace).Get(ctx, name, get)
		if err = failed; err == nil {
			idle = scaledDown(object.Spec.Replicas)
			selector = object.Spec.Selector
		}
	case "StatefulSet":
		object, failed := apps.StatefulSets(namespace).Get(ctx, name, get)
		if err = failed; err == nil {
			idle = scaledDown(object.Spec.Replicas)
			selector = object.Spec.Selector
		}
	case "Job":
		object, failed := api.BatchV1().Jobs(namespace).Get(ctx, name, get)
		if err = failed; err == nil {
			idle = slices.ContainsFunc(object.Status.Conditions, func(c batchv1.JobCondition) bool {
				return c.Status == "True" && (c.Type == batchv1.JobFailed || c.Type == batchv1.JobComplete)
			})
			selector = object.Spec.Selector
		}
	case "ReplicaSet":
		object, failed := apps.ReplicaSets(namespace).Get(ctx, name, get)
		if err = failed; err == nil {
			idle = scaledDown(object.Spec.Replicas)
			selector = object.Spec.Selector
		}
	case "DaemonSet":
		_, err = apps.DaemonSets(namespace).Get(ctx, name, get)
	case "ReplicationController":
		_, err = api.CoreV1().ReplicationControllers(namespace).Get(ctx, name, get)
	default:
		_, err = api.CoreV1().Pods(namespace).Get(ctx, name, get)
	}
	if !idle {
		return false, err
	}
	pods, err := api.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: metav1.FormatLabelSelector(selector)})
	return err == nil && len(pods.Items) == 0, err
}
