package controllers

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/client-go/kubernetes/scheme"
	typedcorev1 "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/record"
	"k8s.io/utils/ptr"
)

const (
	// warnAfter is how long a port must be missing before the warning, because a manifest may create a policy before its pods.
	warnAfter = 5 * time.Second
	// portsResync is how often the pods are checked while no warning is pending.
	portsResync = 30 * time.Second
)

// policyPorts warns of NetworkPolicies with a named port that no pod has. Such a rule silently allows nothing.
func policyPorts(_ context.Context, e *environment, _ string) (runner, error) {
	policies, pods, namespaces := e.informers.Networking().V1().NetworkPolicies(), e.informers.Core().V1().Pods(), e.informers.Core().V1().Namespaces()
	changed := make(chan struct{}, 1)
	wake := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	handler, err := policies.Informer().AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: wake, UpdateFunc: func(_, now any) { wake(now) }, DeleteFunc: wake})
	if err != nil {
		return nil, err
	}
	synced := []cache.InformerSynced{handler.HasSynced, pods.Informer().HasSynced, namespaces.Informer().HasSynced}
	return func(ctx context.Context) {
		if !cache.WaitForCacheSync(ctx.Done(), synced...) {
			return
		}
		broadcaster := record.NewBroadcaster(record.WithContext(ctx))
		defer broadcaster.Shutdown()
		broadcaster.StartRecordingToSink(&typedcorev1.EventSinkImpl{Interface: e.client.CoreV1().Events("")})
		events, warnings := broadcaster.NewRecorder(scheme.Scheme, corev1.EventSource{Component: "network-policies"}), portWarnings{}
		for {
			all, _ := policies.Lister().List(labels.Everything()) // caches cannot fail
			within, _ := namespaces.Lister().List(labels.Everything())
			podsIn := func(namespace string) []*corev1.Pod {
				list, _ := pods.Lister().Pods(namespace).List(labels.Everything())
				return list
			}
			wait := warnings.check(all, within, podsIn, time.Now(), func(p *networkingv1.NetworkPolicy, problem string) {
				events.Event(p, corev1.EventTypeWarning, "PortNotFound", problem)
			})
			var again <-chan time.Time
			if wait > 0 {
				again = time.After(wait)
			}
			select {
			case <-ctx.Done():
				return
			case <-changed:
			case <-again:
			}
		}
	}, nil
}

// portWarnings has each policy's problems, and when each was first seen. The zero time means that the problem was reported.
type portWarnings map[types.UID]map[string]time.Time

// check reports each problem once, after it has lasted for warnAfter. It returns the delay until the next check; 0 means until a policy changes.
func (c portWarnings) check(
	policies []*networkingv1.NetworkPolicy, namespaces []*corev1.Namespace, podsIn func(namespace string) []*corev1.Pod, now time.Time,
	warn func(*networkingv1.NetworkPolicy, string),
) (wait time.Duration) {
	exists := map[types.UID]bool{}
	for _, p := range policies {
		exists[p.UID] = true
		problems, names := missingPorts(p, namespaces, podsIn)
		if names && wait == 0 {
			wait = portsResync
		}
		before := c[p.UID]
		c[p.UID] = map[string]time.Time{}
		for _, problem := range problems {
			since, known := before[problem]
			switch {
			case !known:
				since = now
			case !since.IsZero() && now.Sub(since) >= warnAfter:
				warn(p, problem)
				since = time.Time{}
			}
			c[p.UID][problem] = since
			if !since.IsZero() {
				wait = min(wait, since.Add(warnAfter).Sub(now))
			}
		}
	}
	maps.DeleteFunc(c, func(uid types.UID, _ map[string]time.Time) bool { return !exists[uid] })
	return wait
}

// missingPorts describes each named port that none of its rule's pods has. A rule without pods is no problem. names reports whether the policy has
// any named port.
func missingPorts(p *networkingv1.NetworkPolicy, namespaces []*corev1.Namespace, podsIn func(namespace string) []*corev1.Pod) (problems []string, names bool) {
	look := func(rule string, ports []networkingv1.NetworkPolicyPort, about func() []*corev1.Pod) {
		for _, port := range ports {
			if port.Port == nil || port.Port.Type != intstr.String {
				continue
			}
			names = true
			protocol, pods := ptr.Deref(port.Protocol, corev1.ProtocolTCP), about()
			if len(pods) > 0 && !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return hasPort(pod, protocol, port.Port.StrVal) }) {
				problems = append(problems, fmt.Sprintf("%s names the port %q (%s), which none of its pods has: it allows no traffic "+
					"there", rule, port.Port.StrVal, protocol))
			}
		}
	}
	for i, r := range p.Spec.Ingress {
		look(fmt.Sprint("ingress rule ", i+1), r.Ports, func() []*corev1.Pod { return selected(podsIn(p.Namespace), &p.Spec.PodSelector) })
	}
	for i, r := range p.Spec.Egress {
		look(fmt.Sprint("egress rule ", i+1), r.Ports, func() []*corev1.Pod { return peersOf(p.Namespace, r.To, namespaces, podsIn) })
	}
	return problems, names
}

// peersOf returns the destination pods of an egress rule. An IP block can contain any pod.
func peersOf(own string, peers []networkingv1.NetworkPolicyPeer, namespaces []*corev1.Namespace, podsIn func(namespace string) []*corev1.Pod) []*corev1.Pod {
	if len(peers) == 0 || slices.ContainsFunc(peers, func(peer networkingv1.NetworkPolicyPeer) bool { return peer.IPBlock != nil }) {
		peers = []networkingv1.NetworkPolicyPeer{{NamespaceSelector: &metav1.LabelSelector{}}}
	}
	var all []*corev1.Pod
	for _, peer := range peers {
		for _, namespace := range namespaces {
			within := namespace.Name == own
			if peer.NamespaceSelector != nil {
				selector, err := metav1.LabelSelectorAsSelector(peer.NamespaceSelector)
				within = err == nil && selector.Matches(labels.Set(namespace.Labels))
			}
			if within {
				all = append(all, selected(podsIn(namespace.Name), peer.PodSelector)...)
			}
		}
	}
	return all
}

// selected returns the matching pods that have not terminated. A nil selector matches all.
func selected(pods []*corev1.Pod, by *metav1.LabelSelector) []*corev1.Pod {
	selector, err := metav1.LabelSelectorAsSelector(cmp.Or(by, &metav1.LabelSelector{}))
	if err != nil {
		return nil // the API refuses such policies
	}
	return slices.DeleteFunc(slices.Clone(pods), func(pod *corev1.Pod) bool {
		return pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed || !selector.Matches(labels.Set(pod.Labels))
	})
}

func hasPort(pod *corev1.Pod, protocol corev1.Protocol, name string) bool {
	return slices.ContainsFunc(slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers), func(c corev1.Container) bool {
		return slices.ContainsFunc(c.Ports, func(p corev1.ContainerPort) bool {
			return p.Name == name && cmp.Or(p.Protocol, corev1.ProtocolTCP) == protocol
		})
	})
}
