package release

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/imagename"
	"shoal/internal/rules/visitors"
	"shoal/peer/wire/releaseapi"
)

// facts describes the cluster with the server's own permissions, so that the same files give the same manifests for every role. Of other
// namespaces it reveals what the user could learn by deploying: that a port or a route is taken.
func (s *session) facts(ctx context.Context, name string, hosts []string) (*releaseapi.Cluster, error) {
	if !s.may(ctx, "create", releases, s.namespace, name) {
		return nil, apierrors.NewForbidden(releases, name, fmt.Errorf("user %q cannot deploy in namespace %q", s.user.GetName(), s.namespace))
	}
	all := metav1.ListOptions{}
	nodes, noNodes := s.own.CoreV1().Nodes().List(ctx, all)
	classes, noClasses := s.own.NodeV1().RuntimeClasses().List(ctx, all)
	foreign, noForeign := s.readForeign(ctx)
	if err := errors.Join(noNodes, noClasses, noForeign); err != nil {
		return nil, err
	}
	sites, err := s.sites(ctx, nodes.Items)
	if err != nil {
		return nil, err
	}
	facts := &releaseapi.Cluster{Known: true, RuntimeClasses: []string{}, Ingresses: s.visibleIngresses(foreign.ingresses, hosts), Sites: sites}
	for _, node := range nodes.Items {
		facts.Nodes = append(facts.Nodes, visibleNode(node))
	}
	for _, class := range classes.Items {
		facts.RuntimeClasses = append(facts.RuntimeClasses, class.Name)
	}
	for _, service := range foreign.balancers {
		visible := corev1.Service{ObjectMeta: s.visibleMeta(service.ObjectMeta)}
		visible.Spec.LoadBalancerClass = service.Spec.LoadBalancerClass
		visible.Status.LoadBalancer = service.Status.LoadBalancer
		for _, port := range service.Spec.Ports {
			visible.Spec.Ports = append(visible.Spec.Ports, corev1.ServicePort{Port: port.Port, Protocol: port.Protocol})
		}
		facts.Balancers = append(facts.Balancers, visible)
	}
	for _, slice := range foreign.api {
		for _, port := range slice.Ports {
			if port.Port != nil {
				facts.APIPorts = append(facts.APIPorts, *port.Port)
			}
		}
	}
	return facts, s.addSettings(ctx, facts)
}

func (s *session) addSettings(ctx context.Context, facts *releaseapi.Cluster) error {
	if s.Settings == nil {
		return nil
	}
	settings, err := s.Settings(ctx)
	if err != nil {
		return err
	}
	namespace, err := s.liveNamespace(ctx)
	labels := map[string]string{corev1.LabelMetadataName: s.namespace}
	if namespace != nil {
		labels = namespace.Labels
	}
	if !settings.GuestNamespaces.Selects(labels) {
		facts.NoGuests = settings.GuestNamespaces.Refusal(s.namespace).Error()
	}
	facts.AddressPool = settings.AddressPool
	return err
}

func visibleNode(node corev1.Node) corev1.Node {
	visible := corev1.Node{Status: corev1.NodeStatus{Addresses: node.Status.Addresses}}
	// For 0.7: its client converts a project differently if a node lacks the features of Compose.
	visible.Status.DeclaredFeatures = node.Status.DeclaredFeatures
	visible.Name = node.Name
	for _, key := range []string{corev1.LabelArchStable, guest.Label} {
		if value, set := node.Labels[key]; set {
			metav1.SetMetaDataLabel(&visible.ObjectMeta, key, value)
		}
	}
	for _, key := range []string{visitors.PublicAnnotation, imagename.VolumesAnnotation} {
		if value, set := node.Annotations[key]; set {
			metav1.SetMetaDataAnnotation(&visible.ObjectMeta, key, value)
		}
	}
	return visible
}

func (s *session) visibleMeta(meta metav1.ObjectMeta) metav1.ObjectMeta {
	if meta.Namespace != s.namespace {
		return metav1.ObjectMeta{}
	}
	return metav1.ObjectMeta{Namespace: meta.Namespace, Name: meta.Name, Labels: meta.Labels}
}

func (s *session) visibleIngresses(ingresses []networkingv1.Ingress, hosts []string) (all []networkingv1.Ingress) {
	addressShown, waiterShown := false, false
	for _, ingress := range ingresses {
		visible := networkingv1.Ingress{ObjectMeta: s.visibleMeta(ingress.ObjectMeta), Status: ingress.Status}
		visible.Spec.IngressClassName = ingress.Spec.IngressClassName
		for _, rule := range ingress.Spec.Rules {
			if rule.HTTP == nil || !slices.Contains(hosts, rule.Host) {
				continue
			}
			for i := range rule.HTTP.Paths {
				rule.HTTP.Paths[i].Backend = networkingv1.IngressBackend{}
			}
			visible.Spec.Rules = append(visible.Spec.Rules, rule)
		}
		if releaseapi.ReservesHosts(&ingress, s.namespace) {
			visible.Annotations = map[string]string{releaseapi.SharedWithAnnotation: ""}
		}
		foreignAddress := ingress.Namespace != s.namespace && len(ingress.Status.LoadBalancer.Ingress) > 0
		foreignWaiter := ingress.Namespace != s.namespace && releaseapi.AwaitsGateway(&ingress)
		if len(visible.Spec.Rules) > 0 || ingress.Namespace == s.namespace || foreignAddress && !addressShown || foreignWaiter && !waiterShown {
			all = append(all, visible)
			addressShown, waiterShown = addressShown || foreignAddress, waiterShown || foreignWaiter
		}
	}
	return all
}
