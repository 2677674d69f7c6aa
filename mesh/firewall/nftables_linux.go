package firewall

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

var (
	families  = map[family]nftables.TableFamily{ipv4: nftables.TableFamilyIPv4, ipv6: nftables.TableFamilyIPv6, inet: nftables.TableFamilyINet}
	hooks     = map[uint32]hook{unix.NF_INET_LOCAL_IN: input, unix.NF_INET_FORWARD: forward, unix.NF_INET_LOCAL_OUT: output}
	protocols = map[string]byte{"tcp": unix.IPPROTO_TCP, "udp": unix.IPPROTO_UDP, "icmp": unix.IPPROTO_ICMP, "icmpv6": unix.IPPROTO_ICMPV6}
	verdicts  = map[expr.VerdictKind]verdict{
		expr.VerdictAccept: accepts, expr.VerdictDrop: drops, expr.VerdictReturn: returns, expr.VerdictJump: jumps, expr.VerdictGoto: goesTo,
	}
)

// ctStatusDNAT is IPS_DST_NAT of the kernel's nf_conntrack_common.h.
const ctStatusDNAT = 1 << 5

// maxReads bounds the attempts to read the rules between two changes.
const maxReads = 20

var errChanging = errors.New("the host's nftables rules change faster than they can be read")

// readNftables returns the tables of others that filter. A listing omits or repeats entries if any table changes meanwhile, so it counts only if the
// ruleset's generation has stayed the same.
func readNftables() ([]*table, error) {
	for range maxReads {
		before, err := generation()
		if err != nil {
			return nil, err
		}
		tables, err := listNftables()
		if after, generationErr := generation(); generationErr != nil || after == before {
			return tables, errors.Join(err, generationErr)
		}
	}
	return nil, errChanging
}

// generation returns the number that each transaction on the ruleset increments.
func generation() (uint64, error) {
	messages, err := request(unix.NFT_MSG_GETGEN, 0, unix.NFPROTO_UNSPEC, nil)
	if err != nil || len(messages) == 0 {
		return 0, errors.Join(errors.New("the generation of the nftables rules is not readable"), err)
	}
	return number(messages[0][unix.NFTA_GEN_ID]), nil
}

// request sends one request to nftables, and returns the attributes of each message of the response.
func request(kind netlink.HeaderType, flags netlink.HeaderFlags, family byte, filter []byte) (response []map[uint16][]byte, err error) {
	conn, err := netlink.Dial(unix.NETLINK_NETFILTER, nil)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	header := []byte{family, unix.NFNETLINK_V0, 0, 0}
	messages, err := conn.Execute(netlink.Message{
		Header: netlink.Header{Type: unix.NFNL_SUBSYS_NFTABLES<<8 | kind, Flags: netlink.Request | flags},
		Data:   slices.Concat(header, filter),
	})
	for _, message := range messages {
		response = append(response, attributes(message.Data[len(header):]))
	}
	return response, err
}

// listNftables does not use GetRules of google/nftables, which fails at some expressions and omits others, so that a conditional rule would look
// unconditional.
func listNftables() (tables []*table, err error) {
	conn, err := nftables.New()
	if err != nil {
		return nil, fmt.Errorf("open nftables: %w", err)
	}
	all, err := conn.ListChains()
	if err != nil {
		return nil, fmt.Errorf("list the host's chains: %w", err)
	}
	for _, of := range []family{ipv4, ipv6, inet} {
		named := map[string]*table{}
		for _, c := range all {
			// firewalld has further tables that drop everything, in panic mode and during a reload.
			name := c.Table.Name
			if c.Table.Family != families[of] || strings.HasPrefix(name, nft.TablePrefix) || strings.HasPrefix(name, firewalldTable+"_") {
				continue
			}
			if named[name] == nil {
				named[name] = &table{family: of, name: name}
			}
			read := &chain{name: c.Name, dropPolicy: c.Policy != nil && *c.Policy == nftables.ChainPolicyDrop}
			if c.Hooknum != nil && c.Type == nftables.ChainTypeFilter {
				read.hook = hooks[uint32(*c.Hooknum)]
			}
			named[name].chains = append(named[name].chains, read)
		}
		for _, name := range slices.Sorted(maps.Keys(named)) {
			t := named[name]
			if !slices.ContainsFunc(t.chains, func(c *chain) bool { return c.hook != "" || isOwn(c.name) }) {
				continue
			}
			if err := t.readRules(); err != nil {
				return tables, fmt.Errorf("read table %s %s: %w", of, name, err)
			}
			tables = append(tables, t)
		}
	}
	return tables, nil
}

func (t *table) readRules() error {
	filter, err := netlink.MarshalAttributes([]netlink.Attribute{{Type: unix.NFTA_RULE_TABLE, Data: []byte(t.name + "\x00")}})
	if err != nil {
		return err
	}
	messages, err := request(unix.NFT_MSG_GETRULE, netlink.Dump, byte(families[t.family]), filter)
	for _, fields := range messages {
		r := decodeRule(fields[unix.NFTA_RULE_EXPRESSIONS])
		r.handle = number(fields[unix.NFTA_RULE_HANDLE])
		c := t.chain(text(fields[unix.NFTA_RULE_CHAIN]))
		c.rules = append(c.rules, r)
	}
	return err
}

func attributes(data []byte) map[uint16][]byte {
	list, _ := netlink.UnmarshalAttributes(data) // the kernel has encoded them
	byType := map[uint16][]byte{}
	for _, attribute := range list {
		byType[attribute.Type&^unix.NLA_F_NESTED] = attribute.Data
	}
	return byType
}

func text(data []byte) string { return string(bytes.TrimRight(data, "\x00")) }

func number(bigEndian []byte) (n uint64) {
	for _, b := range bigEndian {
		n = n<<8 | uint64(b)
	}
	return n
}

func decodeRule(expressions []byte) (r rule) {
	list, _ := netlink.UnmarshalAttributes(expressions) // the kernel has encoded them
	var source nft.Family                               // of the source address in the register, if there is one
	var bits int
	var inputInterface bool
	for _, element := range list {
		expression := attributes(element.Data)
		name := text(expression[unix.NFTA_EXPR_NAME])
		fields := attributes(expression[unix.NFTA_EXPR_DATA])
		switch name {
		case "counter", "log", "objref":
		case "reject":
			r.verdict = drops
		case "target":
			if text(fields[unix.NFTA_TARGET_NAME]) == "REJECT" {
				r.verdict = drops
			}
		case "match":
			r.conditional = r.conditional || text(fields[unix.NFTA_MATCH_NAME]) != "comment"
		case "immediate":
			if data, is := attributes(fields[unix.NFTA_IMMEDIATE_DATA])[unix.NFTA_DATA_VERDICT]; is {
				r.verdict = verdicts[expr.VerdictKind(int32(number(attributes(data)[unix.NFTA_VERDICT_CODE])))]
				r.target = text(attributes(data)[unix.NFTA_VERDICT_CHAIN])
			}
		case "meta", "payload":
			inputInterface = name == "meta" && number(fields[unix.NFTA_META_KEY]) == unix.NFT_META_IIFNAME
			source = nft.Family{}
			if name == "payload" && number(fields[unix.NFTA_PAYLOAD_BASE]) == unix.NFT_PAYLOAD_NETWORK_HEADER {
				source = map[uint32]nft.Family{nft.IPv4.Source: nft.IPv4, nft.IPv6.Source: nft.IPv6}[uint32(number(fields[unix.NFTA_PAYLOAD_OFFSET]))]
				bits = 8 * int(number(fields[unix.NFTA_PAYLOAD_LEN]))
			}
		case "bitwise":
			bits, _ = net.IPMask(attributes(fields[unix.NFTA_BITWISE_MASK])[unix.NFTA_DATA_VALUE]).Size()
		case "cmp":
			r.conditional = true
			value := attributes(fields[unix.NFTA_CMP_DATA])[unix.NFTA_DATA_VALUE]
			equal := number(fields[unix.NFTA_CMP_OP]) == unix.NFT_CMP_EQ
			r.fromPods = r.fromPods || equal && inputInterface && string(value) == podLinks
			if padded := make([]byte, source.Bytes); equal && bits > 0 && copy(padded, value) > 0 {
				address, _ := netip.AddrFromSlice(padded)
				r.source = netip.PrefixFrom(address, bits)
			}
		default:
			r.conditional = true
			source = nft.Family{}
		}
	}
	return r
}

func commitNftables(t *table, e edit) error {
	conn, err := nftables.New()
	if err != nil {
		return err
	}
	in := &nftables.Table{Name: t.name, Family: families[t.family]}
	named := func(name string) *nftables.Chain { return &nftables.Chain{Table: in, Name: name} }
	for _, l := range e.unlink {
		if err := conn.DelRule(&nftables.Rule{Table: in, Chain: named(l.from), Handle: l.handle}); err != nil {
			return err
		}
	}
	for _, name := range e.remove {
		conn.FlushChain(named(name))
		conn.DelChain(named(name))
	}
	for _, name := range slices.Sorted(maps.Keys(e.create)) {
		created := conn.AddChain(named(name))
		for _, x := range e.create[name] {
			conn.AddRule(&nftables.Rule{Table: in, Chain: created, Exprs: append(x.nftables(t.family), &expr.Verdict{Kind: expr.VerdictAccept})})
		}
	}
	for _, l := range e.link {
		conn.InsertRule(&nftables.Rule{Table: in, Chain: named(l.from), Exprs: []expr.Any{&expr.Verdict{Kind: expr.VerdictJump, Chain: l.to}}})
	}
	return conn.Flush()
}

func (x exception) nftables(of family) (matches []expr.Any) {
	meta := func(key expr.MetaKey, value ...byte) {
		matches = append(matches, &expr.Meta{Key: key, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: value})
	}
	if x.fromPods {
		meta(expr.MetaKeyIIFNAME, []byte(podLinks)...)
	}
	if x.toPods {
		meta(expr.MetaKeyOIFNAME, []byte(podLinks)...)
	}
	if x.destination.IsValid() {
		version := nft.FamilyOf(x.destination)
		if of == inet {
			meta(expr.MetaKeyNFPROTO, byte(version.Table))
		}
		matches = append(matches, version.Load(1, version.Destination)...)
		matches = append(matches, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: x.destination.AsSlice()})
	}
	if x.protocol != "" {
		meta(expr.MetaKeyL4PROTO, protocols[x.protocol])
	}
	if x.firstPort != 0 {
		matches = append(matches,
			&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: nft.PortOffset, Len: 2},
			&expr.Cmp{Op: expr.CmpOpGte, Register: 1, Data: binary.BigEndian.AppendUint16(nil, x.firstPort)},
			&expr.Cmp{Op: expr.CmpOpLte, Register: 1, Data: binary.BigEndian.AppendUint16(nil, x.lastPort)})
	}
	if x.established {
		matches = append(matches, nft.CtBits(expr.CtKeySTATE, expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED)...)
	}
	if x.translated {
		matches = append(matches, nft.CtBits(expr.CtKeySTATUS, ctStatusDNAT)...)
	}
	return matches
}
