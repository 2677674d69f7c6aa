package guestauth

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/authentication/user"
	"k8s.io/kubernetes/pkg/apis/core"

	"shoal/internal/rules/guest"
	"shoal/mesh/dualstack"
	"shoal/peer/api/guestlimit"
	"shoal/peer/api/loopback"
	"shoal/peer/state/records"
	"shoal/placement"
)

// PluginName is the name of the admission plugin.
const PluginName = "GuestRestriction"

// What one guest may add to the store. Sizes are of JSON.
const (
	maxMirrorPods = 32
	maxEventSize  = 16 << 10
	maxSize       = 128 << 10 // of a status, or of an object that the guest writes in full
	// Objects per second, nearly all of which are Events.
	createRate  = 2
	createBurst = 1000
)

// Plugin keeps pods of other namespaces off guests, and restricts what a guest writes beyond NodeRestriction.
type Plugin struct {
	*admission.Handler
	guests  *Guests
	creates *guestlimit.Limiter
}

// Plugin returns the admission plugin.
func (g *Guests) Plugin() *Plugin {
	return &Plugin{admission.NewHandler(admission.Create, admission.Update, admission.Delete), g, guestlimit.New(createRate, createBurst)}
}

// Validate implements admission.ValidationInterface.
func (p *Plugin) Validate(ctx context.Context, a admission.Attributes, _ admission.ObjectInterfaces) error {
	err := p.checkPlacement(ctx, a)
	if node, isGuest := nameOf(a.GetUserInfo()); isGuest && err == nil {
		err = p.checkWrite(ctx, a, node)
	}
	if apierrors.IsForbidden(err) {
		return admission.NewForbidden(a, errors.New(err.Error())) // NewForbidden adds the object's name only to errors of other types
	}
	return err
}

// checkPlacement applies to all users.
func (p *Plugin) checkPlacement(ctx context.Context, a admission.Attributes) error {
	var target string
	switch object := a.GetObject().(type) {
	case *core.Pod:
		target = object.Spec.NodeName
	case *core.Binding:
		target = object.Target.Name
	case *core.Node:
		old, isUpdate := a.GetOldObject().(*core.Node)
		if isUpdate && old.Labels[guest.Label] != object.Labels[guest.Label] && a.GetUserInfo().GetName() != user.APIServerUser {
			return forbidden(fmt.Errorf("the label %s follows the peer's trust: use `peer set-trust`", guest.Label))
		}
	}
	if target == "" || a.GetOperation() != admission.Create {
		return nil
	}
	if isGuest, err := p.guests.isGuest(ctx, target); err != nil || !isGuest {
		return err
	}
	err := p.guests.CheckNamespace(ctx, a.GetNamespace())
	if apierrors.IsForbidden(err) {
		return forbidden(fmt.Errorf("node %s is a guest, and %w", target, err))
	}
	return err
}

// checkWrite applies to guests.
func (p *Plugin) checkWrite(ctx context.Context, a admission.Attributes, node string) error {
	if a.GetOperation() == admission.Delete {
		// NodeRestriction has read the pod earlier, when the name may have been another pod's.
		if pod, isPod := a.GetOldObject().(*core.Pod); isPod && pod.Spec.NodeName != node {
			return forbidden(errors.New("a guest can delete only its own pods"))
		}
		return nil
	}
	if a.GetOperation() == admission.Create && a.GetSubresource() == "" && !p.creates.Allow(node) {
		return apierrors.NewTooManyRequests("this guest creates too many objects", 1)
	}
	switch object := a.GetObject().(type) {
	case *core.Node:
		old, _ := a.GetOldObject().(*core.Node) // a guest cannot create one
		return cmp.Or(checkNode(old, object), checkSize([]any{object.Status, object.ManagedFields}, maxSize))
	case *core.Pod:
		if old, isUpdate := a.GetOldObject().(*core.Pod); isUpdate {
			return cmp.Or(checkMetadata(&old.ObjectMeta, &object.ObjectMeta), checkSize(object.Status, maxSize), p.checkIPs(ctx, old, object))
		}
		return cmp.Or(checkSize(object, maxSize), p.checkMirror(ctx, object))
	case *core.PersistentVolumeClaim:
		return checkSize(object.Status, maxSize)
	case *core.Event:
		if old, isUpdate := a.GetOldObject().(*core.Event); isUpdate && old.InvolvedObject != object.InvolvedObject {
			return forbidden(errors.New("a guest cannot change the object of an event"))
		}
		return cmp.Or(checkSize(object, maxEventSize), p.checkEvent(ctx, object, node))
	}
	return checkSize(a.GetObject(), maxSize)
}

func checkSize(value any, limit int) error {
	encoded, err := json.Marshal(value)
	if err == nil && len(encoded) > limit {
		return forbidden(fmt.Errorf("a guest can write at most %d KiB here, not %d KiB", limit>>10, len(encoded)>>10))
	}
	return err
}

// checkMetadata closes the status subresources, through which upstream lets annotations and finalizers pass.
func checkMetadata(old, next *metav1.ObjectMeta) error {
	if !maps.Equal(old.Labels, next.Labels) || !maps.Equal(old.Annotations, next.Annotations) || !slices.Equal(old.Finalizers, next.Finalizers) {
		return forbidden(errors.New("a guest cannot change labels, annotations or finalizers"))
	}
	return nil
}

// checkNode leaves a guest its Node's status, whose addresses NodeIdentity pins, and cordoning. A full peer writes the rest.
func checkNode(old, node *core.Node) error {
	if old == nil {
		return forbidden(errors.New("a guest cannot create a Node"))
	}
	spec := old.Spec
	spec.Unschedulable = spec.Unschedulable || node.Spec.Unschedulable
	if !equality.Semantic.DeepEqual(spec, node.Spec) {
		return forbidden(errors.New("a guest can cordon its Node, and change nothing else of the spec"))
	}
	return checkMetadata(&old.ObjectMeta, &node.ObjectMeta)
}

// checkIPs keeps a guest from reporting another's address, which would become an endpoint and pass for the pod in network policies.
func (p *Plugin) checkIPs(ctx context.Context, old, pod *core.Pod) error {
	if slices.Equal(old.Status.PodIPs, pod.Status.PodIPs) {
		return nil
	}
	node, err := loopback.Get(ctx, p.guests.client.CoreV1().Nodes().Get, pod.Spec.NodeName)
	if err != nil {
		return err
	}
	for _, ip := range pod.Status.PodIPs {
		address, _ := netip.ParseAddr(ip.IP) // no CIDR contains the zero value
		var second records.Second
		if address.Is6() {
			if second, err = p.guests.records.Second(ctx); err != nil {
				return err
			}
		}
		if !slices.Contains(old.Status.PodIPs, ip) && !owns(node, second.Pods, pod.Spec.HostNetwork, address) {
			return forbidden(fmt.Errorf("the pod IP %s is not an address of guest %s for this pod", ip.IP, node.Name))
		}
	}
	return nil
}

// owns reports whether a node can give an address to a pod. second is the cluster's IPv6 CIDR for pods, which a Node need not list.
func owns(node *corev1.Node, second netip.Prefix, hostNetwork bool, address netip.Addr) bool {
	if hostNetwork {
		return slices.Contains(placement.NodeAddresses(node), address.String())
	}
	own, err := netip.ParsePrefix(node.Spec.PodCIDR)
	return err == nil && (own.Contains(address) || dualstack.Range(second, own).Contains(address))
}

func (p *Plugin) checkMirror(ctx context.Context, pod *core.Pod) error {
	if a := pod.Spec.Affinity; a != nil && (a.PodAffinity != nil || a.PodAntiAffinity != nil) || len(pod.Finalizers) > 0 {
		// Anti-affinity could keep the pods of all namespaces out of a zone.
		return forbidden(errors.New("a guest's static pod can have no pod affinity, pod anti-affinity or finalizer"))
	}
	pods, err := p.guests.bound(ctx, pod.Spec.NodeName, "")
	mirrors := slices.DeleteFunc(pods, func(other *corev1.Pod) bool {
		_, mirror := other.Annotations[corev1.MirrorPodAnnotationKey]
		return !mirror
	})
	if len(mirrors) >= maxMirrorPods {
		return forbidden(fmt.Errorf("a guest can have at most %d mirror pods", maxMirrorPods))
	}
	return err
}

// checkEvent allows events about the guest's Node, its pods, and claims and deleted pods of the namespaces that have opted in.
func (p *Plugin) checkEvent(ctx context.Context, event *core.Event, node string) error {
	about := event.InvolvedObject
	refusal := forbidden(errors.New("a guest can record events only about its own Node, pods and claims"))
	switch {
	case about.Kind == "Node" && about.Name == node && event.Namespace == metav1.NamespaceDefault:
		return nil
	case about.Namespace != event.Namespace || about.Name == "" || about.Kind != "Pod" && about.Kind != "PersistentVolumeClaim":
		return refusal
	case about.Kind == "Pod":
		pod, err := loopback.Get(ctx, p.guests.client.CoreV1().Pods(about.Namespace).Get, about.Name)
		if err == nil && pod.Spec.NodeName == node {
			return nil
		}
		if err == nil && pod.Spec.NodeName != "" { // a pod is prepared on the guest before it is bound
			return refusal
		}
	}
	return p.guests.CheckNamespace(ctx, about.Namespace)
}
