package up

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/delivery"
	"shoal/internal/rules/guest"
	"shoal/peer/ops/adminapi"
	"shoal/peer/state/setting"
)

// survey reads what the conversion needs of the cluster, and runs more beside it. What the user may not read stays unknown, except for the
// claims: without them, a directory that holds data could be replaced by this machine's files.
func (t *target) survey(ctx context.Context, project *compose.Project, more func(context.Context) error) (compose.Cluster, error) {
	var cluster compose.Cluster
	var balancers []corev1.Service
	group, ctx := errgroup.WithContext(ctx)
	optional := func(read func() error) {
		group.Go(func() error {
			if err := read(); !apierrors.IsForbidden(err) {
				return err
			}
			return nil
		})
	}
	group.Go(func() error { return more(ctx) })
	group.Go(func() error {
		list, err := t.api.CoreV1().PersistentVolumeClaims(t.namespace).List(ctx, metav1.ListOptions{})
		if err == nil {
			cluster.Claims = append([]corev1.PersistentVolumeClaim{}, list.Items...)
		}
		return err
	})
	group.Go(func() (err error) { cluster.Workloads, err = t.workloads(ctx); return err })
	optional(func() (err error) {
		if cluster.Nodes, err = t.nodes(ctx); slices.ContainsFunc(cluster.Nodes, func(node compose.Node) bool { return node.Guest }) {
			cluster.NoGuests = t.whyNoGuests(ctx)
		}
		return err
	})
	optional(func() (err error) { cluster.Storage, err = t.releases.Storage(ctx, t.release); return err })
	optional(func() (err error) { cluster.RuntimeClasses, err = t.runtimeClasses(ctx); return err })
	optional(func() (err error) {
		cluster.Secrets, err = t.secretKeys(ctx, compose.ExternalSecrets(project))
		return err
	})
	if publishes(project) || compose.MayHaveRoutes(project) {
		optional(func() error {
			list, err := t.api.NetworkingV1().Ingresses("").List(ctx, metav1.ListOptions{})
			if err == nil {
				cluster.Ingresses = list.Items
			}
			return err
		})
	}
	if publishes(project) {
		optional(func() error {
			list, err := t.api.CoreV1().Services("").List(ctx, metav1.ListOptions{FieldSelector: "spec.type=LoadBalancer"})
			if err == nil {
				balancers = list.Items
			}
			return err
		})
		optional(func() (err error) { cluster.PeerPort, err = t.peerPort(ctx); return err })
		group.Go(func() error { cluster.AddressPool = t.hasAddressPool(ctx); return nil })
	}
	if err := group.Wait(); err != nil {
		return cluster, err
	}
	t.addPorts(&cluster, balancers)
	return cluster, nil
}

func publishes(project *compose.Project) bool {
	for _, service := range project.Services {
		if len(service.Ports) > 0 {
			return true
		}
	}
	return false
}

func (t *target) nodes(ctx context.Context) ([]compose.Node, error) {
	list, err := t.api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	var nodes []compose.Node
	for _, node := range list.Items {
		entry := compose.Node{
			Name: node.Name, Architecture: node.Labels[corev1.LabelArchStable], Guest: guest.Is(&node),
			Outdated:          !slices.Contains(node.Status.DeclaredFeatures, annotations.NodeFeature),
			Unordered:         !slices.Contains(node.Status.DeclaredFeatures, delivery.NodeFeature),
			DiscardsDisplaced: !slices.Contains(node.Status.DeclaredFeatures, delivery.KeepFeature),
			IgnoresUlimits:    !slices.Contains(node.Status.DeclaredFeatures, annotations.ProcessFeature),
		}
		for _, address := range node.Status.Addresses {
			entry.Addresses = append(entry.Addresses, address.Address)
		}
		nodes = append(nodes, entry)
	}
	return nodes, nil
}

func (t *target) runtimeClasses(ctx context.Context) ([]string, error) {
	list, err := t.api.NodeV1().RuntimeClasses().List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	names := []string{}
	for _, class := range list.Items {
		names = append(names, class.Name)
	}
	return names, nil
}

func (t *target) secretKeys(ctx context.Context, names []string) (map[string][]string, error) {
	keys := map[string][]string{}
	for _, name := range names {
		secret, err := t.api.CoreV1().Secrets(t.namespace).Get(ctx, name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			continue
		}
		if err != nil {
			return nil, err
		}
		keys[name] = nil
		for key := range secret.Data {
			keys[name] = append(keys[name], key)
		}
	}
	return keys, nil
}

// peerPort returns the port on which all peers listen, or 0 if they differ.
func (t *target) peerPort(ctx context.Context) (port int32, err error) {
	options := metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=kubernetes"}
	list, err := t.api.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).List(ctx, options)
	if err != nil {
		return 0, err
	}
	for _, slice := range list.Items {
		for _, p := range slice.Ports {
			if p.Port == nil || port != 0 && port != *p.Port {
				return 0, nil
			}
			port = *p.Port
		}
	}
	return port, nil
}

// hasAddressPool is false also if the user may not read the settings.
func (t *target) hasAddressPool(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	settings, err := adminapi.NewRemoteClient(t.cluster.HTTP, t.cluster.Host).Settings(ctx)
	return err == nil && slices.ContainsFunc(settings, func(s adminapi.Setting) bool {
		return s.Name == setting.AddressPool.Name && s.Value != "" && s.Value != "off"
	})
}

// addPorts notes the ports that other projects have on the nodes' addresses.
func (t *target) addPorts(cluster *compose.Cluster, balancers []corev1.Service) {
	own := func(meta metav1.ObjectMeta) bool {
		return meta.Namespace == t.namespace && meta.Labels[compose.ProjectLabel] == t.release
	}
	onNode := func(address string) bool {
		return slices.ContainsFunc(cluster.Nodes, func(n compose.Node) bool { return slices.Contains(n.Addresses, address) })
	}
	cluster.Ports = map[string]string{}
	for _, service := range balancers {
		if own(service.ObjectMeta) ||
			!slices.ContainsFunc(service.Status.LoadBalancer.Ingress, func(in corev1.LoadBalancerIngress) bool { return onNode(in.IP) }) {
			continue
		}
		for _, port := range service.Spec.Ports {
			cluster.Ports[fmt.Sprintf("%d/%s", port.Port, port.Protocol)] = service.Namespace + "/" + service.Name
		}
	}
	cluster.Gateway = slices.ContainsFunc(cluster.Ingresses, func(ingress networkingv1.Ingress) bool {
		return !own(ingress.ObjectMeta) &&
			slices.ContainsFunc(ingress.Status.LoadBalancer.Ingress, func(in networkingv1.IngressLoadBalancerIngress) bool { return onNode(in.IP) })
	})
}
