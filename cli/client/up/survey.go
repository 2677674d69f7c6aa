package up

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/cli/client/compose"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/imagename"
	"shoal/internal/rules/visitors"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/setting"
)

// survey reads what the conversion needs of the cluster, and runs more beside it. What the user may not read outside the namespace comes from the
// release API. The claims are required: without them, a directory that holds data could be replaced by this machine's files.
func (t *target) survey(ctx context.Context, project *compose.Project, more func(context.Context) error) (compose.Cluster, error) {
	var cluster compose.Cluster
	var balancers []corev1.Service
	group, ctx := errgroup.WithContext(ctx)
	served := sync.OnceValues(func() (*releaseapi.Cluster, error) { return t.releases.Cluster(ctx, t.release, nil) })
	optional := func(read func() error, instead func(*releaseapi.Cluster)) {
		group.Go(func() error {
			err := read()
			if apierrors.IsServiceUnavailable(err) && instead != nil { // the shard of another namespace is down
				if facts, _ := served(); facts != nil { // err names that shard
					instead(facts)
					return nil
				}
			}
			if apierrors.IsForbidden(err) && instead != nil {
				var facts *releaseapi.Cluster
				if facts, err = served(); err == nil {
					instead(facts)
				}
			}
			if apierrors.IsForbidden(err) {
				return nil
			}
			return err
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
	optional(func() error {
		list, err := t.api.CoreV1().Nodes().List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		cluster.Nodes = nodesOf(list.Items)
		if slices.ContainsFunc(cluster.Nodes, func(node compose.Node) bool { return node.Guest }) {
			cluster.NoGuests = t.whyNoGuests(ctx)
		}
		return nil
	}, func(facts *releaseapi.Cluster) {
		cluster.Nodes = nodesOf(facts.Nodes)
		cluster.NoGuests = facts.NoGuests
	})
	optional(func() (err error) { cluster.Storage, err = t.releases.Storage(ctx, t.release); return err }, nil)
	optional(func() (err error) { cluster.RuntimeClasses, err = t.runtimeClasses(ctx); return err },
		func(facts *releaseapi.Cluster) { cluster.RuntimeClasses = facts.RuntimeClasses })
	optional(func() (err error) {
		cluster.Secrets, err = t.secretKeys(ctx, compose.ExternalSecrets(project))
		return err
	}, nil)
	optional(func() (err error) { cluster.NamespaceServices, err = t.namespaceServices(ctx); return err }, nil)
	optional(func() (err error) { cluster.FreeServices, err = t.freeServices(ctx); return err }, nil)
	if compose.HasSharedNetwork(project) {
		optional(func() (err error) { cluster.Services, err = t.composeServices(ctx); return err }, nil)
	}
	if publishes(project) || compose.MayHaveRoutes(project) {
		optional(func() (err error) { cluster.Ingresses, err = t.ingresses(ctx); return err }, func(facts *releaseapi.Cluster) {
			cluster.Ingresses = facts.Ingresses
			t.lacksRoutes = true
		})
		optional(func() (err error) { balancers, err = t.balancers(ctx); return err },
			func(facts *releaseapi.Cluster) { balancers = facts.Balancers })
	}
	if compose.MayHaveRoutes(project) {
		optional(func() (err error) { cluster.OwnIngresses, err = t.ownIngresses(ctx); return err }, nil)
		optional(func() (err error) { cluster.Sites, err = sitesOf(served()); return err }, nil)
	}
	if publishes(project) {
		optional(func() (err error) { cluster.PeerPort, err = t.peerPort(ctx); return err },
			func(facts *releaseapi.Cluster) { cluster.PeerPort = commonPort(facts.APIPorts) })
		group.Go(func() error { cluster.AddressPool = t.hasAddressPool(ctx, served); return nil })
	}
	if err := group.Wait(); err != nil {
		return cluster, err
	}
	t.addPorts(&cluster, balancers)
	return cluster, nil
}

// addForeignVolumes completes the survey for new claims that Docker would share with other projects. A stage has volumes of its own.
func (t *target) addForeignVolumes(ctx context.Context, cluster *compose.Cluster, project *compose.Project) error {
	volumes := compose.NewSharedVolumes(project, cluster.Claims)
	if len(volumes) == 0 || t.id.Stage != "" {
		return nil
	}
	storage, err := t.releases.Storage(ctx, t.release, volumes...)
	cluster.Storage.Elsewhere = storage.Elsewhere
	if apierrors.IsForbidden(err) { // the plan reports what is missing
		return nil
	}
	return err
}

// addRoutes completes the survey with what depends on the hostnames, which only a conversion knows. To a user who may not list all Ingresses,
// the release API reveals only the routes of hostnames that it is asked for.
func (t *target) addRoutes(ctx context.Context, cluster *compose.Cluster, converted *compose.Result) error {
	cluster.Certificates = t.findCertificates(ctx, converted)
	var hosts []string
	for _, o := range converted.Objects {
		if ingress, is := o.Object.(*networkingv1.Ingress); is {
			for _, rule := range ingress.Spec.Rules {
				hosts = append(hosts, rule.Host)
			}
		}
	}
	if !t.lacksRoutes || len(hosts) == 0 {
		return nil
	}
	slices.Sort(hosts)
	facts, err := t.releases.Cluster(ctx, t.release, slices.Compact(hosts))
	if err == nil {
		cluster.Ingresses = facts.Ingresses
	}
	return err
}

func (t *target) ingresses(ctx context.Context) ([]networkingv1.Ingress, error) {
	list, err := t.api.NetworkingV1().Ingresses("").List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

func (t *target) balancers(ctx context.Context) ([]corev1.Service, error) {
	list, err := t.api.CoreV1().Services("").List(ctx, metav1.ListOptions{FieldSelector: "spec.type=LoadBalancer"})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

func publishes(project *compose.Project) bool {
	for _, service := range project.Services {
		if len(service.Ports) > 0 {
			return true
		}
	}
	return false
}

func nodesOf(all []corev1.Node) (nodes []compose.Node) {
	for _, node := range all {
		entry := compose.Node{Name: node.Name, Architecture: node.Labels[corev1.LabelArchStable], Guest: guest.Is(&node)}
		entry.ImageVolumes = imagename.ParseVolumes(node.Annotations[imagename.VolumesAnnotation])
		for _, address := range node.Status.Addresses {
			entry.Addresses = append(entry.Addresses, address.Address)
		}
		if public := node.Annotations[visitors.PublicAnnotation]; public != "" {
			entry.Addresses = append(entry.Addresses, strings.Split(public, ",")...)
		}
		nodes = append(nodes, entry)
	}
	return nodes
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
func (t *target) peerPort(ctx context.Context) (int32, error) {
	options := metav1.ListOptions{LabelSelector: discoveryv1.LabelServiceName + "=kubernetes"}
	list, err := t.api.DiscoveryV1().EndpointSlices(metav1.NamespaceDefault).List(ctx, options)
	if err != nil {
		return 0, err
	}
	var ports []int32
	for _, slice := range list.Items {
		for _, port := range slice.Ports {
			ports = append(ports, ptr.Deref(port.Port, 0))
		}
	}
	return commonPort(ports), nil
}

func commonPort(ports []int32) int32 {
	if len(ports) == 0 || slices.Min(ports) != slices.Max(ports) {
		return 0
	}
	return ports[0]
}

// hasAddressPool is false also if neither the settings nor the release API answer.
func (t *target) hasAddressPool(ctx context.Context, served func() (*releaseapi.Cluster, error)) bool {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	settings, err := adminapi.NewRemoteClient(t.cluster.HTTP, t.cluster.Host).Settings(ctx)
	if err != nil {
		facts, err := served()
		return err == nil && facts.AddressPool
	}
	return slices.ContainsFunc(settings, func(s adminapi.Setting) bool {
		return s.Name == setting.AddressPool.Name && s.Value != "" && s.Value != "off"
	})
}

// addPorts notes the ports that other projects have on the nodes' addresses, or wait for.
func (t *target) addPorts(cluster *compose.Cluster, balancers []corev1.Service) {
	own := func(meta metav1.ObjectMeta) bool {
		return meta.Namespace == t.namespace && meta.Labels[compose.ProjectLabel] == t.release
	}
	onNode := func(address string) bool {
		return slices.ContainsFunc(cluster.Nodes, func(n compose.Node) bool { return slices.Contains(n.Addresses, address) })
	}
	cluster.Ports, cluster.AwaitedPorts = map[string]string{}, map[string]string{}
	for _, service := range balancers {
		ports, addresses := cluster.Ports, service.Status.LoadBalancer.Ingress
		switch {
		case own(service.ObjectMeta):
			continue
		case len(addresses) == 0 && service.Spec.LoadBalancerClass == nil && !cluster.AddressPool:
			ports = cluster.AwaitedPorts
		case !slices.ContainsFunc(addresses, func(in corev1.LoadBalancerIngress) bool { return onNode(in.IP) }):
			continue
		}
		holder := service.Namespace + "/" + service.Name
		if service.Name == "" {
			holder = "of another namespace"
		}
		for _, port := range service.Spec.Ports {
			ports[fmt.Sprintf("%d/%s", port.Port, port.Protocol)] = holder
		}
	}
	cluster.Gateway = slices.ContainsFunc(cluster.Ingresses, func(ingress networkingv1.Ingress) bool {
		isServed := slices.ContainsFunc(ingress.Status.LoadBalancer.Ingress,
			func(in networkingv1.IngressLoadBalancerIngress) bool { return onNode(in.IP) })
		return !own(ingress.ObjectMeta) && (isServed || releaseapi.AwaitsGateway(&ingress))
	})
}
