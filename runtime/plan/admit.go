package plan

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/node/util/sysctl"

	"shoal/internal/rules/annotations"
	"shoal/internal/safesysctl"
)

// Forbidden returns why no node of this kind can run a pod, with the kubelet's reason and message, or nil.
func Forbidden(pod *corev1.Pod) *End {
	if os := pod.Spec.OS; os != nil && os.Name != corev1.Linux {
		return &End{Reason: "PodOSNotSupported", Message: RejectedText + "Failed to admit pod as the OS field doesn't match node OS"}
	}
	if pod.Spec.SecurityContext == nil {
		return nil
	}
	for _, ctl := range pod.Spec.SecurityContext.Sysctls {
		name := sysctl.NormalizeName(ctl.Name)
		namespace, _, _ := sysctl.GetNamespace(name)
		why := ""
		switch {
		case !safesysctl.Has(name) && (namespace != sysctl.NetNamespace || pod.Annotations[annotations.NetSysctls] != "true"):
			why = "not allowlisted"
		case namespace == sysctl.NetNamespace && pod.Spec.HostNetwork, namespace == sysctl.IPCNamespace && pod.Spec.HostIPC:
			why = fmt.Sprintf("not allowed with host %s enabled", namespace)
		default:
			continue
		}
		return &End{Reason: "SysctlForbidden", Message: fmt.Sprintf("%sforbidden sysctl: %q %s", RejectedText, name, why)}
	}
	return nil
}

// rejected reports whether admission forbids the pod, and fails it if it is bound. A pod that an earlier version has started keeps running.
func (p *planner) rejected() bool {
	if len(p.state.Containers) > 0 || p.rec.End != nil || slices.ContainsFunc(allContainers(p.pod), func(c *corev1.Container) bool {
		old := p.oldStatus(c.Name)
		return old != nil && old.ContainerID != ""
	}) {
		return false
	}
	end := Forbidden(p.pod)
	if end != nil && p.state.Bound {
		p.fail(end, corev1.EventTypeWarning)
	}
	return end != nil
}

// fail marks the pod as failed, regardless of its containers' states.
func (p *planner) fail(end *End, kind string) {
	p.rec.End = end
	p.event("", kind, end.Reason, strings.TrimPrefix(end.Message, RejectedText))
}

// RejectedText is the kubelet's prefix for the message of a pod that fails admission.
const RejectedText = "Pod was rejected: "
