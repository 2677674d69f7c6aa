package node

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/mesh/vip"
	"shoal/peer/state/records"
)

// sshPort is never given to a Service, even while no process listens on it: sshd may be restarting, or be socket-activated.
const sshPort = 22

// hostPorts finds the ports on this node's addresses that are unavailable to LoadBalancer Services, for placement.HostPortsAnnotation. The
// nftables rules never take a port from a listening process, whatever the annotation says. The annotation only informs the assignment of
// addresses to Services.
type hostPorts struct {
	proc      string // replaces /proc; "" is the host's
	addresses []netip.Addr
	own       []string // the peer's own ports, and others that are always reserved
	pods      func() []vip.HostPort

	looked time.Time
	seen   map[string]bool // in the last scan
	lasting
}

// lasting is the set of ports that processes hold across consecutive scans.
type lasting map[string]bool

// firstNodePort is the lowest port that scans ignore: from there on, ports are node ports or clients' ephemeral ports.
const firstNodePort = 30000

func portName(protocol string, port int) string { return protocol + "/" + strconv.Itoa(port) }

// taken lists the ports, sorted.
func (h *hostPorts) taken(now time.Time) (string, error) {
	if h.looked.IsZero() || now.Sub(h.looked) >= statusInterval {
		seen, err := h.look()
		if err != nil {
			return "", fmt.Errorf("reading which ports the host uses: %w", err)
		}
		if h.looked.IsZero() {
			h.seen, h.lasting = seen, seen
		}
		h.lasting = h.settle(h.seen, seen)
		h.looked, h.seen = now, seen
	}
	all := slices.Concat(slices.Collect(maps.Keys(h.lasting)), h.own)
	for _, port := range h.pods() {
		if h.elsewhere(port) || port.Shared && port.Protocol == corev1.ProtocolUDP {
			continue // the gateway yields its UDP ports to any other user
		}
		all = append(all, portName(strings.ToLower(string(cmp.Or(port.Protocol, corev1.ProtocolTCP))), int(port.Port)))
	}
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ","), nil
}

// elsewhere reports whether a host port is bound to an address that is not one of the node's.
func (h *hostPorts) elsewhere(port vip.HostPort) bool {
	return port.HostIP.IsValid() && !port.HostIP.IsUnspecified() && !slices.Contains(h.addresses, port.HostIP)
}

// gateway lists the ports that reach this node's gateway, in the format of records.GatewayPortsAnnotation: the gateway's ports that no
// other pod and no host process uses.
func (h *hostPorts) gateway() string {
	others := map[uint16]bool{}
	var wanted []vip.HostPort
	for _, port := range h.pods() {
		switch {
		case h.elsewhere(port), port.Protocol == corev1.ProtocolUDP: // UDP is HTTP/3, on the same port number as TCP
		case port.Shared:
			wanted = append(wanted, port)
		default:
			others[port.Port] = true
		}
	}
	slices.SortFunc(wanted, func(a, b vip.HostPort) int { return cmp.Or(a.PodIP.Compare(b.PodIP), cmp.Compare(a.Port, b.Port)) })
	var served []string
	for _, port := range wanted {
		if !others[port.Port] && !h.lasting[portName("tcp", int(port.Port))] {
			served = append(served, records.GatewayPort(int(port.Port), port.PodIP))
		}
	}
	return strings.Join(served, ",")
}

// settle adds or removes a port only when two consecutive scans agree. DNS resolvers, for example, use a new port for each query, and each
// change of the set costs a write.
func (l lasting) settle(before, now map[string]bool) lasting {
	next := lasting{}
	for _, ports := range []map[string]bool{l, before, now} {
		for port := range ports {
			if before[port] && now[port] || l[port] && (before[port] || now[port]) {
				next[port] = true
			}
		}
	}
	return next
}

// look scans for the ports of sockets that listen on the node's addresses or on the wildcard address.
func (h *hostPorts) look() (map[string]bool, error) {
	ports := map[string]bool{}
	for _, protocol := range []string{"tcp", "udp"} {
		sockets, err := waitingSockets(h.proc, protocol)
		if err != nil {
			return nil, err
		}
		for _, at := range sockets {
			if at.Port() < firstNodePort && (slices.Contains(h.addresses, at.Addr()) || at.Addr().IsUnspecified()) {
				ports[portName(protocol, int(at.Port()))] = true
			}
		}
	}
	return ports, nil
}
