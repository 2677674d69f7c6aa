package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/sleep"
	"shoal/sim/lab"
)

const (
	fanOutName = "fan-out"
	// changePause keeps changes from being sent together.
	changePause = 250 * time.Millisecond
)

// fanOut measures the cost of one change of each kind: the bytes that arrive at one host, with all headers, and the CPU time of all
// peers. The same span without changes is subtracted.
func (s *session) fanOut(ctx context.Context, l *lab.Lab, host *lab.Peer, who string) (rows []Row, err error) {
	api, err := client(l, 0)
	if err != nil {
		return nil, err
	}
	if err := createFanOutObjects(ctx, api); err != nil {
		return nil, err
	}
	endpoints := api.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault)
	var idle cost
	for _, kind := range []struct {
		what   string
		aim    Aim
		change func(n int) error
	}{
		{"nothing", Aim{}, func(int) error { return nil }},
		{"one of 100 endpoints", Aim{Most: 300}, func(n int) error {
			patch := fmt.Appendf(nil, `[{"op":"replace","path":"/endpoints/0/conditions/ready","value":%t}]`, n%2 == 1)
			_, err := endpoints.Patch(ctx, fanOutName, types.JSONPatchType, patch, metav1.PatchOptions{})
			return err
		}},
		{"an unrelated pod", Aim{None: true}, func(n int) error {
			patch := fmt.Appendf(nil, `{"metadata":{"annotations":{"change":"%d"}}}`, n)
			_, err := api.CoreV1().Pods(metav1.NamespaceDefault).Patch(ctx, fanOutName, types.MergePatchType, patch, metav1.PatchOptions{})
			return err
		}},
	} {
		changes := s.times(60, 20)
		var used cost
		if err := s.step(fmt.Sprintf("change %s %d times", kind.what, changes), func() (err error) {
			used, err = costOf(ctx, l, host, changes, kind.change)
			return err
		}); err != nil {
			return rows, err
		}
		if kind.what == "nothing" {
			idle = used
			rows = append(rows, Row{What: "idle: bytes to " + who, Unit: "B/s", Measured: sampleOf([]float64{idle.bytes / idle.seconds})})
			continue
		}
		each := func(total, atRest float64) float64 {
			return max(0, total-atRest*used.seconds/idle.seconds) / float64(changes)
		}
		bytes := math.Floor(each(used.bytes, idle.bytes))
		rows = append(rows,
			Row{What: kind.what + " changes: bytes to " + who, Unit: "B", Measured: sampleOf([]float64{bytes}), Aim: kind.aim},
			Row{What: "  CPU of all peers, real and hollow", Unit: "ms", Measured: sampleOf([]float64{1000 * each(used.cpu, idle.cpu)})})
	}
	return rows, nil
}

// cost is the usage during a span: bytes to one host, and seconds of CPU on all.
type cost struct{ seconds, bytes, cpu float64 }

func costOf(ctx context.Context, l *lab.Lab, host *lab.Peer, changes int, change func(n int) error) (cost, error) {
	before, err := host.Host.Received()
	if err != nil {
		return cost{}, err
	}
	begun := time.Now()
	used, err := usedDuring(l.Hosts(), func() (err error) {
		for n := 0; n < changes && err == nil; n++ {
			err = errors.Join(change(n), sleep.For(ctx, changePause))
		}
		return err
	})
	if err != nil {
		return cost{}, err
	}
	after, err := host.Host.Received()
	total := cost{seconds: time.Since(begun).Seconds(), bytes: float64(after - before)}
	for _, one := range used {
		total.cpu += one.Seconds()
	}
	return total, err
}

// createFanOutObjects creates a Service with 100 endpoints, a NetworkPolicy, and a pod on a hollow node that belongs to neither.
func createFanOutObjects(ctx context.Context, api kubernetes.Interface) error {
	const namespace, node = metav1.NamespaceDefault, hollowProgram + "-1-1"
	name, options := metav1.ObjectMeta{Name: fanOutName}, metav1.CreateOptions{}
	service := &corev1.Service{ObjectMeta: name, Spec: corev1.ServiceSpec{Ports: []corev1.ServicePort{{Port: webPort}}}}
	slice := &discoveryv1.EndpointSlice{
		ObjectMeta:  metav1.ObjectMeta{Name: fanOutName, Labels: map[string]string{discoveryv1.LabelServiceName: fanOutName}},
		AddressType: discoveryv1.AddressTypeIPv4, Ports: []discoveryv1.EndpointPort{{Name: new(""), Port: new(int32(webPort))}},
	}
	for n := range 100 {
		slice.Endpoints = append(slice.Endpoints, discoveryv1.Endpoint{
			Addresses: []string{fmt.Sprintf("10.47.255.%d", n+2)}, NodeName: new(node),
			Conditions: discoveryv1.EndpointConditions{Ready: new(true)},
			TargetRef: &corev1.ObjectReference{
				Kind: "Pod", Namespace: namespace, Name: fmt.Sprintf("web-976d9c577-%05d", n), UID: types.UID(fmt.Sprintf("%036d", n)),
			},
		})
	}
	guarded := metav1.LabelSelector{MatchLabels: map[string]string{"app": "guarded"}}
	policy := &networkingv1.NetworkPolicy{ObjectMeta: name, Spec: networkingv1.NetworkPolicySpec{
		PodSelector: guarded, Ingress: []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{{PodSelector: &guarded}}}},
	}}
	_, serviceErr := api.CoreV1().Services(namespace).Create(ctx, service, options)
	_, sliceErr := api.DiscoveryV1().EndpointSlices(namespace).Create(ctx, slice, options)
	_, policyErr := api.NetworkingV1().NetworkPolicies(namespace).Create(ctx, policy, options)
	return errors.Join(serviceErr, sliceErr, policyErr, runOn(ctx, api, fanOutName, node), sleep.For(ctx, joinSettles))
}
