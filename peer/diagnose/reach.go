package diagnose

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	policyv1 "sigs.k8s.io/network-policy-api/apis/v1beta1"

	"shoal/mesh/policy"
	"shoal/peer/state/feed"
	"shoal/placement"
)

// Reach says which clients can connect to a pod or a workload.
type Reach struct {
	About Ref     `json:"about"`
	Ways  []Route `json:"ways"`
	Ports []Port  `json:"ports"`
	// Note says why there are no ports.
	Note  string `json:"note,omitempty"`
	Stale *Stale `json:"stale,omitempty"`
}

// Port is one of the pod's, with what the policies say of each workload and of the world outside.
type Port struct {
	Name     string    `json:"name"`
	Verdicts []Verdict `json:"verdicts"`
}

// Verdict is the decision of the policies for a group of clients.
type Verdict struct {
	Admitted bool     `json:"admitted"`
	Why      string   `json:"why"`
	From     []string `json:"from"`
}

// stranger stands for clients outside of the cluster: an address for documentation, RFC 5737.
var stranger = policy.Pod{IP: netip.MustParseAddr("203.0.113.1")}

// Reach is judged by all policies of the whole cluster, for the workloads in p. Policies are named as far as its user may see them. It is nil
// for what p does not have.
func (p *Snapshot) Reach(ref Ref, whole *Snapshot) *Reach {
	w, pod := p.find(ref)
	if w == nil {
		return nil
	}
	r := &Reach{About: w.Ref, Ports: []Port{}, Stale: p.Stale}
	r.Ways = slices.DeleteFunc(p.Routes().Items, func(way Route) bool { return !slices.Contains(way.To, w.Ref) })
	if pod = cmp.Or(pod, w.example()); pod == nil || !policy.PodOf(pod).IP.IsValid() {
		r.Note = "No pod has its own IP address, so network policies do not apply."
		return r
	}
	table, target := whole.policies(), policy.PodOf(pod)
	for _, port := range p.portsOf(pod) {
		out := Port{Name: fmt.Sprint(port.ContainerPort, suffix(port.Protocol))}
		judge := func(name string, from policy.Pod) {
			v := table.Judge(from, target, policy.ProtocolOf(port.Protocol), uint16(port.ContainerPort))
			why := p.because(v)
			i := slices.IndexFunc(out.Verdicts, func(o Verdict) bool { return o.Why == why })
			if i < 0 {
				i, out.Verdicts = len(out.Verdicts), append(out.Verdicts, Verdict{Admitted: v.Admitted, Why: why})
			}
			out.Verdicts[i].From = append(out.Verdicts[i].From, name)
		}
		judge("the internet", stranger)
		for _, other := range p.workloads {
			if from := other.example(); from != nil {
				judge(other.String(), policy.PodOf(from))
			}
		}
		r.Ports = append(r.Ports, out)
	}
	if len(r.Ports) == 0 {
		r.Note = "Neither the pods nor their Services declare a port."
	}
	return r
}

// example is a pod of the workload that policies are about.
func (w *workload) example() *corev1.Pod {
	for _, pod := range w.pods {
		if placement.Active(pod) && policy.PodOf(pod).IP.IsValid() {
			return pod
		}
	}
	return nil
}

func (c *content) policies() *policy.Table {
	table := policy.NewTable(policy.Node{PodCIDR: netip.PrefixFrom(netip.IPv4Unspecified(), 0)})
	for _, namespace := range all[*corev1.Namespace](c) {
		table.SetNamespace(namespace.Name, namespace.Labels)
	}
	// What cannot be understood of a policy counts here as it does for the kernel.
	for _, p := range all[*networkingv1.NetworkPolicy](c) {
		_ = table.SetPolicy(p)
	}
	for _, p := range all[*policyv1.ClusterNetworkPolicy](c) {
		_ = table.SetClusterPolicy(p)
	}
	return table
}

// portsOf are those that a pod names, and those that Services lead to.
func (p *Snapshot) portsOf(pod *corev1.Pod) (ports []corev1.ContainerPort) {
	add := func(number int32, protocol corev1.Protocol) {
		if port := (corev1.ContainerPort{ContainerPort: number, Protocol: cmp.Or(protocol, corev1.ProtocolTCP)}); !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	for _, c := range pod.Spec.Containers {
		for _, port := range c.Ports {
			add(port.ContainerPort, port.Protocol)
		}
	}
	for _, s := range all[*corev1.Service](p.content) {
		if s.Namespace != pod.Namespace || !selects(s.Spec.Selector, pod.Labels) || hasPlaceholder(s) {
			continue
		}
		for _, port := range s.Spec.Ports {
			if port.TargetPort.Type == intstr.Int {
				add(cmp.Or(port.TargetPort.IntVal, port.Port), port.Protocol)
			}
		}
	}
	return ports
}

func (p *Snapshot) because(v policy.Verdict) string {
	var names []string
	for _, by := range v.By {
		kind, name := KindOf(feed.Policies), "NetworkPolicy "+by.String()
		if by.Namespace == "" {
			kind, name = KindOf(feed.ClusterPolicies), "ClusterNetworkPolicy "+by.Name
		}
		if !p.may(kind, by.Namespace) {
			name = "a policy that you may not read"
		}
		names = append(names, name)
	}
	direction := map[policy.Direction]string{policy.Ingress: "ingress", policy.Egress: "egress"}[v.Side]
	switch {
	case len(names) == 0:
		return "no policy applies"
	case v.Admitted:
		return direction + " allowed by " + join(slices.Compact(names))
	}
	return direction + " denied by " + join(slices.Compact(names))
}
