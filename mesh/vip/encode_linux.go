package vip

import (
	"encoding/binary"
	"fmt"
	"math/bits"
	"net/netip"
	"slices"

	"github.com/google/nftables"
	"github.com/google/nftables/expr"

	"shoal/mesh/nft"
)

// Keys are concatenations whose fields are each padded to 4 bytes. Addresses and ports are in network byte order. An endpoint's index is in host
// byte order, because numgen writes it so.

const (
	indexBytes  = 4
	longestKey  = 48 // an IPv6 front and target, with the padding between them
	paddedBytes = 4  // the size of a protocol or a port
)

// frontBytes is the size of an encoded FrontKey.
func (k *kernelRuleset) frontBytes() int { return int(k.family.Bytes) + 2*paddedBytes }

func encodeFront(f FrontKey) []byte {
	key := append(make([]byte, 0, longestKey), f.Addr.AsSlice()...)
	key = append(key, byte(f.Protocol), 0, 0, 0)
	return append(binary.BigEndian.AppendUint16(key, f.Port), 0, 0)
}

func encodeTarget(t netip.AddrPort) []byte {
	return append(binary.BigEndian.AppendUint16(t.Addr().AsSlice(), t.Port()), 0, 0)
}

func encodeVerdict(v VerdictElement) nftables.SetElement {
	verdict := &expr.Verdict{Kind: expr.VerdictDrop}
	if !v.Verdict.Drop {
		verdict = &expr.Verdict{Kind: expr.VerdictGoto, Chain: v.Verdict.Chain.Name()}
	}
	return nftables.SetElement{Key: encodeFront(v.Key), VerdictData: verdict}
}

func encodeKey(k FrontKey) nftables.SetElement { return nftables.SetElement{Key: encodeFront(k)} }

func encodeEndpoint(e EndpointElement) nftables.SetElement {
	return nftables.SetElement{
		Key: append(encodeFront(e.Key.Front), nft.Uint32(e.Key.Index)...),
		Val: encodeTarget(e.Target),
	}
}

// encodeMemory pads a front as the rules pad the original destination: see padRegisters.
func encodeMemory(v VerdictElement) nftables.SetElement {
	element := encodeVerdict(v)
	element.Key = append(make([]byte, paddedBytes, longestKey), element.Key...)
	if v.Key.Addr.Is6() {
		element.Key = append(element.Key, 0, 0, 0, 0)
	}
	return element
}

// encodeSticky pads the target as the rules pad the remembered target: see padRegisters.
func encodeSticky(k StickyKey) nftables.SetElement {
	key := append(append(encodeFront(k.Front), 0, 0, 0, 0), encodeTarget(k.Target)...)
	if k.Target.Addr().Is4() {
		key = append(key, 0, 0, 0, 0)
	}
	return nftables.SetElement{Key: key}
}

func (k *kernelRuleset) decodeSticky(key []byte) (netip.AddrPort, error) {
	return k.decodeTarget(key[min(len(key), k.frontBytes()+paddedBytes):])
}

// encodeSource returns an element of an interval set, which needs both ends of every field, even of a single value.
func encodeSource(k SourceKey) nftables.SetElement {
	front := encodeFront(k.Front)
	return nftables.SetElement{
		Key: slices.Concat(front, k.Source.Addr().AsSlice()), KeyEnd: slices.Concat(front, lastAddress(k.Source).AsSlice()),
	}
}

func (k *kernelRuleset) decodeSource(key, end []byte) (netip.Prefix, error) {
	front, whole := k.frontBytes(), k.frontBytes()+int(k.family.Bytes)
	if len(key) < whole || len(end) < whole {
		return netip.Prefix{}, fmt.Errorf("range of %d and %d bytes is too short", len(key), len(end))
	}
	same := 0 // leading bits that both ends share
	for i := front; i < whole; i++ {
		equal := bits.LeadingZeros8(key[i] ^ end[i])
		same += equal
		if equal < 8 {
			break
		}
	}
	return netip.PrefixFrom(k.address(key[front:]), same), nil
}

// address decodes the address at the start of data, whose length the caller has checked.
func (k *kernelRuleset) address(data []byte) netip.Addr {
	address, _ := netip.AddrFromSlice(data[:k.family.Bytes])
	return address
}

func (k *kernelRuleset) decodeFront(key []byte) (FrontKey, error) {
	if len(key) < k.frontBytes() {
		return FrontKey{}, fmt.Errorf("key of %d bytes is too short", len(key))
	}
	rest := key[k.family.Bytes:]
	return FrontKey{Addr: k.address(key), Protocol: Protocol(rest[0]), Port: binary.BigEndian.Uint16(rest[paddedBytes:])}, nil
}

func (k *kernelRuleset) decodeTarget(data []byte) (netip.AddrPort, error) {
	if len(data) < int(k.family.Bytes)+paddedBytes {
		return netip.AddrPort{}, fmt.Errorf("target of %d bytes is too short", len(data))
	}
	return netip.AddrPortFrom(k.address(data), binary.BigEndian.Uint16(data[k.family.Bytes:])), nil
}

func nativeIndex(key []byte) uint32 { return binary.NativeEndian.Uint32(key) }

func bigUint32(data []byte) uint32 {
	if len(data) < 4 {
		return 0
	}
	return binary.BigEndian.Uint32(data)
}
