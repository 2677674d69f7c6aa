// Package hostcheck has what `peer setup` on a laptop and `peer check-host` on a host share: the host's report, and the test of the ports
// between hosts.
package hostcheck

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"shoal/internal/cidrs"
)

// Report describes a host that is not a peer yet.
type Report struct {
	Version string `json:"version"`
	// Address is the IP:PORT that the peer would advertise.
	Address string `json:"address"`
	// Ports are those that other peers must reach. A host behind NAT has none.
	Ports []Port `json:"ports,omitempty"`
	// Witness and BehindNAT are the flags of `peer join`.
	Witness   bool `json:"witness,omitempty"`
	BehindNAT bool `json:"behindNAT,omitempty"`
	// Problems would keep the peer from starting.
	Problems []string `json:"problems,omitempty"`
	// InUse are those of the Ports, and of the TCP ports 80 and 443, that another process has bound.
	InUse []Port `json:"inUse,omitempty"`
	// Firewall says how the host's firewall drops pod traffic.
	Firewall string `json:"firewall,omitempty"`
	// For 0.7: its client offers to fix the firewall only if Remedy is set.
	Remedy string `json:"remedy,omitempty"`
	// PodCIDR and ServiceCIDR are those of the host's flags, or the defaults. Uses are what they must not collide with.
	PodCIDR     netip.Prefix   `json:"podCIDR,omitzero"`
	ServiceCIDR netip.Prefix   `json:"serviceCIDR,omitzero"`
	IPv6CIDRs   []netip.Prefix `json:"ipv6CIDRs,omitempty"`
	Uses        []cidrs.Use    `json:"uses,omitempty"`
}

// Port is a port of a host, written as tcp/IP:PORT or udp/IP:PORT.
type Port string

// NewPort names a port.
func NewPort(network string, address netip.AddrPort) Port {
	return Port(network + "/" + address.String())
}

// Split returns the network and the address.
func (p Port) Split() (network string, address netip.AddrPort) {
	network, text, _ := strings.Cut(string(p), "/")
	address, _ = netip.ParseAddrPort(text) // an invalid address fails where it is used
	return network, address
}

// Name is the port as firewall rules name it, such as "TCP 7443".
func (p Port) Name() string {
	network, address := p.Split()
	return fmt.Sprint(strings.ToUpper(network), " ", address.Port())
}

// The datagrams of the UDP test. The response is no larger than the request and is not one, so the port neither amplifies nor loops.
const (
	ping = "shoal-port-check?"
	pong = "shoal-port-check!"
)

// Listen responds to Unreachable on the port's number until the result is closed. It binds all addresses, because an advertised address may
// be that of a 1:1 NAT.
func Listen(p Port) (io.Closer, error) {
	network, address := p.Split()
	local := fmt.Sprint(":", address.Port())
	if network == "tcp" {
		return net.Listen(network, local) // the kernel completes the handshakes
	}
	conn, err := net.ListenPacket(network, local)
	if err != nil {
		return nil, err
	}
	go func() {
		for buffer := make([]byte, len(ping)+1); ; {
			n, from, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			if string(buffer[:n]) == ping {
				_, _ = conn.WriteTo([]byte(pong), from) // the sender retries
			}
		}
	}()
	return conn, nil
}

// Unreachable tries all ports until they respond or ctx ends, and returns those that never responded.
func Unreachable(ctx context.Context, ports []Port) []Port {
	closed := slices.Clone(ports)
	var all sync.WaitGroup
	for i, port := range ports {
		all.Go(func() {
			for ctx.Err() == nil {
				attempt, cancel := context.WithTimeout(ctx, attemptTime)
				if responds(attempt, port) {
					cancel()
					closed[i] = ""
					return
				}
				<-attempt.Done()
				cancel()
			}
		})
	}
	all.Wait()
	return slices.DeleteFunc(closed, func(p Port) bool { return p == "" })
}

// attemptTime covers a round trip between continents.
const attemptTime = 700 * time.Millisecond

func responds(ctx context.Context, p Port) bool {
	network, address := p.Split()
	if network == "tcp" {
		conn, err := new(net.Dialer).DialContext(ctx, network, address.String())
		return err == nil && conn.Close() == nil
	}
	// The socket is not connected, because a host with several addresses may respond from another one.
	conn, err := net.ListenUDP(network, nil)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	if _, err := conn.WriteToUDPAddrPort([]byte(ping), address); err != nil {
		return false
	}
	buffer := make([]byte, len(pong)+1)
	n, err := conn.Read(buffer)
	return err == nil && string(buffer[:n]) == pong
}
