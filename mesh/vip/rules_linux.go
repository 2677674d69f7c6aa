package vip

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/google/nftables/userdata"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

// layoutVersion must be raised with every change of the rules below, so that the next process replaces the table instead of adopting it.
const layoutVersion = 8

// layoutName is the name of an empty marker chain. It is a hash of all that the table's rules depend on.
func (k *kernelRuleset) layoutName(node Node) string {
	// The node's IPs, name and zone affect only elements.
	text := fmt.Sprint(layoutVersion, k.sockets, node.PodCIDR.Masked(), node.ClusterCIDR.Masked(), node.ServiceCIDR.Masked())
	sum := sha256.Sum256([]byte(text))
	return "layout-" + hex.EncodeToString(sum[:8])
}

// The ruleset in nft's syntax. There is one chain for each combination of n and t that is in use:
//
//	chain prerouting  { nat prerouting dstnat
//	    ip daddr . l4proto . dport @shared socket accept
//	    ip daddr . l4proto . dport @guarded ip daddr . l4proto . dport . ip saddr != @sources drop
//	    ip saddr != <cluster> ip daddr . l4proto . dport vmap @outside
//	    dnat to ip daddr . l4proto . dport map @preferred
//	    ip daddr . l4proto . dport vmap @vips
//	    ip daddr . l4proto . 0 vmap @vips }
//	chain output      { nat output dstnat: the last three rules of prerouting }
//	chain lb_n        { dnat to ip daddr . l4proto . dport . numgen random mod n map @endpoints
//	    dnat to ip daddr . l4proto . dport . 0 map @endpoints }
//	chain local_n     { the same with numgen offset 65536 }
//	chain any_n       { the same with 0 instead of dport, and dnat of only the address }
//	chain lb_n_sticky_t {
//	    saddr . daddr . l4proto . dport map @affinity → target; daddr . l4proto . dport . target @sticky dnat to target
//	    delete @affinity { saddr . daddr . l4proto . dport }
//	    the rules of lb_n }
//	chain sent-*      { nat postrouting, input, before srcnat: ct original daddr . l4proto . ct original proto-dst vmap @memory }
//	chain remember_t  { update @affinity { saddr . ct original daddr . l4proto . ct original proto-dst : daddr . dport timeout t } }
//	chain postrouting { nat postrouting srcnat
//	    ip saddr . ip daddr @hairpin snat to <gateway>
//	    ip saddr != <cluster> ip daddr <cluster> ip daddr != <pods> snat to <stranger>
//	    ip saddr != <cluster> ip daddr != <cluster> oif != lo ct status dnat masquerade }
//	chain refuse-*    { filter prerouting after dstnat, output
//	    ct mark <lost> tcp sequence != 0 tcp flags ! rst reject
//	    ip daddr <services> reject
//	    ct state new ip daddr . l4proto . dport @refused reject }
//	chain stray       { filter forward: oif lo reject }
//
// The second rule of lb_n is for a packet in flight while n shrinks: the old verdict map may send it to the chain, which then searches the new
// endpoints map.
//
// Affinity is recorded after DNAT, when the target is in the packet itself, because the nft tool cannot list a rule that uses the result of a map
// in another map or in a key (see padRegisters). Chains of type nat see only the first packet of a connection.
//
// The first rule yields the node's own addresses to host processes that listen there, whenever they started, so that no Service can take over SSH.
// nftables has no test for "a socket exists", but any key of the socket expression matches only if one does.
//
// Source NAT is limited to three cases. A pod that reaches itself through a Service must not reply to itself directly. The tunnel carries only pod
// addresses. Replies from a target outside the pod network must return through this node. All other clients keep their source address, because a
// pod's replies pass its node anyway.

// registers are the 4-byte registers at which the fields of a key begin, in order. Each rule must load its own.
type registers struct {
	source     uint32 // ip saddr
	dest       uint32 // ip daddr
	protocol   uint32 // l4proto
	port       uint32 // dport
	next       uint32 // the field after the front in a longer key: a random index, or a source address
	target     uint32 // the target's address
	targetPort uint32
}

// registersOf lays out the registers. An IPv6 address takes four, and there are sixteen.
func registersOf(family nft.Family) registers {
	address := family.Bytes / 4
	r := registers{source: unix.NFT_REG32_00}
	r.dest = r.source + address
	r.protocol = r.dest + address
	r.port = r.protocol + 1
	r.next = r.port + 1
	r.target = r.next + 1
	r.targetPort = r.target + address
	return r
}

// mapSets are the named sets of the table.
type mapSets struct {
	table                                                                                          *nftables.Table
	vips, outside, refused, endpoints, sticky, memory, affinity, hairpin, shared, guarded, sources *nftables.Set
	// preferred has the element of Ruleset.Prefer.
	preferred *nftables.Set
}

func newMaps(family nft.Family) mapSets {
	table := &nftables.Table{Name: tableName, Family: family.Table}
	front := []nftables.SetDatatype{family.Address, nftables.TypeInetProto, nftables.TypeInetService}
	target := []nftables.SetDatatype{family.Address, nftables.TypeInetService}
	concat := func(parts ...[]nftables.SetDatatype) nftables.SetDatatype {
		var all []nftables.SetDatatype
		for _, p := range parts {
			all = append(all, p...)
		}
		return nftables.MustConcatSetType(all...)
	}
	address := []nftables.SetDatatype{family.Address}
	rememberedTarget, originalFront := []nftables.SetDatatype{nftables.TypeIP6Addr}, []nftables.SetDatatype{nftables.TypeIP6Addr}
	if family.Table == nftables.TableFamilyIPv6 {
		rememberedTarget, originalFront = append(rememberedTarget, nftables.TypeEtherAddr), append(originalFront, nftables.TypeIP6Addr)
	}
	set := func(id uint32, name string, key nftables.SetDatatype) *nftables.Set {
		return &nftables.Set{Table: table, ID: id, Name: name, KeyType: key, Concatenation: true}
	}
	m := mapSets{
		table:     table,
		vips:      set(1, "vips", concat(front)),
		outside:   set(2, "outside", concat(front)),
		refused:   set(3, "refused", concat(front)),
		endpoints: set(4, "endpoints", concat(front, []nftables.SetDatatype{nft.Number})),
		sticky:    set(5, "sticky", concat(front, rememberedTarget)),
		affinity:  set(6, "affinity", concat(address, front)),
		hairpin:   set(7, "hairpin", concat(address, address)),
		guarded:   set(8, "guarded", concat(front)),
		sources:   set(9, "sources", concat(front, address)),
		shared:    set(10, "shared", concat(front)),
		memory:    set(11, "memory", concat(originalFront)),
		preferred: set(12, "preferred", concat(front)),
	}
	m.memory.Concatenation = len(originalFront) > 1
	m.sources.Interval = true
	for _, verdicts := range []*nftables.Set{m.vips, m.outside, m.memory} {
		verdicts.IsMap, verdicts.DataType = true, nftables.TypeVerdict
	}
	for _, targets := range []*nftables.Set{m.endpoints, m.affinity, m.preferred} {
		targets.IsMap, targets.DataType = true, concat(target)
	}
	m.preferred.HasTimeout = true
	m.affinity.HasTimeout, m.affinity.Dynamic, m.affinity.Size = true, true, affinitySize
	return m
}

// affinitySize limits the number of affinity entries. Without a size, the kernel's limit would be 65,535.
const affinitySize = 1 << 20

func (k *kernelRuleset) addMaps() error {
	m := k.maps
	all := []*nftables.Set{m.vips, m.outside, m.refused, m.endpoints, m.sticky, m.memory, m.affinity, m.hairpin, m.shared, m.guarded, m.sources}
	for _, s := range append(all, m.preferred) {
		if err := k.conn.AddSet(s, nil); err != nil {
			return err
		}
	}
	return nil
}

// addHairpin pairs every address of the pod CIDR with itself, so that the set does not change with the pods.
func (k *kernelRuleset) addHairpin(node Node) error {
	var pairs []netip.Addr
	for addr := node.PodCIDR.Masked().Addr(); node.PodCIDR.Contains(addr); addr = addr.Next() {
		pairs = append(pairs, addr)
	}
	return nft.InChunks(k.conn.SetAddElements, k.maps.hairpin, pairs, func(addr netip.Addr) nftables.SetElement {
		return nftables.SetElement{Key: append(addr.AsSlice(), addr.AsSlice()...)}
	})
}

func (k *kernelRuleset) addBaseChains(node Node) {
	m := k.maps
	nat := func(name string, hook *nftables.ChainHook, priority *nftables.ChainPriority) *nftables.Chain {
		return k.conn.AddChain(&nftables.Chain{
			Table: m.table, Name: name, Type: nftables.ChainTypeNAT, Hooknum: hook, Priority: priority,
		})
	}
	pre := nat("prerouting", nftables.ChainHookPrerouting, nftables.ChainPriorityNATDest)
	shared := []expr.Any{&expr.Lookup{SourceRegister: k.reg.dest, SetID: m.shared.ID, SetName: m.shared.Name}}
	if k.sockets {
		shared = append(shared, k.hasSocket()...)
	}
	k.addRule(pre, k.loadFront(), shared, []expr.Any{&expr.Verdict{Kind: expr.VerdictAccept}})
	k.addRule(pre, k.loadFront(), k.family.Load(k.reg.next, k.family.Source), []expr.Any{
		&expr.Lookup{SourceRegister: k.reg.dest, SetID: m.guarded.ID, SetName: m.guarded.Name},
		&expr.Lookup{SourceRegister: k.reg.dest, SetID: m.sources.ID, SetName: m.sources.Name, Invert: true},
		&expr.Verdict{Kind: expr.VerdictDrop},
	})
	k.addRule(pre, k.family.InPrefix(k.family.Source, node.ClusterCIDR, expr.CmpOpNeq), k.loadFront(), k.verdictFrom(m.outside))
	for _, chain := range []*nftables.Chain{pre, nat("output", nftables.ChainHookOutput, nftables.ChainPriorityNATDest)} {
		k.addRule(chain, k.loadFront(), []expr.Any{&expr.Lookup{
			SourceRegister: k.reg.dest, DestRegister: k.reg.target, IsDestRegSet: true, SetID: m.preferred.ID, SetName: m.preferred.Name,
		}}, k.dnatToTarget())
		k.addRule(chain, k.loadFront(), k.verdictFrom(m.vips))
		k.addCommentedRule(chain, "port 0 stands for all other ports", k.loadAnyPort(), k.verdictFrom(m.vips))
	}

	snat := func(to netip.Addr) []expr.Any {
		return []expr.Any{
			&expr.Immediate{Register: k.reg.dest, Data: to.AsSlice()},
			&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(k.family.Table), RegAddrMin: k.reg.dest, FullyRandom: true},
		}
	}
	post := nat("postrouting", nftables.ChainHookPostrouting, nftables.ChainPriorityNATSource)
	k.addRule(post, k.family.Load(k.reg.source, k.family.Source), k.family.Load(k.reg.dest, k.family.Destination),
		[]expr.Any{&expr.Lookup{SourceRegister: k.reg.source, SetID: m.hairpin.ID, SetName: m.hairpin.Name}}, snat(node.Gateway()))
	k.addRule(post,
		k.family.InPrefix(k.family.Source, node.ClusterCIDR, expr.CmpOpNeq),
		k.family.InPrefix(k.family.Destination, node.ClusterCIDR, expr.CmpOpEq),
		k.family.InPrefix(k.family.Destination, node.PodCIDR, expr.CmpOpNeq), snat(node.ExternalSource()))
	k.addRule(post,
		k.family.InPrefix(k.family.Source, node.ClusterCIDR, expr.CmpOpNeq),
		k.family.InPrefix(k.family.Destination, node.ClusterCIDR, expr.CmpOpNeq),
		[]expr.Any{
			&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: interfaceName("lo")},
		},
		nft.CtBits(expr.CtKeySTATUS, ctStatusDNAT),
		[]expr.Any{&expr.Masq{FullyRandom: true}})

	for name, hook := range map[string]*nftables.ChainHook{"sent-on": nftables.ChainHookPostrouting, "sent-here": nftables.ChainHookInput} {
		sent := nat(name, hook, new(*nftables.ChainPriorityNATSource-1))
		padding := k.padRegisters(k.reg.dest-1, longPad, longPad)
		k.addCommentedRule(sent, "what the client dialled", padding, k.loadOriginalFront(), []expr.Any{&expr.Lookup{
			SourceRegister: k.reg.dest - 1, DestRegister: unix.NFT_REG_VERDICT, IsDestRegSet: true, SetID: m.memory.ID, SetName: m.memory.Name,
		}})
	}
	k.addRefusal("refuse-prerouting", nftables.ChainHookPrerouting, node)
	k.addRefusal("refuse-output", nftables.ChainHookOutput, node)
	k.rejectUnservedPorts()
}

// rejectUnservedPorts is for pool addresses that this host announces (package announce). A packet to a port without a Service would loop through lo
// until its TTL expires. Nothing else is forwarded to lo. For IPv6, the kernel does not forward there, and reports "no route" itself.
func (k *kernelRuleset) rejectUnservedPorts() {
	chain := k.conn.AddChain(&nftables.Chain{
		Table: k.maps.table, Name: "stray", Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward,
		Priority: nftables.ChainPriorityFilter,
	})
	toLoopback := []expr.Any{
		&expr.Meta{Key: expr.MetaKeyOIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: interfaceName("lo")},
	}
	k.addRule(chain, toLoopback, isTCP(), []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}})
	k.addRule(chain, toLoopback, []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: k.portUnreachable()}})
}

func isTCP() []expr.Any {
	return []expr.Any{
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{byte(TCP)}},
	}
}

// addRefusal adds a filter chain that rejects connections without a target: with a reset for TCP, and otherwise with "port unreachable". It runs
// before routing, which might report another error for an address on no interface. A packet whose destination is still a cluster IP was not
// translated, and the route to the Service CIDR would loop it through lo until its TTL expires.
func (k *kernelRuleset) addRefusal(name string, hook *nftables.ChainHook, node Node) {
	chain := k.conn.AddChain(&nftables.Chain{
		Table: k.maps.table, Name: name, Type: nftables.ChainTypeFilter, Hooknum: hook,
		Priority: nftables.ChainPriorityRef(afterDNAT),
	})
	reset := []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
	unreachable := []expr.Any{&expr.Reject{Type: unix.NFT_REJECT_ICMP_UNREACH, Code: k.portUnreachable()}}
	refused := []expr.Any{
		&expr.Lookup{SourceRegister: k.reg.dest, SetID: k.maps.refused.ID, SetName: k.maps.refused.Name},
	}
	services := k.family.InPrefix(k.family.Destination, node.ServiceCIDR, expr.CmpOpEq)
	isNew := nft.CtBits(expr.CtKeySTATE, expr.CtStateBitNEW)

	if k.marks {
		k.addRule(chain, isTCP(), isMarkedLost(), reset)
	}
	k.addRule(chain, services, isTCP(), reset)
	k.addRule(chain, services, unreachable)
	k.addRule(chain, isNew, isTCP(), k.loadFront(), refused, reset)
	k.addRule(chain, isNew, k.loadFront(), refused, unreachable)
}

const (
	afterDNAT    = -90    // the priority of DNAT is -100
	dynsetDelete = 2      // NFT_DYNSET_OP_DELETE of the kernel's nf_tables.h
	ctStatusDNAT = 1 << 5 // IPS_DST_NAT of the kernel's nf_conntrack_common.h
)

// addChain adds a chain that picks a target, or one that records affinity.
func (k *kernelRuleset) addChain(c Chain) {
	if c.Count == 0 {
		k.addAffinityChain(c)
		return
	}
	m := k.maps
	chain := k.conn.AddChain(k.chain(c))
	start := uint32(0)
	if c.Local {
		start = localIndex
	}
	target := &expr.Lookup{
		SourceRegister: k.reg.dest, DestRegister: k.reg.target, IsDestRegSet: true,
		SetID: m.endpoints.ID, SetName: m.endpoints.Name,
	}
	pick := []expr.Any{
		&expr.Numgen{Register: k.reg.next, Modulus: uint32(c.Count), Type: unix.NFT_NG_RANDOM, Offset: start}, target,
	}
	pickFirst := []expr.Any{&expr.Immediate{Register: k.reg.next, Data: nft.Uint32(start)}, target}
	dnat := k.dnatToTarget()
	front := k.loadFront()
	if c.AnyPort {
		front, dnat = k.loadAnyPort(), []expr.Any{&expr.NAT{Type: expr.NATTypeDestNAT, Family: uint32(k.family.Table), RegAddrMin: k.reg.target}}
	}
	if c.Affinity > 0 {
		client := append(k.family.Load(k.reg.source, k.family.Source), k.loadFront()...)
		padding := k.padRegisters(k.reg.next, longPad, shortPad)
		k.addCommentedRule(chain, "the last part is where the client was sent before", client, padding, []expr.Any{
			&expr.Lookup{SourceRegister: k.reg.source, DestRegister: k.reg.target, IsDestRegSet: true, SetID: m.affinity.ID,
				SetName: m.affinity.Name},
			// The remembered target may have been removed, so look up the front together with that target.
			&expr.Lookup{SourceRegister: k.reg.dest, SetID: m.sticky.ID, SetName: m.sticky.Name},
		}, dnat)
		// Delete the outdated entry, because the later update only renews the timeout of an existing element and keeps its value. The kernel
		// requires a value for a deletion too; any register will do.
		k.addRule(chain, client, []expr.Any{k.affinityOperation(dynsetDelete, k.reg.dest, 0)})
	}
	k.addRule(chain, front, pick, dnat)
	k.addRule(chain, front, pickFirst, dnat)
}

// dnatToTarget translates to the address and port in the registers from k.reg.target on.
func (k *kernelRuleset) dnatToTarget() []expr.Any {
	return []expr.Any{&expr.NAT{
		Type: expr.NATTypeDestNAT, Family: uint32(k.family.Table), RegAddrMin: k.reg.target, RegProtoMin: k.reg.targetPort, Specified: true,
	}}
}

// portUnreachable is the ICMP code for "port unreachable" in this IP family.
func (k *kernelRuleset) portUnreachable() uint8 {
	if k.family.Table == nftables.TableFamilyIPv6 {
		return 4
	}
	return 3
}

func (k *kernelRuleset) chain(c Chain) *nftables.Chain {
	return &nftables.Chain{Table: k.maps.table, Name: c.Name()}
}

func (k *kernelRuleset) addRule(chain *nftables.Chain, parts ...[]expr.Any) {
	k.addCommentedRule(chain, "", parts...)
}

// addCommentedRule adds a rule with a comment, which `nft list` shows.
func (k *kernelRuleset) addCommentedRule(chain *nftables.Chain, comment string, parts ...[]expr.Any) {
	rule := &nftables.Rule{Table: k.maps.table, Chain: chain, Exprs: slices.Concat(parts...)}
	if comment != "" {
		rule.UserData = userdata.AppendString(nil, userdata.TypeComment, comment)
	}
	k.conn.AddRule(rule)
	if k.rules != nil {
		k.rules[chain.Name]++
	}
}

// loadFront loads the packet's destination as a FrontKey into the registers from k.reg.dest on.
func (k *kernelRuleset) loadFront() []expr.Any {
	protocol := &expr.Meta{Key: expr.MetaKeyL4PROTO, Register: k.reg.protocol}
	return slices.Concat(k.family.Load(k.reg.dest, k.family.Destination), []expr.Any{protocol}, loadPort(k.reg.port))
}

// loadAnyPort is loadFront with AnyPort instead of the packet's port.
func (k *kernelRuleset) loadAnyPort() []expr.Any {
	return append(k.family.Load(k.reg.dest, k.family.Destination),
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: k.reg.protocol}, &expr.Immediate{Register: k.reg.port, Data: nft.Uint32(AnyPort)})
}

// loadOriginalFront is loadFront for a packet after DNAT: it reads conntrack's original destination. google/nftables 0.3.0 sends the direction as
// four bytes instead of one. The kernel reads the first byte, which is correct only for the original direction, and logs "attribute type 3 has an
// invalid length".
func (k *kernelRuleset) loadOriginalFront() []expr.Any {
	return []expr.Any{
		&expr.Ct{Key: expr.CtKeyDST, Register: k.reg.dest}, // of the original direction, which is 0
		&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: k.reg.protocol},
		&expr.Ct{Key: expr.CtKeyPROTODST, Register: k.reg.port},
	}
}

func loadPort(register uint32) []expr.Any {
	return []expr.Any{&expr.Payload{DestRegister: register, Base: expr.PayloadBaseTransportHeader, Offset: nft.PortOffset, Len: 2}}
}

// hasSocket matches packets for which the host has a connected or listening socket.
func (k *kernelRuleset) hasSocket() []expr.Any {
	return []expr.Any{&expr.Socket{Key: expr.SocketKeyTransparent, Register: k.reg.target}}
}

func (k *kernelRuleset) verdictFrom(set *nftables.Set) []expr.Any {
	return []expr.Any{&expr.Lookup{
		SourceRegister: k.reg.dest, DestRegister: unix.NFT_REG_VERDICT, IsDestRegSet: true, SetID: set.ID, SetName: set.Name,
	}}
}

func ipNet(p netip.Prefix) *net.IPNet {
	return &net.IPNet{IP: p.Masked().Addr().AsSlice(), Mask: net.CIDRMask(p.Bits(), p.Addr().BitLen())}
}

// interfaceName pads a name with zeros, as the kernel compares it.
func interfaceName(name string) []byte {
	padded := make([]byte, unix.IFNAMSIZ)
	copy(padded, name)
	return padded
}
