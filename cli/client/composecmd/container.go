package composecmd

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	units "github.com/docker/go-units"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"shoal/cli/client/compose"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/placement"
)

// Docker's states of a container, one for a pod whose node is unreachable, and one for a service between its scheduled runs.
const (
	stateCreated    = "created"
	stateRunning    = "running"
	stateRestarting = "restarting"
	stateRemoving   = "removing"
	stateExited     = "exited"
	stateUnknown    = "unknown"
	stateScheduled  = "scheduled"
)

// container is a row of `peer compose ps`. The exported names are Docker's, except for Node.
type container struct {
	// ID is the pod's name. It is empty for a service without a pod.
	ID, Name, Names, Image, Command, Project, Service string
	CreatedAt, RunningFor                             string
	State, Status, Health                             string
	ExitCode                                          int32
	Ports                                             string
	Publishers                                        []publisher
	Node                                              string

	label string
	// oneOff and dormant rows are listed only with --all.
	oneOff, dormant bool
}

type publisher struct {
	URL                       string
	TargetPort, PublishedPort int32
	Protocol                  string
}

// podState is the state of a pod's container in Docker's words.
type podState struct {
	state, status, health string
	exitCode              int32
}

func ago(t time.Time) string { return units.HumanDuration(time.Since(t)) + " ago" }

func stateOf(pod *corev1.Pod) podState {
	c := statusOf(pod)
	switch end, last := c.State.Terminated, c.LastTerminationState.Terminated; {
	case end != nil && wasInterrupted(pod):
		return podState{state: stateExited, status: fmt.Sprintf("Exited (%d), interrupted", end.ExitCode), exitCode: end.ExitCode}
	case end != nil && (end.ExitCode == 0 || placement.Finished(pod) || annotations.HasExited(pod)):
		return podState{state: stateExited, status: fmt.Sprintf("Exited (%d) %s", end.ExitCode, ago(end.FinishedAt.Time)), exitCode: end.ExitCode}
	case placement.Finished(pod):
		return podState{state: stateExited, status: "Exited (" + cmp.Or(pod.Status.Reason, string(pod.Status.Phase)) + ")", exitCode: 1}
	case pod.DeletionTimestamp != nil:
		return podState{state: stateRemoving, status: "Removal In Progress"}
	case c.State.Running != nil && c.Ready && !placement.Ready(pod): // the cluster has overruled the node's last report
		return podState{state: stateUnknown, status: "Unknown (its node is unreachable)"}
	case c.State.Running != nil:
		return runningState(pod, c)
	case end != nil || last != nil:
		end = cmp.Or(end, last)
		status := fmt.Sprintf("Restarting (%d) %s", end.ExitCode, ago(end.FinishedAt.Time))
		return podState{state: stateRestarting, status: status, exitCode: end.ExitCode}
	case c.State.Waiting != nil:
		return podState{state: stateCreated, status: "Created (" + c.State.Waiting.Reason + ")"}
	}
	return podState{state: stateCreated, status: "Created (" + cmp.Or(scheduling(pod).Reason, "Pending") + ")"}
}

// wasInterrupted reports whether a pod has failed through no fault of its own, as in a power loss or an eviction.
func wasInterrupted(pod *corev1.Pod) bool {
	disruption := placement.PodCondition(pod, corev1.DisruptionTarget)
	if exits.IsFinal(pod) {
		return exits.WasInterrupted(pod)
	}
	return pod.Status.Phase == corev1.PodFailed && disruption != nil && disruption.Status == corev1.ConditionTrue
}

func runningState(pod *corev1.Pod, c corev1.ContainerStatus) podState {
	s := podState{state: stateRunning, status: "Up " + units.HumanDuration(time.Since(c.State.Running.StartedAt.Time))}
	switch {
	case pod.Spec.Containers[0].ReadinessProbe == nil:
	case c.Ready:
		s.health = "healthy"
		s.status += " (healthy)"
	case c.Started == nil || !*c.Started:
		s.health = "starting"
		s.status += " (health: starting)"
	default:
		s.health = "unhealthy"
		s.status += " (unhealthy)"
	}
	return s
}

func (p *project) describe(pod *corev1.Pod, services []corev1.Service) container {
	spec, state := pod.Spec.Containers[0], stateOf(pod)
	command := strings.ReplaceAll(strings.Join(slices.Concat(spec.Command, spec.Args), " "), "$$", "$")
	row := container{
		ID: pod.Name, Name: pod.Name, Names: pod.Name, Image: stdio.Plain(spec.Image), Command: strconv.Quote(command), Project: p.Release,
		CreatedAt: pod.CreationTimestamp.String(), RunningFor: ago(pod.CreationTimestamp.Time), Node: pod.Spec.NodeName,
		State: state.state, Status: stdio.Plain(state.status), Health: state.health, ExitCode: state.exitCode, Publishers: []publisher{},
		label: cmp.Or(pod.Labels[compose.ServiceLabel], pod.Labels[composepod.OneOffLabel]), oneOff: pod.Labels[composepod.OneOffLabel] != "",
	}
	row.Service = p.nameOf(row.label)
	if row.oneOff || state.state != stateRunning {
		return row
	}
	publish := func(address string, port, target int32, protocol corev1.Protocol) {
		entry := publisher{URL: cmp.Or(address, "0.0.0.0"), TargetPort: target, PublishedPort: port, Protocol: strings.ToLower(string(protocol))}
		row.Publishers = append(row.Publishers, entry)
		published := net.JoinHostPort(entry.URL, fmt.Sprint(port))
		row.Ports = strings.TrimPrefix(fmt.Sprintf("%s, %s->%d/%s", row.Ports, published, target, entry.Protocol), ", ")
	}
	for _, port := range spec.Ports {
		publish(port.HostIP, port.HostPort, port.ContainerPort, port.Protocol)
	}
	for _, service := range services {
		if service.Labels[compose.ServiceLabel] != row.label {
			continue
		}
		for _, port := range service.Spec.Ports {
			for _, address := range publishedAt(service) {
				publish(address, port.Port, port.TargetPort.IntVal, port.Protocol)
			}
		}
	}
	return row
}

// publishedAt returns the addresses of a LoadBalancer Service. "" stands for those of all nodes.
func publishedAt(service corev1.Service) (addresses []string) {
	for _, ingress := range service.Status.LoadBalancer.Ingress {
		if ptr.Deref(ingress.IPMode, "") != corev1.LoadBalancerIPModeVIP {
			return []string{""}
		}
		addresses = append(addresses, ingress.IP)
	}
	return addresses
}

// maxCommand is the width of a command in the table, with its quotes.
const maxCommand = 22

func (c *container) shorten() {
	c.Image, _, _ = strings.Cut(c.Image, "@")
	if command := []rune(c.Command); len(command) > maxCommand {
		c.Command = string(command[:maxCommand-2]) + `…"`
	}
}
