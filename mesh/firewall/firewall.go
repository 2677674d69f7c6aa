// Package firewall lets pod traffic through the host's own firewall.
//
// A packet that one netfilter table drops cannot be accepted by another, so Shoal's tables cannot help. Instead, each base chain of the host that
// denies by default gets a jump to a chain with the exceptions. They are written with the tool that owns the table: iptables cannot read a table
// after native nftables rules were added to it, and firewalld locks its table. A chain that accepts by default, such as a ban list, is left alone.
package firewall

import (
	"crypto/sha256"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"shoal/mesh/dns/record"
	"shoal/mesh/vip"
)

// podLinks is the prefix of the pods' interfaces and of the tunnel. The exceptions match interfaces, because any neighbor can forge a source address.
const podLinks = "shl"

const kubeletPort = 10250

// Summary describes the exceptions to the person who consents to them.
const Summary = `  - Pods may connect to other pods and to the network.
  - On this host, pods may reach DNS, the API, the kubelet API, Ingresses and the endpoints of Services, and may send ICMP.
  - Any client may reach published ports and Ingresses. Published ports bypass ufw and other host firewalls, as Docker's do.`

// hook is a netfilter hook, spelled as iptables names its chain.
type hook string

const (
	input   hook = "INPUT"
	forward hook = "FORWARD"
	output  hook = "OUTPUT"
)

// family is that of a table, as nft spells it.
type family string

const (
	ipv4 family = "ip"
	ipv6 family = "ip6"
	inet family = "inet"
)

// exception accepts the packets that match all of its non-zero fields.
type exception struct {
	fromPods, toPods bool
	// established matches the packets of known connections, and translated those of connections whose destination was translated.
	established, translated bool
	destination             netip.Addr
	protocol                string
	firstPort, lastPort     uint16
}

// exceptions returns the rules for one base chain.
func exceptions(at hook, of family, apiPort uint16) []exception {
	switch at {
	case forward:
		return []exception{{fromPods: true}, {toPods: true, established: true}, {toPods: true, translated: true}}
	case output:
		return []exception{{toPods: true}}
	}
	all := []exception{{fromPods: true, established: true}, {fromPods: true, translated: true}}
	for _, port := range []uint16{apiPort, kubeletPort} {
		all = append(all, exception{fromPods: true, protocol: "tcp", firstPort: port, lastPort: port})
	}
	for _, protocol := range []string{"tcp", "udp"} {
		all = append(all, exception{translated: true, protocol: protocol, firstPort: vip.FirstGatewayPort, lastPort: vip.LastGatewayPort})
		if dns := record.Server; of != ipv6 {
			all = append(all, exception{fromPods: true, destination: dns.Addr(), protocol: protocol, firstPort: dns.Port(), lastPort: dns.Port()})
		}
	}
	if of != ipv6 {
		all = append(all, exception{fromPods: true, protocol: "icmp"})
	}
	if of != ipv4 {
		all = append(all, exception{fromPods: true, protocol: "icmpv6"})
	}
	return all
}

// ownName names a chain by its content, so that the chain of another version or port is replaced.
func ownName(at hook, rules []exception) string {
	var text []byte
	for _, x := range rules {
		destination := x.destination
		x.destination = netip.Addr{} // as a field, fmt would print its internal pointer, which differs between processes
		text = fmt.Append(text, x, destination)
	}
	sum := sha256.Sum256(text)
	return fmt.Sprintf("SHOAL-%s-%x", at, sum[:4])
}

func isOwn(chain string) bool {
	return slices.ContainsFunc([]hook{input, forward, output}, func(at hook) bool { return strings.HasPrefix(chain, "SHOAL-"+string(at)+"-") })
}

// table is a snapshot of one of the host's tables.
type table struct {
	family family
	name   string
	legacy bool // of iptables-legacy, not of nftables
	chains []*chain
}

type chain struct {
	name       string
	hook       hook // empty unless this is a base chain that filters
	dropPolicy bool
	rules      []rule
}

type verdict int

const (
	continues verdict = iota
	accepts
	drops
	returns
	jumps
	goesTo
)

type rule struct {
	handle      uint64 // zero in a legacy table
	conditional bool
	verdict     verdict
	target      string // of jumps and goesTo
	// source and fromPods are the rule's conditions on the source address and the input interface.
	source   netip.Prefix
	fromPods bool
}

func (t *table) chain(name string) *chain {
	for _, c := range t.chains {
		if c.name == name {
			return c
		}
	}
	return &chain{}
}

// maxDepth is the kernel's limit of nested jumps. It ends the loops that an inconsistent snapshot may have.
const maxDepth = 16

// fallback returns the verdict for a packet that matches no conditional rule, and the chains with exceptions that the packet passes.
func (t *table) fallback(c *chain, depth int) (result verdict, passed []string) {
	for _, r := range c.rules {
		switch {
		case r.conditional || r.verdict == continues || depth > maxDepth:
		case isOwn(r.target):
			passed = append(passed, r.target)
		case r.verdict == jumps || r.verdict == goesTo:
			inner, more := t.fallback(t.chain(r.target), depth+1)
			passed = append(passed, more...)
			if inner != returns || r.verdict == goesTo {
				return inner, passed
			}
		default:
			return r.verdict, passed
		}
	}
	return returns, passed
}

// denies reports whether a chain is a base chain that denies by default, and which chains with exceptions come before the denial.
func (t *table) denies(c *chain) (denies bool, passed []string) {
	if c.hook == "" {
		return false, nil
	}
	result, passed := t.fallback(c, 0)
	return result == drops || result == returns && c.dropPolicy, passed
}

// admits reports whether the administrator has a rule for all pods.
func (t *table) admits(pods netip.Prefix) bool {
	for _, c := range t.chains {
		for _, r := range c.rules {
			if isOwn(c.name) || !r.conditional && r.verdict == drops {
				break
			}
			all := r.fromPods || r.source.Contains(pods.Addr()) && r.source.Bits() <= pods.Bits()
			if all && r.verdict != drops && r.verdict != continues {
				return true
			}
		}
	}
	return false
}

// owner names the tool that users know the table by.
func (t *table) owner() string {
	has := func(prefix string) bool {
		return slices.ContainsFunc(t.chains, func(c *chain) bool { return strings.HasPrefix(c.name, prefix) })
	}
	switch {
	case t.name == firewalldTable:
		return "firewalld"
	case has("ufw-") || has("ufw6-"):
		return "ufw"
	case has("DOCKER-USER"):
		return "Docker"
	case t.legacy:
		return "iptables-legacy"
	case t.ofIptables():
		return "iptables"
	}
	return "nftables"
}

// ofIptables reports whether the table has a base chain of iptables.
func (t *table) ofIptables() bool {
	named := t.family != inet && slices.Contains([]string{"filter", "mangle", "security"}, t.name)
	return named && slices.ContainsFunc(t.chains, func(c *chain) bool { return c.name == string(c.hook) })
}

func (t *table) describe(chains []string) string {
	return fmt.Sprintf("%s (%s in table %s %s)", t.owner(), strings.Join(chains, ", "), t.family, t.name)
}

// edit is one transaction on a table. Its steps are applied in the order of the fields.
type edit struct {
	unlink []link   // jumps to delete
	remove []string // chains to delete
	create map[string][]exception
	link   []link // jumps to insert at the top
}

// link is a jump to a chain with exceptions.
type link struct {
	from, to string
	handle   uint64
}

// removal deletes everything that this package has added to the table.
func (t *table) removal() (e edit) {
	for _, c := range t.chains {
		if isOwn(c.name) {
			e.remove = append(e.remove, c.name)
		}
		for _, r := range c.rules {
			if isOwn(r.target) {
				e.unlink = append(e.unlink, link{c.name, r.target, r.handle})
			}
		}
	}
	return e
}

// plan returns the edit after which every chain that denies by default has the exceptions, or false if the table needs none. A jump that works is
// not moved, so the peer does not compete with Docker or fail2ban for the first position.
func (t *table) plan(apiPort uint16) (e edit, needed bool) {
	e = t.removal()
	e.create = map[string][]exception{}
	for _, c := range t.chains {
		denies, passed := t.denies(c)
		if !denies {
			continue
		}
		rules := exceptions(c.hook, t.family, apiPort)
		name := ownName(c.hook, rules)
		e.create[name] = rules
		e.link = append(e.link, link{from: c.name, to: name})
		needed = needed || !slices.Equal(passed, []string{name}) || len(t.chain(name).rules) != len(rules)
	}
	return e, needed
}

// closed returns the base chains at these hooks that deny by default and have no exceptions.
func (t *table) closed(hooks ...hook) (names []string) {
	if t.name == firewalldTable && t.hasZone() {
		return nil
	}
	for _, c := range t.chains {
		denies, passed := t.denies(c)
		open := slices.ContainsFunc(passed, func(name string) bool { return len(t.chain(name).rules) > 0 })
		if denies && !open && slices.Contains(hooks, c.hook) {
			names = append(names, c.name)
		}
	}
	return names
}

// filters reports whether the table sees the packets of a CIDR.
func (t *table) filters(cidr netip.Prefix) bool {
	return cidr.IsValid() && (t.family == inet || cidr.Addr().Is6() == (t.family == ipv6))
}

const (
	firewalldTable = "firewalld"
	firewalldZone  = "shoal"
)

// hasZone reports whether firewalld's table has the zone with the exceptions.
func (t *table) hasZone() bool { return t.chain("filter_IN_"+firewalldZone).name != "" }
