// Package netcheck tests a node's pod network with real packets, which pass the host's firewall, routes and tunnel as those of pods do.
//
// A check creates two network namespaces. The pod is connected like any pod, at the first address of the node's pod CIDR, which the pool never
// assigns and no network policy selects. The client stands for a machine outside the cluster. Only file descriptors refer to the namespaces, so the
// kernel removes them and their links if the process is killed.
//
// A probe that involves another machine fails only if a control from the host's own namespace shows that the machine is up.
package netcheck

import (
	"net/netip"
	"time"

	"shoal/mesh/podnet"
	"shoal/mesh/tunnel"
	"shoal/mesh/vip"
)

// Host is the node under test, in the network namespace of the process.
type Host struct {
	Pods   *podnet.Network
	Proxy  *vip.Proxy
	Tunnel interface{ Status() (tunnel.Status, error) }
	// Gateway says that the node serves Ingresses.
	Gateway bool
	// Interval is the time between the attempts of a probe; 0 means 200 ms. Probes count attempts instead of time, so a stalled process fails none.
	Interval time.Duration
}

// Targets are what a check sends packets to.
type Targets struct {
	// DNS is the pods' resolver, which must resolve the fully qualified Name.
	DNS  netip.AddrPort
	Name string
	// API is the cluster IP of the kubernetes Service, and APIServers are some of its endpoints.
	API        netip.AddrPort
	APIServers []netip.AddrPort
	// OwnAPI is this node's endpoint of that Service, if it has one.
	OwnAPI netip.AddrPort
	Nodes  []Node
}

// Node is another node.
type Node struct {
	Name   string
	PeerID string
	// Address is the node's own address in its pod CIDR. Its kernel responds there, whichever version of Shoal it runs.
	Address netip.Addr
	// PeerPort accepts connections while the node is up. It is invalid for a node behind NAT.
	PeerPort netip.AddrPort
}

// How many attempts a probe makes, and how many a control or a repetition makes.
const (
	attempts    = 15
	fewAttempts = 5
)

const firewallFix = "allow pod traffic in the host's firewall with `sudo peer fix-firewall` on the node"
