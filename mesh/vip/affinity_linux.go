package vip

import (
	"time"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"
)

// With session affinity, a client returns to its previous target. The rules that record the target are here; addChain has those that read it.

// addAffinityChain adds a chain that records a client's target. It loads source and destination in one expression, and then overwrites the
// destination with the original one: see padRegisters.
func (k *kernelRuleset) addAffinityChain(c Chain) {
	addresses := &expr.Payload{DestRegister: k.reg.source, Base: expr.PayloadBaseNetworkHeader, Offset: k.family.Source, Len: 2 * k.family.Bytes}
	k.addRule(k.conn.AddChain(k.chain(c)),
		[]expr.Any{addresses}, k.loadOriginalFront(),
		k.family.Load(k.reg.target, k.family.Destination), loadPort(k.reg.targetPort),
		[]expr.Any{k.affinityOperation(unix.NFT_DYNSET_OP_UPDATE, k.reg.target, time.Duration(c.Affinity)*time.Second)})
}

func (k *kernelRuleset) affinityOperation(operation, target uint32, timeout time.Duration) expr.Any {
	return &expr.Dynset{
		SrcRegKey: k.reg.source, SrcRegData: target, SetID: k.maps.affinity.ID, SetName: k.maps.affinity.Name, Operation: operation, Timeout: timeout,
	}
}

// The sizes for padRegisters, in bytes.
const longPad, shortPad = 16, 8

// padRegisters fills registers with zeros. The first 4 bytes remain, and later expressions overwrite the rest.
//
// This works around the nft tool, which treats map results and conntrack's original address as 0 bytes long, and fails an assertion when they are
// part of a key. It does not notice a value that is written into a longer one that begins earlier. An IPv6 address needs a second fill.
func (k *kernelRuleset) padRegisters(register uint32, first, second int) []expr.Any {
	fills := []expr.Any{&expr.Immediate{Register: register, Data: make([]byte, first)}}
	if k.family.Table == nftables.TableFamilyIPv6 {
		fills = append(fills, &expr.Immediate{Register: register + uint32(first)/4, Data: make([]byte, second)})
	}
	return fills
}
