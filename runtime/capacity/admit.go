package capacity

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	resourcehelper "k8s.io/component-helpers/resource"
	corev1helpers "k8s.io/component-helpers/scheduling/corev1"

	"shoal/runtime/plan"
)

// GrantTTL is how long a grant holds capacity for a pod whose binding has not been seen yet.
const GrantTTL = 10 * time.Second

// HostPort is a port of the node that only one pod may have.
type HostPort struct {
	IP       string // "" = all addresses
	Protocol corev1.Protocol
	Port     int32
}

// ClaimedDevice is a device of the node, as DRIVER/POOL/DEVICE, and the resource claim that it is allocated to. Two claims may use
// the same device only if both are Shared.
type ClaimedDevice struct {
	Claim  types.UID `json:"claim"`
	Device string    `json:"device"`
	Shared bool      `json:"shared,omitempty"`
}

// Reservation requests capacity on a node for one pod, before the pod is bound to the node.
type Reservation struct {
	PodUID    types.UID           `json:"podUID"`
	Namespace string              `json:"namespace"`
	Name      string              `json:"name"`
	Requests  corev1.ResourceList `json:"requests,omitempty"`
	HostPorts []HostPort          `json:"hostPorts,omitempty"`
	// Devices are allocated to the pod's resource claims.
	Devices []ClaimedDevice `json:"devices,omitempty"`
	// Claimed names the Requests that resource claims satisfy.
	Claimed []corev1.ResourceName `json:"claimed,omitempty"`
	// Priority is the pod's priority. Keep nominates the pod for capacity that other pods are vacating, instead of requesting a
	// grant: for KeepTTL the node withholds that capacity from pods of lower priority. A nomination is not granted.
	Priority int32 `json:"priority,omitempty"`
	Keep     bool  `json:"keep,omitempty"`
	// Release, together with Keep, cancels the pod's grant, because the pod will not be bound now. The answer is a refusal.
	Release bool `json:"release,omitempty"`
	// Pod is optional, and lets the node prepare while the binding commits. For a running pod it carries the fields that leaders of
	// other shards need for inter-pod affinity and preemption: labels, affinity, priority, start and deletion times, the
	// DisruptionTarget condition, and the resourceVersion, which shows whether any of these has changed.
	Pod *corev1.Pod `json:"pod,omitempty"`
}

// Answer is the node's response to a Reservation.
type Answer struct {
	PodUID  types.UID `json:"podUID"`
	Granted bool      `json:"granted"`
	Reasons []string  `json:"reasons,omitempty"` // "Insufficient cpu", as the scheduler words them
}

// Capacity holds the resources that a node offers to pods.
type Capacity struct {
	Allocatable corev1.ResourceList // ResourcePods is the maximum number of pods
	Closed      string              // if set, the reason why the node accepts no new pods (draining, fenced, disk full)
}

// Load is everything that counts against a node's Capacity.
type Load struct {
	Running map[types.UID]Reservation // bound to the node and not terminal; never expires
	Granted map[types.UID]GrantedAt   // granted and not seen bound
	Kept    map[types.UID]KeptAt      // nominations (Reservation.Keep); each counts only against pods that rank after it
}

// GrantedAt is a reservation and when it was granted.
type GrantedAt struct {
	Reservation Reservation
	At          time.Time
}

// ReservationOf returns the reservation for a pod's requests and host ports.
func ReservationOf(pod *corev1.Pod) Reservation {
	c := Reservation{PodUID: pod.UID, Namespace: pod.Namespace, Name: pod.Name, Requests: requestsOf(pod), Priority: corev1helpers.PodPriority(pod)}
	for i := range pod.Spec.Containers {
		c.HostPorts = append(c.HostPorts, hostPorts(&pod.Spec.Containers[i])...)
	}
	for i := range pod.Spec.InitContainers {
		if plan.Restartable(&pod.Spec.InitContainers[i]) {
			c.HostPorts = append(c.HostPorts, hostPorts(&pod.Spec.InitContainers[i])...)
		}
	}
	return c
}

// unclaimed returns the reservation without the requests that resource claims satisfy.
func (c Reservation) unclaimed() Reservation {
	if len(c.Claimed) > 0 {
		c.Requests = without(c.Requests, c.Claimed)
	}
	return c
}

func without(requests corev1.ResourceList, names []corev1.ResourceName) corev1.ResourceList {
	rest := maps.Clone(requests)
	for _, name := range names {
		delete(rest, name)
	}
	return rest
}

// requestsOf returns a pod's requests, except those that a resource claim satisfies. The map may alias the pod's spec.
func requestsOf(pod *corev1.Pod) corev1.ResourceList {
	if claimed := pod.Status.ExtendedResourceClaimStatus; claimed != nil && pod.Spec.NodeName != "" {
		var names []corev1.ResourceName
		for i := range claimed.RequestMappings {
			names = append(names, corev1.ResourceName(claimed.RequestMappings[i].ResourceName))
		}
		return without(requestsAndClaims(pod), names)
	}
	return requestsAndClaims(pod)
}

func requestsAndClaims(pod *corev1.Pod) corev1.ResourceList {
	resized := plan.FindCondition(pod.Status.Conditions, corev1.PodResizePending) != nil ||
		plan.FindCondition(pod.Status.Conditions, corev1.PodResizeInProgress) != nil
	if spec := &pod.Spec; !resized && len(spec.Containers) == 1 && len(spec.InitContainers) == 0 && spec.Resources == nil && len(spec.Overhead) == 0 {
		return spec.Containers[0].Resources.Requests
	}
	// During a resize, the larger of the actual and the desired requests counts, as in kube-scheduler.
	return resourcehelper.PodRequests(pod,
		resourcehelper.PodResourcesOptions{UseStatusResources: resized, InPlacePodLevelResourcesVerticalScalingEnabled: resized})
}

// heldBy returns the reservation of a bound pod. Its Pod field is the whole pod; see Reservation.Outline.
func heldBy(pod *corev1.Pod) Reservation {
	c := ReservationOf(pod)
	c.Pod = pod
	return c
}

// Outline returns the reservation with its Pod reduced to the fields that leaders of other shards need; see Reservation.Pod.
func (c Reservation) Outline() Reservation {
	pod := c.Pod
	if pod == nil {
		return c
	}
	c.Pod = &corev1.Pod{ObjectMeta: metav1.ObjectMeta{
		ResourceVersion: pod.ResourceVersion, Labels: pod.Labels, DeletionTimestamp: pod.DeletionTimestamp,
	}}
	c.Pod.Spec.Priority, c.Pod.Status.StartTime = pod.Spec.Priority, pod.Status.StartTime
	if leaves := plan.FindCondition(pod.Status.Conditions, corev1.DisruptionTarget); leaves != nil {
		c.Pod.Status.Conditions = []corev1.PodCondition{*leaves}
	}
	if a := pod.Spec.Affinity; a != nil && (a.PodAffinity != nil || a.PodAntiAffinity != nil) {
		c.Pod.Spec.Affinity = &corev1.Affinity{PodAffinity: a.PodAffinity, PodAntiAffinity: a.PodAntiAffinity}
	}
	return c
}

func hostPorts(c *corev1.Container) []HostPort {
	var out []HostPort
	for _, p := range c.Ports {
		if p.HostPort > 0 {
			proto := p.Protocol
			if proto == "" {
				proto = corev1.ProtocolTCP
			}
			out = append(out, HostPort{IP: p.HostIP, Protocol: proto, Port: p.HostPort})
		}
	}
	return out
}

// Admit decides reservations in order, each against the running pods, the existing grants and the earlier grants of this call. A
// retry for a running or granted pod is granted again; a changed reservation replaces the pod's old grant. Grants expire after
// GrantTTL. Admit returns the answers, and the new grants together with the unexpired old ones.
func Admit(capacity Capacity, load Load, reservations []Reservation, now time.Time) ([]Answer, map[types.UID]GrantedAt) {
	granted := map[types.UID]GrantedAt{}
	used := corev1.ResourceList{}
	ports, devices := map[HostPort]int{}, map[ClaimedDevice]int{}
	count := func(c Reservation) {
		addRequests(used, c.Requests)
		for _, p := range c.HostPorts {
			ports[p]++
		}
		for _, d := range c.Devices {
			devices[d]++
		}
	}
	discount := func(c Reservation) {
		subRequests(used, c.Requests)
		for _, p := range c.HostPorts {
			ports[p]--
		}
		for _, d := range c.Devices {
			devices[d]--
		}
	}
	for _, c := range load.Running {
		count(c)
	}
	for uid, g := range load.Granted {
		if _, runs := load.Running[uid]; !runs && now.Sub(g.At) < GrantTTL {
			granted[uid] = g
			count(g.Reservation)
		}
	}
	answers := make([]Answer, 0, len(reservations))
	for _, c := range reservations {
		_, runs := load.Running[c.PodUID]
		held, again := granted[c.PodUID]
		var reasons []string
		switch {
		case runs:
		case c.Keep:
			answers = append(answers, Answer{PodUID: c.PodUID})
			continue
		case again && equalReservations(held.Reservation, c):
			granted[c.PodUID] = GrantedAt{Reservation: c, At: now}
		default:
			if again { // the pod has changed during its creation
				discount(held.Reservation)
				delete(granted, c.PodUID)
			}
			if reasons = refusals(capacity, used, ports, c); len(reasons) == 0 {
				reasons = refusalsBeside(load.nominatedAhead(c, granted), capacity, used, ports, c)
			}
			reasons = append(reasons, devicesTaken(devices, c)...)
			if len(reasons) == 0 {
				granted[c.PodUID] = GrantedAt{Reservation: c, At: now}
				count(c)
			}
		}
		answers = append(answers, Answer{PodUID: c.PodUID, Granted: len(reasons) == 0, Reasons: reasons})
	}
	return answers, granted
}

func equalReservations(a, b Reservation) bool {
	return slices.Equal(a.HostPorts, b.HostPorts) && slices.Equal(a.Devices, b.Devices) &&
		fmt.Sprint(describe(a.Requests)) == fmt.Sprint(describe(b.Requests))
}

func describe(list corev1.ResourceList) []string {
	var out []string
	for name, q := range list {
		out = append(out, string(name)+"="+q.String())
	}
	slices.Sort(out)
	return out
}

// addRequests adds requests, and one pod, to sum.
func addRequests(sum, requests corev1.ResourceList) {
	for name, q := range requests {
		if name == corev1.ResourcePods {
			continue
		}
		have := sum[name]
		have.Add(q)
		sum[name] = have
	}
	have := sum[corev1.ResourcePods]
	have.Add(*resource.NewQuantity(1, resource.DecimalSI))
	sum[corev1.ResourcePods] = have
}

// subRequests undoes addRequests.
func subRequests(sum, requests corev1.ResourceList) {
	take := func(name corev1.ResourceName, q resource.Quantity) {
		have := sum[name]
		have.Sub(q)
		sum[name] = have
	}
	for name, q := range requests {
		if name != corev1.ResourcePods {
			take(name, q)
		}
	}
	take(corev1.ResourcePods, *resource.NewQuantity(1, resource.DecimalSI))
}

// refusals returns why a reservation cannot be granted, sorted; none means it fits.
func refusals(capacity Capacity, used corev1.ResourceList, ports map[HostPort]int, c Reservation) []string {
	var out []string
	if capacity.Closed != "" {
		out = append(out, capacity.Closed)
	}
	for name, q := range c.Requests {
		if q.Sign() < 0 {
			out = append(out, "Negative request of "+string(name)) // it would add capacity that does not exist
		}
	}
	beyond := func(name corev1.ResourceName, asked resource.Quantity) bool {
		after := used[name].DeepCopy()
		after.Add(asked)
		return after.Cmp(capacity.Allocatable[name]) > 0
	}
	if _, known := capacity.Allocatable[corev1.ResourcePods]; known && beyond(corev1.ResourcePods, *resource.NewQuantity(1, resource.DecimalSI)) {
		out = append(out, "Too many pods")
	}
	for name, asked := range c.Requests {
		if name != corev1.ResourcePods && !asked.IsZero() && beyond(name, asked) {
			out = append(out, "Insufficient "+string(name))
		}
	}
	for _, p := range c.HostPorts {
		if portTaken(ports, p) {
			out = append(out, fmt.Sprintf("host port %d/%s is taken", p.Port, strings.ToLower(string(p.Protocol))))
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// devicesTaken returns a refusal reason for each requested device that another resource claim holds.
func devicesTaken(held map[ClaimedDevice]int, c Reservation) (reasons []string) {
	for have, n := range held {
		if n > 0 && slices.ContainsFunc(c.Devices, func(d ClaimedDevice) bool {
			return d.Device == have.Device && d.Claim != have.Claim && (!d.Shared || !have.Shared)
		}) {
			reasons = append(reasons, "device "+have.Device+" is taken")
		}
	}
	slices.Sort(reasons)
	return reasons
}

// portTaken reports a conflict: the same protocol and port on the same address, or on all of them on either side.
func portTaken(ports map[HostPort]int, p HostPort) bool {
	for have, n := range ports {
		if n > 0 && have.Protocol == p.Protocol && have.Port == p.Port &&
			(anyAddress(have.IP) || anyAddress(p.IP) || have.IP == p.IP) {
			return true
		}
	}
	return false
}

func anyAddress(ip string) bool { return ip == "" || ip == "0.0.0.0" || ip == "::" }
