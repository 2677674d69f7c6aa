package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/guest"
	"shoal/internal/rules/imagename"
	"shoal/internal/rules/protocol"
	"shoal/internal/rules/reclaim"
	"shoal/internal/rules/visitors"
	"shoal/internal/sleep"
	"shoal/mesh/dualstack"
	"shoal/mesh/vip"
	"shoal/peer/health/probes"
	"shoal/peer/network/netmonitor"
	"shoal/peer/node/space"
	"shoal/peer/state/records"
	"shoal/placement"
	"shoal/runtime/capacity"
	"shoal/runtime/csi"
	"shoal/runtime/devices"
	"shoal/runtime/plan"
	"shoal/runtime/stats"
)

// For 0.7: its client converts a Compose project differently if a node lacks one of these features. That changes mounts and restarts services.
var composeFeatures = []string{"ShoalDisplacedFiles", "ShoalDockerBehavior", "ShoalDockerNames", "ShoalOrderedDelivery", "ShoalProcessSettings"}

// declaredFeatures has the protocol level and the features of the runtime. The API wants them sorted.
var declaredFeatures = slices.Sorted(slices.Values(slices.Concat([]string{protocol.Current.NodeFeature()}, plan.DeclaredFeatures, composeFeatures)))

// statusInterval is how often the node's state is checked. The Node is written only if it differs from the stored object.
const statusInterval = 10 * time.Second

// statusRetry is the first pause after a failed write.
const statusRetry = 200 * time.Millisecond

// status registers the Node and keeps it up to date. No pod is scheduled here before the Node is registered.
type status struct {
	Config
	client   *client
	host     *stats.Host
	devices  *devices.Manager
	csi      *csi.Manager
	ledger   *capacity.Ledger
	cidr     netip.Prefix
	standing *standing
	ports    *hostPorts
	vips     func() vip.Node
	gauge    *gauge
	health   *probes.Monitor
	monitor  *netmonitor.Monitor // nil on a simulated machine

	// recovered is since when the Node is fenced although no symptom is critical any more.
	recovered time.Time

	kubelet atomic.Int32 // port of the kubelet API for users; 0 if there is none
	pressed stats.Lasting
	// otherProvider limits the warning that the Node's providerID differs from the flag to one message.
	otherProvider sync.Once
	disks         *space.Owner
	// stored caches the Node from the last sync, and is nil if the Node may have changed. Every change is signaled, so a sync need not read it.
	stored *corev1.Node
	// driversWritten are the drivers in the stored CSINode, or nil if unknown.
	driversWritten *[]csi.Description
	guest          guestStatus
}

// Run syncs the Node until ctx is done.
func (s *status) Run(ctx context.Context) error {
	var err error
	retry := sleep.Backoff{First: statusRetry, Max: 2 * time.Second}
	loaded := s.ledger.Loaded()
	for {
		// Under overload all nodes may fail to renew their leases, and they must not add to the meta shard's load by reading their Nodes.
		if !errors.Is(err, errUnheard) || s.Clock.Heard() {
			err = s.sync(ctx)
		}
		wait := statusInterval
		switch {
		case err == nil || ctx.Err() != nil:
			retry.Reset()
		case errors.Is(err, errLoading):
			s.stored = nil
		case errors.Is(err, errUnheard) || errors.Is(err, errNoFeeder):
			wait = statusRetry
			s.stored = nil
		default:
			s.Log.Info("the Node could not be written, trying again", "error", err)
			wait = retry.Next()
			s.stored = nil
		}
		if s.Feeder != nil {
			wait = sleep.Jitter(s.guest.note(err, wait))
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.standing.changed:
			err, s.stored = nil, nil
		case <-loaded:
			loaded = nil
		case <-time.After(wait):
		}
	}
}

// errUnheard keeps a node that was marked lost from reporting itself ready before its lease is renewed again (lease.Clock.Heard).
var errUnheard = errors.New("the node was marked lost, and its lease is not renewed yet")

// errLoading keeps a Node from becoming Ready while its ledger would refuse reservations: leaders would avoid the node, and a Deployment that
// a user applies at that moment would leave the node empty.
var errLoading = errors.New("the node has not read its pods yet")

// isLoading reports whether the Node must not become Ready yet. The Node of a peer that only restarts stays Ready, and so do its pods.
func (s *status) isLoading(stored, want *corev1.Node) bool {
	select {
	case <-s.ledger.Loaded():
		return false
	default:
		ready := func(node *corev1.Node) bool { return (&placement.Node{Object: node}).Ready() == corev1.ConditionTrue }
		return ready(want) && (stored == nil || !ready(stored))
	}
}

func (s *status) sync(ctx context.Context) error {
	if s.standing.retired.Load() {
		return nil // a node that is leaving must not register again
	}
	client, err := s.client.writer()
	if err != nil {
		return err
	}
	measured, err := s.gauge.measure(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	want, err := s.describe(measured)
	if err != nil {
		return err
	}
	stored := s.stored
	if stored == nil {
		stored, err = client.CoreV1().Nodes().Get(ctx, want.Name, metav1.GetOptions{})
	}
	switch missing := apierrors.IsNotFound(err); {
	case (err == nil || missing) && s.isLoading(stored, want):
		return errLoading
	case s.Feeder != nil && (err == nil || missing):
		stored, err = s.guest.register(ctx, s.Feeder, stored, want)
	case missing:
		stored, err = s.create(ctx, client, want)
	}
	if err != nil {
		return err
	}
	if s.Feeder != nil || s.client.indirect() {
		// Another peer's API rejects changes to the fields that peers trust. A full peer updates those once its clock is right again;
		// readiness cannot wait for that.
		want.Status.Addresses, want.Status.DaemonEndpoints = stored.Status.Addresses, stored.Status.DaemonEndpoints
	} else if stored, err = s.writeMetadata(ctx, client, stored, want); err != nil {
		return err
	}
	s.standing.fenced.Store(s.staysFenced(stored))
	if ready := placement.NodeCondition(stored, corev1.NodeReady); ready != nil && ready.Status == corev1.ConditionUnknown && !s.Clock.Heard() {
		return errUnheard
	}
	if s.standing.fenced.Load() {
		return nil // each refused renewal triggers another sync
	}
	next := stored.DeepCopy()
	mergeNodeStatus(&next.Status, want.Status)
	s.mergeNetworkCondition(&next.Status)
	s.ledger.SetCapacity(capacity.Capacity{Allocatable: next.Status.Allocatable}) // before a leader can see the Node Ready
	if !apiequality.Semantic.DeepEqual(stored.Status, next.Status) {
		if stored, err = client.CoreV1().Nodes().UpdateStatus(ctx, next, metav1.UpdateOptions{}); err != nil {
			return err
		}
	}
	s.stored = stored
	return s.writeDrivers(ctx, client, stored)
}

// create creates the Node. In a restored cluster, it inherits what users had set on the former Node of the same name.
func (s *status) create(ctx context.Context, client kubernetes.Interface, want *corev1.Node) (*corev1.Node, error) {
	former, err := s.Records.FormerNode(ctx, want.Name)
	if err != nil {
		return nil, err
	}
	want = want.DeepCopy()
	if s.VolumeAgent != nil {
		s.VolumeAgent.Describe(want)
	}
	s.ledger.SetCapacity(capacity.Capacity{Allocatable: want.Status.Allocatable})
	stored, err := client.CoreV1().Nodes().Create(ctx, Inherit(want, former), metav1.CreateOptions{})
	if err != nil {
		return nil, err
	}
	return stored, s.Records.RemoveFormerNode(ctx, want.Name)
}

// writeMetadata updates the labels, annotations and spec fields that this peer owns, and leaves the others unchanged.
func (s *status) writeMetadata(ctx context.Context, client kubernetes.Interface, stored, want *corev1.Node) (*corev1.Node, error) {
	next := stored.DeepCopy()
	if next.Labels == nil {
		next.Labels = map[string]string{}
	}
	if next.Annotations == nil {
		next.Annotations = map[string]string{}
	}
	maps.Copy(next.Labels, want.Labels)
	delete(next.Labels, guest.Label) // after `peer set-trust`
	delete(next.Annotations, records.MTUAnnotation)
	delete(next.Annotations, records.ProblemsAnnotation)
	delete(next.Annotations, visitors.PublicAnnotation)
	delete(next.Annotations, visitors.UnservedAnnotation)
	if _, has := want.Annotations[driverIDs]; !has {
		delete(next.Annotations, driverIDs)
	}
	maps.Copy(next.Annotations, want.Annotations)
	if next.Annotations[imagename.VolumesAnnotation] == "" {
		delete(next.Annotations, imagename.VolumesAnnotation)
	}
	if s.VolumeAgent != nil {
		s.VolumeAgent.Describe(next)
	}
	next.Spec.ProviderID = cmp.Or(next.Spec.ProviderID, want.Spec.ProviderID) // immutable once set
	if next.Spec.PodCIDR == "" {
		next.Spec.PodCIDR, next.Spec.PodCIDRs = want.Spec.PodCIDR, want.Spec.PodCIDRs
	}
	if next.Spec.PodCIDR != want.Spec.PodCIDR {
		return nil, fmt.Errorf("the Node object has pod CIDR %s, this peer has %s: delete the object, and the peer re-creates it", next.Spec.PodCIDR,
			want.Spec.PodCIDR)
	}
	if want.Spec.ProviderID != "" && next.Spec.ProviderID != want.Spec.ProviderID {
		s.otherProvider.Do(func() {
			s.Log.Warn("a Node's providerID is immutable: delete the Node to change it", "has", next.Spec.ProviderID, "--provider-id",
				want.Spec.ProviderID)
		})
	}
	if apiequality.Semantic.DeepEqual(stored, next) {
		return stored, nil
	}
	return client.CoreV1().Nodes().Update(ctx, next, metav1.UpdateOptions{})
}

// describe builds the Node from the host's current state.
func (s *status) describe(measured measurement) (*corev1.Node, error) {
	now, endpoint, groupsPolicy := time.Now(), netip.AddrPortFrom(s.apiAddress(s.cidr), uint16(s.Port)), true
	pressure := measured.pressure
	if s.disks != nil {
		pressure.Disk = s.disks.Pressure()
		pressure.Inodes = s.disks.FewInodes()
		pressure.DiskNote = reclaim.Needed(s.disks.NeededVolumes())
	}
	pressure.ShuttingDown = s.standing.closing.Load()
	capacity, allocatable := s.host.Capacity(), s.host.Allocatable()
	ofPlugins, forPods := s.devices.Resources(now)
	maps.Copy(capacity, ofPlugins)
	maps.Copy(allocatable, forPods)
	system := measured.system
	system.KubeletVersion = s.KubernetesVersion
	node := &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{
			Name: s.Self.Name, Labels: s.labels(),
			Annotations: map[string]string{
				records.PeerAnnotation: s.Self.ID, records.APIAnnotation: endpoint.String(),
				records.WireGuardKeyAnnotation: s.Self.WireGuard.Public().String(), records.WireGuardPortAnnotation: strconv.Itoa(s.WireGuardPort),
				placement.HostPortsAnnotation: measured.ports, records.GatewayPortsAnnotation: s.ports.gateway(),
			},
		},
		Spec: corev1.NodeSpec{PodCIDR: s.cidr.String(), PodCIDRs: s.podRanges(), ProviderID: s.Spec.ProviderID, Taints: s.Spec.Taints},
		Status: corev1.NodeStatus{
			Capacity: capacity, Allocatable: allocatable, NodeInfo: system, Images: measured.images,
			DeclaredFeatures: declaredFeatures, Features: &corev1.NodeFeatures{SupplementalGroupsPolicy: &groupsPolicy},
			Conditions:      stats.Conditions(s.pressed.Note(pressure, now), nil, now),
			Addresses:       nodeAddresses(s.addresses(), s.Public, s.Self.Name),
			DaemonEndpoints: corev1.NodeDaemonEndpoints{KubeletEndpoint: corev1.DaemonEndpoint{Port: cmp.Or(s.kubelet.Load(), int32(s.Port))}},
			VolumesInUse:    s.csi.InUse(),
		},
	}
	if !s.Self.Guest() {
		describeOtherAddresses(node, s.vips())
	}
	// While the runtime is down, the stored value stays: claims depend on it.
	if measured.imageVolumes != nil && !s.Self.Guest() {
		node.Annotations[imagename.VolumesAnnotation] = measured.imageVolumes.String()
	}
	drivers, _ := s.csi.Drivers()
	return node, describeDrivers(node, drivers)
}

// describeOtherAddresses names the public addresses that the host has beside the node's.
func describeOtherAddresses(node *corev1.Node, vips vip.Node) {
	key, value := visitors.PublicAnnotation, visitors.Publish(append(slices.Clone(vips.IPs), vips.Public), vips.Extra())
	if !vips.Entry.AllAddresses {
		key, value = visitors.UnservedAnnotation, visitors.Publish(nil, vips.Unserved())
	}
	if value != "" {
		node.Annotations[key] = value
	}
}

func (s *status) labels() map[string]string {
	labels := map[string]string{
		corev1.LabelHostname: s.Self.Name, corev1.LabelOSStable: runtime.GOOS, corev1.LabelArchStable: runtime.GOARCH,
		"beta.kubernetes.io/os": runtime.GOOS, "beta.kubernetes.io/arch": runtime.GOARCH, // older charts select by them
	}
	if s.Zone != "" {
		labels[corev1.LabelTopologyZone] = s.Zone
	}
	maps.Copy(labels, s.Labels)
	return labels
}

// apiAddress returns the address at which pods reach this node's API. The kubernetes Service has an IPv4 address, which cannot have an IPv6
// endpoint. So an IPv6-only host uses the node's own address in its pod CIDR, which is reached through the tunnel.
func (c Config) apiAddress(pods netip.Prefix) netip.Addr {
	if c.Address.Is6() {
		return pods.Masked().Addr().Next()
	}
	return c.Address
}

// podRanges returns the node's pod CIDRs, one for each IP family. A Node that was created before the cluster became dual-stack keeps its
// single CIDR: the field is immutable, and nothing depends on the second entry.
func (s *status) podRanges() []string {
	if second := dualstack.Range(s.Second.Pods, s.cidr); second.IsValid() {
		return []string{s.cidr.String(), second.String()}
	}
	return []string{s.cidr.String()}
}

func nodeAddresses(own []netip.Addr, public netip.Addr, name string) []corev1.NodeAddress {
	var all []corev1.NodeAddress
	for _, address := range own {
		all = append(all, corev1.NodeAddress{Type: corev1.NodeInternalIP, Address: address.String()})
	}
	if public.IsValid() {
		all = append(all, corev1.NodeAddress{Type: corev1.NodeExternalIP, Address: public.String()})
	}
	return append(all, corev1.NodeAddress{Type: corev1.NodeHostName, Address: name})
}

// mergeNodeStatus applies this peer's view to the stored status. It keeps conditions that other controllers have set. It also keeps
// extended resources, which other clients add to the capacity, and makes them fully allocatable. See
// https://kubernetes.io/docs/tasks/administer-cluster/extended-resource-node/.
//
// A condition keeps its last transition time and gets no heartbeat updates: the lease shows liveness, so an unchanged node costs no write.
func mergeNodeStatus(stored *corev1.NodeStatus, want corev1.NodeStatus) {
	before := *stored
	*stored = want
	stored.Conditions, stored.VolumesAttached = before.Conditions, before.VolumesAttached
	stored.Capacity, stored.Allocatable = want.Capacity.DeepCopy(), want.Allocatable.DeepCopy()
	for name, amount := range before.Capacity {
		if _, own := want.Capacity[name]; !own && strings.Contains(string(name), "/") {
			stored.Capacity[name], stored.Allocatable[name] = amount, amount
		}
	}
	for _, next := range want.Conditions {
		setNodeCondition(stored, next)
	}
}

func setNodeCondition(status *corev1.NodeStatus, next corev1.NodeCondition) {
	for i, have := range status.Conditions {
		if have.Type != next.Type {
			continue
		}
		if have.Status == next.Status && have.Reason == next.Reason && have.Message == next.Message {
			return
		}
		if have.Status == next.Status {
			next.LastTransitionTime = have.LastTransitionTime
		}
		status.Conditions[i] = next
		return
	}
	status.Conditions = append(status.Conditions, next)
}
