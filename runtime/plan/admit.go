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

// Forbidden says why a pod may run on no node like this one, in the kubelet's words; nil if it may.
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

// rejected ends a pod that must not begin here. One that has begun, under an earlier build, goes on.
func (p *planner) rejected() bool {
	if len(p.state.Containers) > 0 || p.rec.End != nil || slices.ContainsFunc(allContainers(p.pod), func(c *corev1.Container) bool {
		old := p.oldStatus(c.Name)
		return old != nil && old.ContainerID != ""
	}) {
		return false
	}
	end := Forbidden(p.pod)
	if end != nil && p.state.Bound {
		p.endWith(end, corev1.EventTypeWarning)
	}
	return end != nil
}

// endWith decides that the pod is over, whatever its containers say.
func (p *planner) endWith(end *End, kind string) {
	p.rec.End = end
	p.notice("", kind, end.Reason, strings.TrimPrefix(end.Message, RejectedText))
}

// RejectedText stands before the message of a pod that the node does not take, as with the kubelet.
const RejectedText = "Pod was rejected: "
