package endpoints

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"shoal/placement"
)

// group holds endpoints that can share slices: those with the same address type and ports.
type group struct {
	family  discoveryv1.AddressType
	ports   []discoveryv1.EndpointPort
	members []member
}

// member is a backend with its addresses of the group's type. Its slice entry is built only if no slice already has it.
type member struct {
	*backend
	addresses []string
}

// slice is an existing or new slice while it is being planned.
type slice struct {
	seen *discoveryv1.EndpointSlice // nil if it is new
	want *discoveryv1.EndpointSlice // shares unchanged parts with seen
	// changed says that ports or endpoints differ from those seen.
	changed bool
}

// planSlices brings the slices of each address type up to date.
func (p *planner) planSlices(now time.Time) {
	byFamily := map[discoveryv1.AddressType][]*slice{}
	for _, s := range p.view.EndpointSlices.Of(p.service.UID) {
		if s.Labels[discoveryv1.LabelManagedBy] == managedBy && s.DeletionTimestamp == nil {
			byFamily[s.AddressType] = append(byFamily[s.AddressType], &slice{seen: s, want: new(*s)})
		}
	}
	names := placement.NewNames(string(p.service.UID), "slices", now.UTC().Format(time.RFC3339Nano))
	for _, family := range p.families() {
		p.planFamily(family, byFamily[family], names)
		delete(byFamily, family)
	}
	for _, family := range slices.Sorted(maps.Keys(byFamily)) {
		for _, s := range byFamily[family] {
			p.plan.Add(placement.Change{Verb: placement.Delete, Object: s.seen, UID: s.seen.UID})
		}
	}
}

// planFamily brings the slices of one address type up to date. A group's slices keep the endpoints that are still wanted. The other endpoints go
// first into slices that must be written anyway, then into slices with space, then into slices that would be deleted, and last into new ones.
func (p *planner) planFamily(family discoveryv1.AddressType, present []*slice, names *placement.Names) {
	groups := p.groups(family)
	var kept, spare []*slice
	used := map[*slice]bool{}
	for i := range groups {
		var mine []*slice
		for _, s := range present {
			if !used[s] && apiequality.Semantic.DeepEqual(s.want.Ports, groups[i].ports) {
				used[s] = true
				mine = append(mine, s)
			}
		}
		groups[i].members = p.fill(mine, p.keep(&groups[i], mine))
		for _, s := range mine {
			if len(s.want.Endpoints) == 0 {
				spare = append(spare, s)
			} else {
				kept = append(kept, s)
			}
		}
	}
	for _, s := range present {
		if !used[s] {
			spare = append(spare, s)
		}
	}
	for i := range groups {
		for chunk := range slices.Chunk(groups[i].members, maxPerSlice) {
			var s *slice
			if len(spare) > 0 {
				s, spare = spare[0], spare[1:]
			} else {
				s = p.newSlice(family, names)
			}
			s.changed, s.want.Ports, s.want.Endpoints = true, groups[i].ports, p.endpoints(chunk)
			kept = append(kept, s)
		}
	}
	if len(kept) == 0 { // an empty slice means that the Service is known and has no endpoints
		var s *slice
		if len(spare) > 0 {
			s, spare = spare[0], spare[1:]
		} else {
			s = p.newSlice(family, names)
		}
		s.want.Endpoints = []discoveryv1.Endpoint{}
		if s.seen == nil || len(s.seen.Endpoints) > 0 {
			s.changed = true
		}
		kept = append(kept, s)
	}
	p.write(kept, spare)
}

// groups groups the backends by their ports.
func (p *planner) groups(family discoveryv1.AddressType) []group {
	index := map[string]int{}
	var groups []group
	for i := range p.backends {
		b := &p.backends[i]
		addresses := b.addresses(family)
		if len(addresses) == 0 {
			continue
		}
		ports, key := p.slicePorts(b)
		if len(ports) == 0 && len(p.service.Spec.Ports) > 0 {
			continue // the pod has none of the named ports
		}
		at, ok := index[key]
		if !ok {
			at = len(groups)
			index[key] = at
			groups = append(groups, group{family: family, ports: ports})
		}
		groups[at].members = append(groups[at].members, member{b, addresses})
	}
	if topologyAware(p.service) {
		p.shareAmongZones(groups, family)
	}
	return groups
}

// slicePorts returns a backend's ports, and a key that is equal for equal ports. If the Service has no named target port, the ports are the
// same for all pods and are computed once.
func (p *planner) slicePorts(b *backend) ([]discoveryv1.EndpointPort, string) {
	if p.samePorts != nil {
		return p.samePorts, p.samePortsKey
	}
	ports := []discoveryv1.EndpointPort{}
	for _, found := range p.ports(b) {
		ports = append(ports, discoveryv1.EndpointPort{
			Name:        new(found.service.Name),
			Port:        new(found.number),
			Protocol:    new(cmp.Or(found.service.Protocol, corev1.ProtocolTCP)),
			AppProtocol: found.service.AppProtocol,
		})
	}
	key := portsKey(ports)
	if !slices.ContainsFunc(p.service.Spec.Ports, func(sp corev1.ServicePort) bool { return sp.TargetPort.Type != intstr.Int }) {
		p.samePorts, p.samePortsKey = ports, key
	}
	return ports, key
}

func portsKey(ports []discoveryv1.EndpointPort) string {
	var key strings.Builder
	for _, port := range ports {
		fmt.Fprintf(&key, "%q %d %s %q;", *port.Name, *port.Port, *port.Protocol, ptr.Deref(port.AppProtocol, ""))
	}
	return key.String()
}

// endpoints builds new slice entries for the members.
func (p *planner) endpoints(members []member) []discoveryv1.Endpoint {
	all := make([]discoveryv1.Endpoint, len(members))
	for i, m := range members {
		all[i] = p.endpoint(m.backend, m.addresses)
	}
	return all
}

// keep removes unwanted endpoints from the group's slices, updates the others in place, and returns the members that are in no slice yet.
func (p *planner) keep(g *group, mine []*slice) []member {
	wanted := make(map[identity]int, len(g.members))
	for i := range g.members {
		wanted[identityOf(string(g.members[i].pod.UID), g.members[i].addresses)] = i
	}
	found := make([]bool, len(g.members))
	for _, s := range mine {
		left := make([]discoveryv1.Endpoint, 0, len(s.seen.Endpoints))
		for i := range s.seen.Endpoints {
			e := &s.seen.Endpoints[i]
			uid := ""
			if e.TargetRef != nil {
				uid = string(e.TargetRef.UID)
			}
			at, ok := wanted[identityOf(uid, e.Addresses)]
			if !ok || found[at] || len(left) == maxPerSlice {
				s.changed = true
				continue
			}
			found[at] = true
			if m := g.members[at]; p.shows(e, m.backend) {
				left = append(left, *e)
			} else {
				left = append(left, p.endpoint(m.backend, m.addresses))
				s.changed = true
			}
		}
		if s.changed {
			s.want.Endpoints = left
		}
	}
	var rest []member
	for i := range g.members {
		if !found[i] {
			rest = append(rest, g.members[i])
		}
	}
	return rest
}

// identity identifies an endpoint by its pod and addresses.
type identity struct{ uid, addresses string }

func identityOf(uid string, addresses []string) identity {
	if len(addresses) == 1 {
		return identity{uid, addresses[0]} // avoids an allocation
	}
	return identity{uid, strings.Join(addresses, " ")}
}

// fill adds members to slices that have space: first to those that change anyway, then to the fullest. It returns the members that did not fit.
func (p *planner) fill(mine []*slice, rest []member) []member {
	order := slices.Clone(mine)
	slices.SortStableFunc(order, func(a, b *slice) int {
		if a.changed != b.changed {
			return cmp.Compare(flag(b.changed), flag(a.changed))
		}
		return cmp.Compare(len(b.want.Endpoints), len(a.want.Endpoints))
	})
	for _, s := range order {
		room := min(maxPerSlice-len(s.want.Endpoints), len(rest))
		// An emptied slice is as good as a new one: leave it to be reused by any group.
		if room <= 0 || len(s.want.Endpoints) == 0 {
			continue
		}
		s.changed, s.want.Endpoints = true, slices.Concat(s.want.Endpoints, p.endpoints(rest[:room]))
		rest = rest[room:]
	}
	return rest
}

func flag(b bool) int {
	if b {
		return 1
	}
	return 0
}

func (p *planner) newSlice(family discoveryv1.AddressType, names *placement.Names) *slice {
	want := &discoveryv1.EndpointSlice{AddressType: family}
	want.Namespace = p.service.Namespace
	want.GenerateName = p.service.Name + "-"
	want.OwnerReferences = []metav1.OwnerReference{*metav1.NewControllerRef(p.service, corev1.SchemeGroupVersion.WithKind("Service"))}
	for want.Name == "" {
		name := want.GenerateName + names.Suffix()
		if _, taken := p.view.EndpointSlices.Get(want.Namespace, name); !taken {
			want.Name = name
		}
	}
	return &slice{want: want}
}

// write adds the changes for kept slices that differ, and deletes the spare slices.
func (p *planner) write(kept, spare []*slice) {
	labels := p.labels()
	for _, s := range kept {
		s.changed = s.changed || !maps.Equal(s.want.Labels, labels)
		s.want.Labels = maps.Clone(labels)
		switch {
		case s.seen == nil:
			p.plan.Add(placement.Change{Verb: placement.Create, Object: s.want})
		case s.changed:
			p.plan.Add(placement.Updating(placement.Update, s.seen, s.want.DeepCopy()))
		}
	}
	for _, s := range spare {
		p.plan.Add(placement.Change{Verb: placement.Delete, Object: s.seen, UID: s.seen.UID})
	}
}

// labels returns a slice's labels: the Service's own, and those by which clients find slices.
func (p *planner) labels() map[string]string {
	set := maps.Clone(p.service.Labels)
	if set == nil {
		set = map[string]string{}
	}
	delete(set, corev1.IsHeadlessService)
	if headless(p.service) {
		set[corev1.IsHeadlessService] = ""
	}
	set[discoveryv1.LabelServiceName] = p.service.Name
	set[discoveryv1.LabelManagedBy] = managedBy
	return set
}
