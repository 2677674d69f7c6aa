package vip

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"shoal/mesh/nft"
)

// hostsTable has one rule. It is a separate table because nodes change rarely, and independently of Services:
//
//	nat postrouting srcnat: ip daddr PODS snat to ip saddr map @hosts
//
// Traffic that this node only relays between two nodes behind NAT keeps its source, because their tunnel accepts no other. Network policies are
// evaluated before this rule, so they see the addresses of the pod network.
func (k *kernelRuleset) hostsTable() *nftables.Table {
	return &nftables.Table{Name: hostsTable, Family: k.family.Table}
}

func (k *kernelRuleset) hostsMap() *nftables.Set {
	return &nftables.Set{Table: k.hostsTable(), ID: 1, Name: "hosts", IsMap: true, KeyType: k.family.Address, DataType: k.family.Address}
}

func (k *kernelRuleset) stageHosts(snat map[netip.Addr]netip.Addr) error {
	return nft.InChunks(k.conn.SetAddElements, k.hostsMap(), slices.Collect(maps.Keys(snat)), func(from netip.Addr) nftables.SetElement {
		return nftables.SetElement{Key: from.AsSlice(), Val: snat[from].AsSlice()}
	})
}

// AddHostSNAT implements Ruleset.
func (k *kernelRuleset) AddHostSNAT(_ context.Context, more map[netip.Addr]netip.Addr) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	if err := k.stageHosts(more); err != nil {
		return err
	}
	if err := k.conn.Flush(); err != nil {
		return fmt.Errorf("add to nftables table %s: %w", hostsTable, err)
	}
	return nil
}

// SetHostSNAT replaces the table.
func (k *kernelRuleset) SetHostSNAT(_ context.Context, pods netip.Prefix, snat map[netip.Addr]netip.Addr) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	table := k.hostsTable()
	k.conn.AddTable(table)
	k.conn.DelTable(table) // add, delete and add replaces the table atomically, whether or not it exists
	k.conn.AddTable(table)
	hosts := k.hostsMap()
	if err := k.conn.AddSet(hosts, nil); err != nil {
		return err
	}
	if err := k.stageHosts(snat); err != nil {
		return err
	}
	chain := k.conn.AddChain(&nftables.Chain{
		Table: table, Name: "postrouting", Type: nftables.ChainTypeNAT, Hooknum: nftables.ChainHookPostrouting,
		Priority: nftables.ChainPriorityNATSource,
	})
	source := uint32(unix.NFT_REG32_00)
	k.conn.AddRule(&nftables.Rule{Table: table, Chain: chain, Exprs: slices.Concat(
		k.family.InPrefix(k.family.Destination, pods, expr.CmpOpEq), k.family.Load(source, k.family.Source), []expr.Any{
			&expr.Lookup{SourceRegister: source, DestRegister: source, IsDestRegSet: true, SetID: hosts.ID, SetName: hosts.Name},
			&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(k.family.Table), RegAddrMin: source},
		},
	)})
	if err := k.conn.Flush(); err != nil {
		return fmt.Errorf("replace nftables table %s: %w", table.Name, err)
	}
	k.hostsInstalled = true
	return nil
}
