package node

import (
	"cmp"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/mesh/loopback"
	"shoal/mesh/vip"
)

// peerLoopbackPorts are the kubelet's health port and kube-proxy's metrics port, which the peer serves on 127.0.0.1.
var peerLoopbackPorts = []uint16{10248, 10249}

// loopbackPorts serves pods' host ports on the loopback addresses, which nftables cannot. The nil value, of a simulated node, does nothing.
type loopbackPorts struct {
	mu     sync.Mutex
	open   map[loopback.Port]openPort
	closed bool
}

type openPort struct {
	io.Closer
	pod types.UID
}

// set replaces a pod's ports. It returns the problems of those that name a loopback hostIP. A port without a hostIP is served on loopback only
// if that is free.
func (l *loopbackPorts) set(pod types.UID, ports []vip.HostPort, reserved []uint16) (problems []string) {
	if l == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closeIf(func(_ loopback.Port, open openPort) bool { return open.pod == pod })
	for _, port := range ports {
		address, explicit := port.HostIP, port.HostIP.IsLoopback()
		if !address.IsValid() || address.IsUnspecified() {
			address = loopback.For(port.PodIP)
		}
		network := strings.ToLower(string(cmp.Or(port.Protocol, corev1.ProtocolTCP)))
		at := loopback.Port{Network: network, Address: netip.AddrPortFrom(address, port.Port)}
		if l.closed || !address.IsLoopback() || l.open[at].pod == pod { // a dual-stack pod has each port twice
			continue
		}
		l.closeIf(func(other loopback.Port, _ openPort) bool { return other == at }) // held by a finished pod: the scheduler has reassigned the port
		var closer io.Closer
		err := fmt.Errorf("port %d is reserved for the node", port.Port)
		if !slices.Contains(reserved, port.Port) && !slices.Contains(peerLoopbackPorts, port.Port) {
			closer, err = loopback.Forward(at, netip.AddrPortFrom(port.PodIP, port.PodPort))
		}
		if err == nil {
			l.open[at] = openPort{closer, pod}
		} else if explicit {
			problems = append(problems, fmt.Sprintf("hostPort %s does not reach the pod: %v", at.Address, err))
		}
	}
	return problems
}

func (l *loopbackPorts) closeIf(matches func(loopback.Port, openPort) bool) {
	for at, open := range l.open {
		if matches(at, open) {
			_ = open.Close() // it stops listening in any case
			delete(l.open, at)
		}
	}
}

// close frees all ports for the next peer on this host.
func (l *loopbackPorts) close() {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.closeIf(func(loopback.Port, openPort) bool { return true })
}
