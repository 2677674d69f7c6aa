package compose

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/onewriter"
	"shoal/internal/warning"
)

const (
	// minReadySeconds keeps a container that crashes soon after its start from counting as available.
	minReadySeconds = 5
	// progressDeadline is the default of Kubernetes, in seconds.
	progressDeadline = 600
	// jobRetries limits `restart: on-failure`, so that a release fails in the end.
	jobRetries = 3
)

// restartPolicy returns "", "no", "on-failure" or another value for a server, and the number of retries if it is limited.
func (s *service) restartPolicy() (string, *int32) {
	if policy := s.deploy.RestartPolicy; policy != nil {
		var retries *int32
		if policy.MaxAttempts != nil {
			retries = new(int32(min(*policy.MaxAttempts, math.MaxInt32)))
		}
		return strings.Replace(cmp.Or(policy.Condition, "any"), "none", types.RestartPolicyNo, 1), retries
	}
	policy, limit, _ := strings.Cut(s.Restart, ":")
	if retries, err := strconv.ParseUint(limit, 10, 31); err == nil {
		return policy, new(int32(retries))
	}
	return policy, nil
}

// isJob decides whether a service runs to completion. Compose has no key for that.
func (c *converter) isJob(s *service) bool {
	awaited, needed := false, false
	for _, other := range c.Project.Services {
		if dependency, depends := other.DependsOn[s.Name]; depends {
			awaited, needed = awaited || dependency.Condition == types.ServiceConditionCompletedSuccessfully, true
		}
	}
	policy, _ := s.restartPolicy()
	switch mode := s.deploy.Mode; {
	case !slices.Contains([]string{"", "replicated", "replicated-job", "global"}, mode):
		c.refuse(s.key("deploy.mode"), "use replicated, replicated-job or global", "%s is not supported", mode)
	case s.isScheduled():
		c.checkSchedule(s)
		return true
	case awaited && (mode == "global" || s.shoal.Job != nil && !*s.shoal.Job):
		c.refuse(s.key(""), "depend on it with service_started or service_healthy", "another service waits for it to complete, but it keeps running")
	case mode == "global":
	case s.shoal.Job != nil:
		return *s.shoal.Job
	case awaited || mode == "replicated-job":
		return true
	case policy != types.RestartPolicyNo && policy != types.RestartPolicyOnFailure || needed || s.isServer() || s.NetworkMode == "host":
	case s.wasJob():
		c.warn(warning.Surprise, s.key("restart"),
			"the service is taken as one-shot, as it is deployed; set `x-shoal.job` to true, or to false if it keeps running")
		return true
	}
	return false
}

// wasJob reports whether a service is deployed as a Job that works.
func (s *service) wasJob() bool {
	old := s.deployed
	return old != nil && !old.Scheduled && old.Spec.RestartPolicy == corev1.RestartPolicyNever && !old.isMistakenJob()
}

// isServer reports whether the file says that others use the service, so that it is down when it has exited.
func (s *service) isServer() bool {
	command, _ := s.healthCheck()
	return len(s.Ports)+len(s.Expose) > 0 || s.hasURL() || s.HealthCheck != nil && command != nil
}

// convertRestart lets a service end with its own exit with 0, unless it asks to be restarted. After a failure it is restarted, unless it
// says "no", or has reached its limit.
func (c *converter) convertRestart(s *service) {
	policy, retries := s.restartPolicy()
	if s.job || !slices.Contains([]string{"", types.RestartPolicyNo, types.RestartPolicyOnFailure}, policy) {
		return
	}
	if policy == types.RestartPolicyOnFailure && retries != nil && *retries > 0 && s.hasNewDefault("its limit of restarts now applies") {
		s.pod.Annotations[annotations.MaxRestarts] = fmt.Sprint(*retries)
	}
	s.pod.Annotations[annotations.OnExit] = annotations.ExitCompletes
	if s.isServer() {
		s.pod.Annotations[annotations.OnExit] = annotations.ExitStops
	}
	if policy == types.RestartPolicyNo {
		s.pod.Annotations[annotations.OnCrash] = annotations.ExitStops
	}
}

func (c *converter) addWorkloads() {
	for _, s := range c.services {
		meta := c.meta(s, s.workload)
		meta.Annotations = map[string]string{}
		c.annotate(meta.Annotations, s.key("deploy.labels"), s.deploy.Labels)
		s.annotateStartPeriod(meta.Annotations)
		s.annotateDataNode(meta.Annotations)
		c.dropSecretLabels(s, meta.Annotations, "deploy", s.deploy.Labels)
		if dependencies := c.dependencies(s); len(dependencies) > 0 {
			meta.Annotations[annotations.After] = annotations.FormatDependencies(dependencies)
			s.pod.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: annotations.After}}
		}
		switch {
		case s.isScheduled():
			c.addCronJob(s, meta)
		case s.job:
			c.addJob(s, meta)
		case s.global:
			c.add(s.key(""), appsv1.SchemeGroupVersion, &appsv1.DaemonSet{ObjectMeta: meta, Spec: appsv1.DaemonSetSpec{
				Selector: &metav1.LabelSelector{MatchLabels: c.selector(s)}, Template: s.pod, MinReadySeconds: c.minReady(s),
				UpdateStrategy: appsv1.DaemonSetUpdateStrategy{
					Type: appsv1.RollingUpdateDaemonSetStrategyType, RollingUpdate: &appsv1.RollingUpdateDaemonSet{MaxUnavailable: s.step()},
				},
			}})
		default:
			if c.allowsSecondWriter(s) {
				meta.Annotations[onewriter.Concurrent] = "true"
			}
			if c.mayBeOnlyWorker(s) {
				meta.Annotations[composepod.OverlapAnnotation] = composepod.IfListening
			}
			c.add(s.key(""), appsv1.SchemeGroupVersion, &appsv1.Deployment{ObjectMeta: meta, Spec: appsv1.DeploymentSpec{
				Replicas: new(int32(min(s.GetScale(), math.MaxInt32))), Selector: &metav1.LabelSelector{MatchLabels: c.selector(s)},
				Template: s.pod, MinReadySeconds: c.minReady(s), Strategy: c.strategy(s),
				ProgressDeadlineSeconds: new(max(c.TimeoutSeconds, progressDeadline)),
			}})
		}
	}
}

func (c *converter) addJob(s *service, meta metav1.ObjectMeta) {
	if s.releaseHash != "" {
		meta.Annotations[releaseAnnotation] = s.releaseHash
	}
	if s.GetScale() > 0 {
		c.add(s.key(""), batchv1.SchemeGroupVersion, &batchv1.Job{ObjectMeta: meta, Spec: s.jobSpec()})
	}
}

func (s *service) jobSpec() batchv1.JobSpec {
	policy, retries := s.restartPolicy()
	if retries == nil && policy == types.RestartPolicyOnFailure {
		retries = new(int32(jobRetries))
	}
	s.pod.Spec.RestartPolicy = corev1.RestartPolicyNever // a failed pod then keeps its log
	count := new(int32(min(s.GetScale(), math.MaxInt32)))
	return batchv1.JobSpec{Template: s.pod, Completions: count, Parallelism: count, BackoffLimit: cmp.Or(retries, new(int32(0)))}
}

func (c *converter) dependencies(s *service) []annotations.Dependency {
	var all []annotations.Dependency
	for _, name := range sortedKeys(s.DependsOn) {
		on, other := s.DependsOn[name], c.byName[name]
		if other == nil || other.GetScale() == 0 { // optional and not enabled, or scaled to 0
			continue
		}
		// compose-go sets restart for links too.
		if on.Restart && len(s.Links) == 0 {
			c.warn(warning.Ignored, s.key("depends_on."+name+".restart"), "ignored: a service restarts only if it changes itself")
		}
		dependency := annotations.Dependency{
			Kind: annotations.Deployment, Name: other.workload, Optional: !on.Required,
			Started: on.Condition == "" || on.Condition == types.ServiceConditionStarted,
		}
		if other.job {
			dependency.Kind = annotations.Job
		} else if other.global {
			dependency.Kind = annotations.DaemonSet
		}
		if on.Condition == types.ServiceConditionHealthy && other.image.Reference != "" && other.container.ReadinessProbe == nil && !other.job {
			c.reportMissingHealthCheck(s, name, on.Required)
		}
		all = append(all, dependency)
	}
	return all
}

// reportMissingHealthCheck follows Docker, which fails unless the dependency is optional. Otherwise a migration would start before its database.
func (c *converter) reportMissingHealthCheck(s *service, name string, required bool) {
	key := s.key("depends_on." + name)
	if required {
		c.refuse(key, "give it a `healthcheck`, or write `condition: service_started`", "%s has no health check, so it is never known to be healthy",
			name)
	} else {
		c.warn(warning.Ignored, key, "%s has no health check, so it counts as healthy as soon as it runs", name)
	}
}

func (s *service) update() types.UpdateConfig {
	return *cmp.Or(s.deploy.UpdateConfig, &types.UpdateConfig{})
}

func (c *converter) minReady(s *service) int32 {
	update := s.update()
	if action := update.FailureAction; action != "" && action != "rollback" {
		c.warn(warning.Ignored, s.key("deploy.update_config.failure_action"),
			"ignored: a failed release is rolled back as a whole, except with --no-rollback")
	}
	return min(cmp.Or(seconds(&update.Monitor, 0), minReadySeconds), progressDeadline/2)
}

// step is how many pods an update replaces at a time.
func (s *service) step() *intstr.IntOrString {
	switch parallelism := s.update().Parallelism; {
	case parallelism == nil:
		return new(intstr.FromInt32(1))
	case *parallelism == 0:
		return new(intstr.FromString("100%"))
	default:
		return new(intstr.FromInt32(int32(min(*parallelism, math.MaxInt32))))
	}
}
