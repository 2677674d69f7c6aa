package podnet

import (
	"errors"
	"fmt"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

// halfClosedTimeout is the conntrack timeout, in seconds, of a TCP connection in CLOSE_WAIT. The kernel's default of one minute is
// too short for a server that keeps computing or sends rarely: its responses would lose their NAT mapping. kube-proxy sets an hour
// for the whole host; here the timeout belongs to the nftables table and is removed with it.
const halfClosedTimeout = 3600

// installHalfClosedTimeout adds this rule to the tables of installRules, for every connection that this host tracks:
//
//	meta l4proto tcp ct timeout set <close_wait: 3600>
//
// Chains of type nat see only the first packet of a connection, so later packets cost nothing. These chains run before the DNAT
// chains, because a packet that is translated skips the remaining nat chains. A kernel without CONFIG_NF_CONNTRACK_TIMEOUT keeps its
// default timeout.
func installHalfClosedTimeout(conn *nftables.Conn, families ...nft.Family) error {
	const name = "half-closed"
	for _, family := range families {
		table := podsTable(family)
		conn.AddObj(&nftables.NamedObj{Table: table, Name: name, Type: nftables.ObjTypeCtTimeout, Obj: &expr.CtTimeout{
			L3Proto: uint16(family.Table), L4Proto: unix.IPPROTO_TCP, Policy: expr.CtStatePolicyTimeout{expr.CtStateTCPCLOSEWAIT: halfClosedTimeout},
		}})
		for hook, at := range map[string]*nftables.ChainHook{"from-elsewhere": nftables.ChainHookPrerouting, "from-here": nftables.ChainHookOutput} {
			chain := conn.AddChain(&nftables.Chain{
				Table: table, Name: hook, Type: nftables.ChainTypeNAT, Hooknum: at,
				Priority: new(*nftables.ChainPriorityNATDest - 1),
			})
			conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: []expr.Any{
				&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 1},
				&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte{unix.IPPROTO_TCP}},
				&expr.Objref{Type: int(nftables.ObjTypeCtTimeout), Name: name},
			}})
		}
	}
	err := conn.Flush()
	if err == nil || errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EOPNOTSUPP) {
		return nil
	}
	return fmt.Errorf("remember half-closed connections (nftables table %s): %w", TableName, err)
}
