package policy

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	policyv1 "sigs.k8s.io/network-policy-api/apis/v1beta1"
)

// Table turns policies, namespaces and pods into Elements. PURE, and it has one owner.
//
// A pod that changes costs what its selectors cost. A policy or a namespace that changes makes Flush derive everything anew, as does the first
// pod that a policy isolates here; elements that stay the same keep their numbers.
type Table struct {
	everywhere addressRange // of the IP version that it is for
	policies   map[types.NamespacedName]*policy
	cluster    map[string]*clusterPolicy
	namespaces map[string]labels.Set
	pods       map[types.UID]*member
	owners     map[netip.Addr]types.UID  // who had an address last
	apis       map[string]netip.AddrPort // by node

	stale      bool
	inPolicies map[string][]*policy // by namespace, in the order of names
	tiers      []*clusterPolicy     // in the order in which they are asked
	selectors  []*wanted            // of the policies that isolate pods of this node
	near       map[string][]*wanted // those that may mean pods of a namespace
	names      []PortName           // that egress rules use
	classes    [directions]map[string]*class
	groups     map[string]*group
	wanted     map[string]bool
	numbers    map[string]uint32 // of selectors, classes and groups, by what they are
	before     map[string]uint32 // the numbers that derive began with
	next       uint32

	open      tracked[netip.AddrPort, struct{}]
	guests    tracked[netip.Addr, struct{}]
	ofGroups  tracked[netip.Addr, uint32]
	ofClasses [directions]tracked[netip.Addr, uint32]
	ports     [directions]tracked[PortKey, struct{}]
	spans     [directions]tracked[SpanKey, struct{}]
	ranges    [directions]tracked[RangeKey, struct{}]
	closed    [directions]tracked[uint32, struct{}]
}

type member struct {
	Pod
	group   *group
	classes [directions]*class
}

// wanted is a selector of a rule in force.
type wanted struct {
	selector
	number uint32
}

// NewTable returns a table of nothing, for the IP version that the node's ranges are of.
func NewTable(node Node) *Table {
	t := &Table{
		everywhere: rangeOf(netip.PrefixFrom(node.PodCIDR.Addr(), 0)),
		policies:   map[types.NamespacedName]*policy{}, cluster: map[string]*clusterPolicy{}, namespaces: map[string]labels.Set{}, pods: map[types.UID]*member{},
		owners: map[netip.Addr]types.UID{}, apis: map[string]netip.AddrPort{}, numbers: map[string]uint32{}, stale: true,
		open: newTracked[netip.AddrPort, struct{}](), guests: newTracked[netip.Addr, struct{}](), ofGroups: newTracked[netip.Addr, uint32](),
	}
	for d := range directions {
		t.ofClasses[d], t.ports[d] = newTracked[netip.Addr, uint32](), newTracked[PortKey, struct{}]()
		t.spans[d], t.ranges[d] = newTracked[SpanKey, struct{}](), newTracked[RangeKey, struct{}]()
		t.closed[d] = newTracked[uint32, struct{}]()
	}
	return t
}

// SetPolicy takes in a policy. An error says what of it admits nothing because it was not understood.
func (t *Table) SetPolicy(p *networkingv1.NetworkPolicy) error {
	name := types.NamespacedName{Namespace: p.Namespace, Name: p.Name}
	compiled, err := compile(p, t.everywhere)
	if compiled == nil {
		return err // whom it selects is not known: the policy that it replaces stays
	}
	t.policies[name], t.stale = compiled, true
	return err
}

// RemovePolicy takes a policy away.
func (t *Table) RemovePolicy(name types.NamespacedName) {
	delete(t.policies, name)
	t.stale = true
}

// SetClusterPolicy takes in a ClusterNetworkPolicy. An error says what of it was not understood, and fails closed.
func (t *Table) SetClusterPolicy(p *policyv1.ClusterNetworkPolicy) error {
	compiled, err := compileCluster(p, t.everywhere)
	if compiled == nil {
		return err // whom it is about is not known: the policy that it replaces stays
	}
	t.cluster[p.Name], t.stale = compiled, true
	return err
}

// RemoveClusterPolicy takes a policy away.
func (t *Table) RemoveClusterPolicy(name string) {
	delete(t.cluster, name)
	t.stale = true
}

// SetNamespace takes in a namespace's labels.
func (t *Table) SetNamespace(name string, of map[string]string) {
	if before, known := t.namespaces[name]; !known || !maps.Equal(before, of) {
		t.namespaces[name], t.stale = of, true
	}
}

// RemoveNamespace takes a namespace away.
func (t *Table) RemoveNamespace(name string) {
	delete(t.namespaces, name)
	t.stale = true
}

// SetAPI takes in where a node serves the API; the zero AddrPort takes it away. No two nodes have one address.
func (t *Table) SetAPI(node string, at netip.AddrPort) {
	if t.apis[node] == at {
		return
	}
	t.open.unset(t.apis[node])
	if at.IsValid() {
		t.apis[node] = at
		t.open.set(at, struct{}{})
	} else {
		delete(t.apis, node)
	}
}

// SetPod takes in a pod that has an address.
func (t *Table) SetPod(pod Pod) {
	if m, known := t.pods[pod.UID]; known && m.same(pod) {
		return
	}
	t.RemovePod(pod.UID)
	if before, taken := t.owners[pod.IP]; taken {
		t.RemovePod(before) // it is gone, and the news is late
	}
	m := &member{Pod: pod}
	t.pods[pod.UID], t.owners[pod.IP] = m, pod.UID
	if !t.stale {
		t.place(m)
	}
}

// RemovePod takes a pod away.
func (t *Table) RemovePod(uid types.UID) {
	m, known := t.pods[uid]
	if !known {
		return
	}
	delete(t.pods, uid)
	delete(t.owners, m.IP)
	if t.stale {
		return
	}
	t.ofGroups.unset(m.IP)
	if g := m.group; g != nil {
		if g.members--; g.members == 0 {
			delete(t.groups, g.signature)
			t.admit(g, false)
		}
	}
	for d, c := range m.classes {
		t.ofClasses[d].unset(m.IP)
		if c != nil {
			// What the last of a class leaves behind is found when everything is derived anew.
			c.members--
			t.stale = t.stale || c.members == 0
		}
	}
}

// place finds group and classes of a pod that is new.
func (t *Table) place(m *member) {
	for d := range directions {
		c := t.classOf(m.Pod, d)
		if c == nil {
			continue
		}
		if t.classes[d][c.signature] == nil {
			t.stale = true // a policy isolates its first pod here, and may ask about pods that nobody has asked about
			return
		}
		m.classes[d] = t.classes[d][c.signature]
		m.classes[d].members++
		t.ofClasses[d].set(m.IP, m.classes[d].number)
	}
	g := t.groupOf(m.Pod)
	if g == nil {
		return
	}
	if known := t.groups[g.signature]; known != nil {
		g = known
	} else {
		g.number = t.number("group " + g.signature)
		t.groups[g.signature] = g
		t.admit(g, true)
	}
	g.members++
	m.group = g
	t.ofGroups.set(m.IP, g.number)
}

// admit sets or unsets what all classes admit of a group.
func (t *Table) admit(g *group, is bool) {
	for d := range directions {
		for _, c := range t.classes[d] {
			ports, spans := c.admits(g)
			for _, key := range ports {
				if is {
					t.ports[d].set(key, struct{}{})
				} else {
					t.ports[d].unset(key)
				}
			}
			for _, key := range spans {
				if is {
					t.spans[d].set(key, struct{}{})
				} else {
					t.spans[d].unset(key)
				}
			}
		}
	}
}

// number is the same for the same thing for as long as it is in use.
func (t *Table) number(of string) uint32 {
	n, known := t.numbers[of]
	if known {
		return n
	}
	if n, known = t.before[of]; !known {
		t.next++
		n = t.next
	}
	t.numbers[of] = n
	return n
}

// Isolates reports whether any pod of this node is isolated.
func (t *Table) Isolates() bool {
	t.derive()
	return len(t.ofClasses[Ingress].now)+len(t.ofClasses[Egress].now) > 0
}

// Wanted are the namespaces whose pods the policies in force ask about.
func (t *Table) Wanted() map[string]bool {
	t.derive()
	return t.wanted
}

// Elements are what the rules have to look up now. They are the table's own.
func (t *Table) Elements() Elements {
	t.derive()
	e := Elements{Open: t.open.now, Guests: t.guests.now, Groups: t.ofGroups.now}
	for d := range directions {
		e.Classes[d], e.Ports[d], e.Spans[d], e.Ranges[d] = t.ofClasses[d].now, t.ports[d].now, t.spans[d].now, t.ranges[d].now
		e.Closed[d] = t.closed[d].now
	}
	return e
}

// Flush returns what has changed since it was called last.
func (t *Table) Flush() Changes {
	t.derive()
	var c Changes
	c.Delete.Open, c.Add.Open = t.open.flush()
	c.Delete.Guests, c.Add.Guests = t.guests.flush()
	c.Delete.Groups, c.Add.Groups = t.ofGroups.flush()
	for d := range directions {
		c.Delete.Classes[d], c.Add.Classes[d] = t.ofClasses[d].flush()
		c.Delete.Ports[d], c.Add.Ports[d] = t.ports[d].flush()
		c.Delete.Spans[d], c.Add.Spans[d] = t.spans[d].flush()
		c.Delete.Ranges[d], c.Add.Ranges[d] = t.ranges[d].flush()
		c.Delete.Closed[d], c.Add.Closed[d] = t.closed[d].flush()
	}
	return c
}

// derive makes everything anew from policies, namespaces and pods.
func (t *Table) derive() {
	if !t.stale {
		return
	}
	t.stale = false
	t.before, t.numbers = t.numbers, map[string]uint32{}
	defer func() { t.before = nil }()
	t.inPolicies = map[string][]*policy{}
	for _, p := range t.policies {
		t.inPolicies[p.name.Namespace] = append(t.inPolicies[p.name.Namespace], p)
	}
	for _, list := range t.inPolicies {
		slices.SortFunc(list, func(a, b *policy) int { return cmp.Compare(a.name.Name, b.name.Name) })
	}
	t.tiers = slices.SortedFunc(maps.Values(t.cluster), compareClusterPolicies)
	ofClasses := t.deriveClasses()
	t.deriveSelectors()
	ofGroups := t.deriveGroups()

	t.ofGroups.replace(ofGroups)
	for d := range directions {
		ports, spans, ranges, closed := Set[PortKey]{}, Set[SpanKey]{}, Set[RangeKey]{}, Set[uint32]{}
		for _, c := range t.classes[d] {
			if len(c.tiers) > 0 {
				closed[c.number] = struct{}{}
			}
			for _, key := range c.ranges(t.everywhere) {
				ranges[key] = struct{}{}
			}
			for _, g := range t.groups {
				more, wide := c.admits(g)
				for _, key := range more {
					ports[key] = struct{}{}
				}
				for _, key := range wide {
					spans[key] = struct{}{}
				}
			}
		}
		t.ofClasses[d].replace(ofClasses[d])
		t.ports[d].replace(ports)
		t.spans[d].replace(spans)
		t.ranges[d].replace(ranges)
		t.closed[d].replace(closed)
	}
}

func (t *Table) deriveClasses() (of [directions]map[netip.Addr]uint32) {
	for d := range directions {
		t.classes[d], of[d] = map[string]*class{}, map[netip.Addr]uint32{}
		for _, m := range t.pods {
			m.classes[d] = nil
			c := t.classOf(m.Pod, d)
			if c == nil {
				continue
			}
			if known := t.classes[d][c.signature]; known != nil {
				c = known
			} else {
				c.number = t.number(fmt.Sprintf("class %d %s", d, c.signature))
				t.classes[d][c.signature] = c
			}
			c.members++
			m.classes[d], of[d][m.IP] = c, c.number
		}
	}
	return of
}

// deriveSelectors finds what the classes ask about pods, and where such pods may be.
func (t *Table) deriveSelectors() {
	byKey, names := map[string]*wanted{}, map[PortName]bool{}
	for d := range directions {
		for _, c := range t.classes[d] {
			for _, g := range c.everyGrant() {
				key := g.selector.key()
				if byKey[key] == nil {
					byKey[key] = &wanted{g.selector, t.number("selector " + key)}
				}
				g.wanted = byKey[key].number
				for _, p := range g.ports {
					if p.name != "" {
						names[PortName{p.protocol, p.name}] = true
					}
				}
			}
		}
	}
	t.selectors = slices.SortedFunc(maps.Values(byKey), func(a, b *wanted) int { return cmp.Compare(a.number, b.number) })
	t.names = slices.SortedFunc(maps.Keys(names), func(a, b PortName) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), strings.Compare(a.Name, b.Name))
	})
	t.near, t.wanted = map[string][]*wanted{}, map[string]bool{}
	for name, of := range t.namespaces {
		for _, s := range t.selectors {
			if s.inNamespace(name, of) {
				t.near[name] = append(t.near[name], s)
				t.wanted[name] = true
			}
		}
	}
}

func (t *Table) deriveGroups() map[netip.Addr]uint32 {
	t.groups = map[string]*group{}
	of := map[netip.Addr]uint32{}
	for _, m := range t.pods {
		m.group = nil
		g := t.groupOf(m.Pod)
		if g == nil {
			continue
		}
		if known := t.groups[g.signature]; known != nil {
			g = known
		} else {
			g.number = t.number("group " + g.signature)
			t.groups[g.signature] = g
		}
		g.members++
		m.group, of[m.IP] = g, g.number
	}
	return of
}
