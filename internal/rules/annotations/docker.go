package annotations

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Annotations of a pod, and their values.
const (
	// OnExit keeps a container from being restarted after it has exited with 0 on its own. The pod stays, so its workload does not replace it.
	OnExit = "shoal.io/on-exit"
	// ExitCompletes counts such a container as ready.
	ExitCompletes = "complete"
	// ExitStops counts such a container as not ready.
	ExitStops = "stop"
	// OnCrash is ExitStops if OnExit also applies to other exit codes than 0. Such a container is not ready.
	OnCrash = "shoal.io/on-crash"
	// MaxRestarts is the number of restarts after which OnExit also applies to other exit codes than 0. As in Docker, the count begins again
	// when the node has interrupted the container.
	MaxRestarts = "shoal.io/max-restarts"
	// ExitedCondition is the Condition of package exits.
	ExitedCondition corev1.PodConditionType = "shoal.io/Exited"

	// OOMKill is OOMKillProcess if the kernel may kill one process of a container that exceeds its memory limit, instead of all.
	OOMKill        = "shoal.io/oom-kill"
	OOMKillProcess = "process"

	// Resolver is ResolverDocker if the cluster's DNS also listens on 127.0.0.11, and resolves the namespace's Services without a search list.
	Resolver       = "shoal.io/resolver"
	ResolverDocker = "docker"

	// ReadyPort is a TCP port that must accept connections for the pod's startup and readiness probes to pass.
	ReadyPort = "shoal.io/ready-port"

	// NetSysctls is "true" if the pod may set any sysctl of its own network namespace. Pod Security still restricts them.
	NetSysctls = "shoal.io/net-sysctls"
)

// Exited reports whether a container has exited and stays so because of [OnExit].
func Exited(pod *corev1.Pod, status *corev1.ContainerStatus) bool {
	end := status.State.Terminated
	if end == nil || !StaysExited(pod, status.Name) {
		return false
	}
	// Only the node knows when MaxRestarts is reached.
	return IsFinalExit(pod, int(end.ExitCode)) || slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == ExitedCondition && c.Status == corev1.ConditionTrue
	})
}

// MaxRestartsOf reads [MaxRestarts]. It returns 0 if there is no valid limit.
func MaxRestartsOf(annotations map[string]string) int {
	limit, err := strconv.ParseUint(annotations[MaxRestarts], 10, 31)
	if err != nil {
		return 0
	}
	return int(limit)
}

// IsFinalExit reports whether [OnExit] covers an exit code.
func IsFinalExit(pod *corev1.Pod, code int) bool {
	return code == 0 || pod.Annotations[OnCrash] == ExitStops
}

// HasExited reports whether [Exited] holds for one of a pod's containers.
func HasExited(pod *corev1.Pod) bool {
	return pod.Annotations[OnExit] != "" &&
		slices.ContainsFunc(pod.Status.ContainerStatuses, func(status corev1.ContainerStatus) bool { return Exited(pod, &status) })
}

// StaysExited reports whether [OnExit] applies to a container.
func StaysExited(pod *corev1.Pod, container string) bool {
	value := pod.Annotations[OnExit]
	return (value == ExitCompletes || value == ExitStops) && pod.Spec.RestartPolicy == corev1.RestartPolicyAlways &&
		hasContainer(pod.Spec.Containers, container)
}

// ReadyPortOf reads [ReadyPort]. It returns 0 if there is no valid port.
func ReadyPortOf(annotations map[string]string) int32 {
	port, err := strconv.ParseUint(annotations[ReadyPort], 10, 16)
	if err != nil {
		return 0
	}
	return int32(port)
}

// CheckDockerBehavior says, one problem a line, which of this file's annotations have no effect.
func CheckDockerBehavior(object runtime.Object) error {
	w, ok := workloadOf(object)
	if !ok {
		return nil
	}
	var err error
	for _, known := range [][]string{
		{OnExit, ExitCompletes, ExitStops}, {OnCrash, ExitStops},
		{OOMKill, OOMKillProcess}, {Resolver, ResolverDocker}, {NetSysctls, "true", "false"},
	} {
		key, values := known[0], known[1:]
		if value, set := w.pod.Annotations[key]; set && !slices.Contains(values, value) {
			err = errors.Join(err, fmt.Errorf("%s: unknown value %q, use %s", key, value, strings.Join(values, " or ")))
		}
		err = errors.Join(err, w.misplaced(key))
	}
	for _, key := range []string{OnCrash, MaxRestarts} {
		if w.pod.Annotations[key] != "" && w.pod.Annotations[OnExit] == "" {
			err = errors.Join(err, fmt.Errorf("%s needs %s", key, OnExit))
		}
	}
	if value, set := w.pod.Annotations[MaxRestarts]; set && MaxRestartsOf(w.pod.Annotations) == 0 {
		err = errors.Join(err, fmt.Errorf("%s: %q is not a positive number", MaxRestarts, value))
	}
	if value, set := w.pod.Annotations[ReadyPort]; set && ReadyPortOf(w.pod.Annotations) == 0 {
		err = errors.Join(err, fmt.Errorf("%s: %q is not a port", ReadyPort, value))
	}
	return errors.Join(err, w.misplaced(MaxRestarts), w.misplaced(ReadyPort))
}
