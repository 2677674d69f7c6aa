package dns

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/mesh/drift"
	"shoal/mesh/nft"
)

// SocketAddress is where the server's sockets are bound. A socket at DefaultAddress would keep any other DNS server on the host from
// binding 0.0.0.0:53, and the reverse.
var SocketAddress = netip.AddrPortFrom(DefaultAddress.Addr(), 10253)

// TableName is the nftables table of this package, on the host and in a pod's network namespace.
const TableName = "shoal-dns"

// portRules deliver the queries for DefaultAddress to SocketAddress:
//
//	chain input   { filter input, last:   ip daddr 169.254.20.10 udp dport 53 goto deliver-udp }
//	chain deliver-udp {
//	    udp dport set 10253 socket transparent 0 accept
//	    udp dport set 53 }
//	chain output  { filter output, first: ip saddr 169.254.20.10 udp sport 10253 udp sport set 53 }
//
// TCP has the same rules. They rewrite each packet instead of using NAT, so conntrack, the host's firewall and the Service kube-dns see only
// port 53. With NAT, a client that keeps its source port, such as nginx, would stay on the wrong port after an upgrade or a rollback.
//
// A server that cannot install the rules listens on port 53, and leaves an existing table in place. So a query keeps its port unless a socket is
// open at SocketAddress.
type portRules struct {
	mu     sync.Mutex
	conn   *nftables.Conn
	counts map[string]int // the number of rules per chain; nil after RemoveRules
}

// The priorities place the chains outside those of all firewalls, which range from raw (-300) to security (150).
const (
	inputPriority  = 1000
	outputPriority = -1000
)

var portTable = &nftables.Table{Name: TableName, Family: nftables.TableFamilyIPv4}

// openPortRules installs the rules. That fails without CONFIG_NFT_SOCKET, and in a user namespace of a kernel that forbids rewriting packets there.
func openPortRules() (*portRules, error) {
	conn, err := nft.Dial()
	if err != nil {
		return nil, err
	}
	p := &portRules{conn: conn}
	if err := p.install(); err != nil {
		return nil, err
	}
	return p, nil
}

// ProbeRules reports whether the kernel accepts the rules that keep port 53 free. Call it in a network namespace that is thrown away.
func ProbeRules() error {
	_, err := openPortRules()
	return err
}

func (p *portRules) install() error {
	p.conn.AddTable(portTable)
	p.conn.DelTable(portTable) // add, delete and add replaces the table atomically, whether or not it exists
	p.conn.AddTable(portTable)
	counts := map[string]int{}
	add := func(chain *nftables.Chain, parts ...[]expr.Any) {
		p.conn.AddRule(&nftables.Rule{Table: portTable, Chain: chain, Exprs: slices.Concat(parts...)})
		counts[chain.Name]++
	}
	base := func(name string, hook *nftables.ChainHook, priority nftables.ChainPriority) *nftables.Chain {
		return p.conn.AddChain(&nftables.Chain{Table: portTable, Name: name, Type: nftables.ChainTypeFilter, Hooknum: hook, Priority: &priority})
	}
	input := base("input", nftables.ChainHookInput, inputPriority)
	output := base("output", nftables.ChainHookOutput, outputPriority)
	acceptIfOpen := []expr.Any{
		&expr.Socket{Key: expr.SocketKeyTransparent, Register: 1}, // any key matches only if a socket exists
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{0}},
		&expr.Verdict{Kind: expr.VerdictAccept},
	}
	for _, t := range transports {
		deliver := p.conn.AddChain(&nftables.Chain{Table: portTable, Name: "deliver-" + t.name})
		add(deliver, t.match(), t.setPort(nft.PortOffset, SocketAddress), acceptIfOpen)
		add(deliver, t.match(), t.setPort(nft.PortOffset, DefaultAddress))
		add(input, hasAddress(nft.IPv4.Destination, DefaultAddress), t.match(), hasPort(nft.PortOffset, DefaultAddress),
			[]expr.Any{&expr.Verdict{Kind: expr.VerdictGoto, Chain: deliver.Name}})
		add(output, hasAddress(nft.IPv4.Source, SocketAddress), t.match(), hasPort(sourcePortOffset, SocketAddress),
			t.setPort(sourcePortOffset, DefaultAddress))
	}
	if err := p.conn.Flush(); err != nil {
		return fmt.Errorf("install nftables table %s: %w", TableName, err)
	}
	p.counts = counts
	return nil
}

const sourcePortOffset = 0

func hasAddress(offset uint32, at netip.AddrPort) []expr.Any {
	return append(nft.IPv4.Load(1, offset), &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: at.Addr().AsSlice()})
}

func hasPort(offset uint32, at netip.AddrPort) []expr.Any { return hasField(offset, at.Port()) }

// hasField compares two bytes of the transport header.
func hasField(offset uint32, value uint16) []expr.Any {
	return []expr.Any{
		&expr.Payload{DestRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: binary.BigEndian.AppendUint16(nil, value)},
	}
}

// transport is a kind of packet, and says how its checksum follows a change of port.
type transport struct {
	name           string
	protocol       byte
	checksum       expr.PayloadCsumType
	checksumOffset uint32
}

// A UDP checksum of zero means that there is none, and must stay zero. The kernel has a flag for that, but google/nftables 0.3.0 cannot send it alone.
var transports = []transport{
	{"udp-no-checksum", unix.IPPROTO_UDP, expr.CsumTypeNone, 6},
	{"udp", unix.IPPROTO_UDP, expr.CsumTypeInet, 6},
	{"tcp", unix.IPPROTO_TCP, expr.CsumTypeInet, 16},
}

func (t transport) match() []expr.Any {
	match := []expr.Any{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1}, &expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{t.protocol}}}
	if t.checksum == expr.CsumTypeNone {
		return append(match, hasField(t.checksumOffset, 0)...)
	}
	return match
}

func (t transport) setPort(offset uint32, at netip.AddrPort) []expr.Any {
	return []expr.Any{
		&expr.Immediate{Register: 1, Data: binary.BigEndian.AppendUint16(nil, at.Port())},
		&expr.Payload{
			OperationType: expr.PayloadWrite, SourceRegister: 1, Base: expr.PayloadBaseTransportHeader, Offset: offset, Len: 2,
			CsumType: t.checksum, CsumOffset: t.checksumOffset,
		},
	}
}

// Restore repairs the server's address and rules after another process has changed them, and describes what was missing.
func (s *Server) Restore(_ context.Context, change drift.Change) ([]string, error) {
	missing, err := Assign(DefaultAddress.Addr())
	p := s.port
	if err != nil || p == nil {
		return missing, err
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	table := drift.Table{Name: TableName}
	if p.counts == nil || !change.Touches(table) {
		return missing, nil
	}
	if !change.Has(table) {
		counts, err := nft.Rules(portTable)
		if err != nil || maps.Equal(counts, p.counts) {
			return missing, err
		}
	}
	return append(missing, table.String()), p.install()
}

// RemoveRules is for a node that leaves its cluster. Close keeps the rules, for the process that serves DNS while the peer is down.
func (s *Server) RemoveRules() error {
	p := s.port
	if p == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.counts = nil
	p.conn.AddTable(portTable) // so that deleting it cannot fail
	p.conn.DelTable(portTable)
	if err := p.conn.Flush(); err != nil {
		return fmt.Errorf("remove nftables table %s: %w", TableName, err)
	}
	return nil
}
