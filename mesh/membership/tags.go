package membership

import (
	"net/netip"
	"strconv"

	"shoal/internal/rules/protocol"
)

// Tags are the metadata that a peer gossips about itself. Their encoding must fit into 512 bytes, and every change goes to all peers.
type Tags struct {
	Zone          string // topology.kubernetes.io/zone
	Version       string // of the peer's binary
	WireGuardPort uint16 // UDP port of its tunnel
	WireGuardKey  string // public key of its tunnel, base64
	Witness       bool   // it only votes
	Announces     bool   // it can announce LoadBalancer IPs of its own address's IP family
	Both          bool   // it also has an address of the other IP family
	MTU           uint16 // of the link that has its address; 0 if unknown
	Registry      bool   // it stores blobs of the cluster's registry, and can pull from it
	Bare          bool   // it has had no replica of a shard since it started
	API           APIClaim

	// Level is the peer's protocol level; 0 if it announces none. [Levels] has those of all members.
	Level protocol.Level

	// Local is the peer port of a peer behind NAT, in its own network. Direct are the other such peers whose port it reaches without a relay, and
	// Tunnels those of them whose tunnel packets arrive directly.
	Local           netip.AddrPort
	Direct, Tunnels PeerSet
	// Distance is its round trip to a majority of the peers, in milliseconds. Near are the peers that are not far from it, and is empty if
	// Distance is Nearby.
	Distance uint16
	Near     PeerSet
}

// APIClaim is a peer's part in the choice of the holder of the API address. The zero value takes no part.
type APIClaim struct {
	Address string // the API address, if the peer can announce it
	Ready   bool   // its API is ready
	Holds   bool   // it announces the address now
}

const (
	tagName, tagZone, tagVersion      = "name", "zone", "version"
	tagWireGuardPort, tagWireGuardKey = "wgport", "wgkey"
	tagWitness, tagAnnounces, tagMTU  = "witness", "announces", "mtu"
	tagBoth, tagBare                  = "both", "bare"
	tagRegistry                       = "registry"
	tagAPI, tagAPIReady, tagAPIHolds  = "api", "apiready", "apiholds"
	tagLocal, tagDirect, tagTunnels   = "local", "direct", "tunnels"
	tagDistance, tagNear              = "rtt", "near"
	tagLevel                          = "lv"
)

func (t Tags) encode(name string) map[string]string {
	tags := map[string]string{tagName: name}
	for key, value := range map[string]string{
		tagZone: t.Zone, tagVersion: t.Version, tagWireGuardKey: t.WireGuardKey, tagAPI: t.API.Address,
		tagDirect: string(t.Direct), tagTunnels: string(t.Tunnels), tagNear: string(t.Near),
	} {
		if value != "" {
			tags[key] = value
		}
	}
	if t.Local.IsValid() {
		tags[tagLocal] = t.Local.String()
	}
	for key, number := range map[string]uint16{tagWireGuardPort: t.WireGuardPort, tagMTU: t.MTU, tagDistance: t.Distance, tagLevel: uint16(t.Level)} {
		if number != 0 {
			tags[key] = strconv.Itoa(int(number))
		}
	}
	for key, is := range map[string]bool{
		tagWitness: t.Witness, tagAnnounces: t.Announces, tagBoth: t.Both, tagBare: t.Bare,
		tagAPIReady: t.API.Ready, tagAPIHolds: t.API.Holds, tagRegistry: t.Registry,
	} {
		if is {
			tags[key] = "true"
		}
	}
	return tags
}

func decodeTags(tags map[string]string) Tags {
	number := func(key string) uint16 {
		n, err := strconv.ParseUint(tags[key], 10, 16)
		if err != nil { // absent, or from a release that uses the tag differently
			return 0
		}
		return uint16(n)
	}
	local, _ := netip.ParseAddrPort(tags[tagLocal]) // invalid if it is absent
	return Tags{
		Local: local, Direct: PeerSet(tags[tagDirect]), Tunnels: PeerSet(tags[tagTunnels]),
		Distance: number(tagDistance), Near: PeerSet(tags[tagNear]),
		Zone: tags[tagZone], Version: tags[tagVersion], Level: protocol.Level(number(tagLevel)),
		WireGuardPort: number(tagWireGuardPort), MTU: number(tagMTU), WireGuardKey: tags[tagWireGuardKey],
		Witness: tags[tagWitness] == "true", Announces: tags[tagAnnounces] == "true", Both: tags[tagBoth] == "true",
		Bare: tags[tagBare] == "true", Registry: tags[tagRegistry] == "true",
		API: APIClaim{Address: tags[tagAPI], Ready: tags[tagAPIReady] == "true", Holds: tags[tagAPIHolds] == "true"},
	}
}
