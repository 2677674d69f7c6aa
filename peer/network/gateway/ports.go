package gateway

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/atomicfile"
	"shoal/mesh/gateway/table"
	"shoal/mesh/vip"
)

// front is a port that clients connect to: at the node's addresses or, if At is set, at a Gateway's dedicated addresses
// (table.Listener.At).
type front struct {
	At   string
	Port int
	UDP  bool
}

func frontOf(l table.Listener) front { return front{l.At, l.Port, l.Protocol == table.UDP} }

const udpSuffix = "/udp"

// MarshalText writes "80", "10.9.0.1:80", "[2001:db8::1]:80" or "10.9.0.1:53/udp", for the keys of the state file.
func (f front) MarshalText() ([]byte, error) {
	text := strconv.Itoa(f.Port)
	if f.At != "" {
		text = net.JoinHostPort(f.At, text)
	}
	if f.UDP {
		text += udpSuffix
	}
	return []byte(text), nil
}

// UnmarshalText reverses MarshalText.
func (f *front) UnmarshalText(text []byte) (err error) {
	var port string
	port, f.UDP = strings.CutSuffix(string(text), udpSuffix)
	if at, number, err := net.SplitHostPort(port); err == nil {
		f.At, port = at, number
	}
	f.Port, err = strconv.Atoi(port)
	return err
}

func (f front) compare(o front) int {
	a, _ := f.MarshalText() // it cannot fail
	b, _ := o.MarshalText()
	return bytes.Compare(a, b)
}

// ports maps client ports to the internal ports of the gateway process. The process listens on internal ports at the node's
// addresses in the pod network. If it bound the client ports itself, a host process that needs one of them could no longer start.
type ports struct {
	inner []netip.Addr // the node's addresses in the pod network, one per IP family
	// direct are host addresses at which the process binds the client ports itself. unbound are the ports where that failed.
	direct  []netip.Addr
	unbound map[int]bool
	file    string
	// floating are the pool addresses of the Ingresses, which lead to the same listeners as the node's addresses.
	floating []string
	// internal has the internal port for each client port.
	internal map[front]int
	// http3 are the client ports that are also forwarded for UDP, to the same internal port.
	http3 map[front]bool
	// udpFree reports whether the UDP port of that number is available for HTTP/3.
	udpFree func(front) bool
	// saved is the content of file. savedHTTP3 and savedFloating are the contents of further files.
	savedFloating []string
	saved         map[front]int
	savedHTTP3    map[front]bool
	// reported are the host ports that were last passed to the Service proxy.
	reported []vip.HostPort
	// The versions of Config.Balancers and Config.Addresses that the last compilation used.
	balancersVersion, addressesVersion int
}

const firstInternal, lastInternal = vip.FirstGatewayPort, vip.LastGatewayPort

// choose assigns an internal port to the client port of each listener. Existing assignments stay.
func (p *ports) choose(listeners []table.Listener) {
	wanted := map[front]int{}
	for _, l := range listeners {
		wanted[frontOf(l)] = p.internal[frontOf(l)]
	}
	for _, f := range slices.SortedFunc(maps.Keys(wanted), front.compare) {
		if wanted[f] == 0 {
			wanted[f] = p.free(f.Port, wanted)
		}
	}
	p.internal = wanted
	p.http3 = p.forHTTP3(listeners)
}

// forHTTP3 returns the ports of HTTPS listeners that are free for UDP. HTTP/3 is only an optimization, so any other user of the
// port has priority.
func (p *ports) forHTTP3(listeners []table.Listener) map[front]bool {
	found := map[front]bool{}
	for _, l := range listeners {
		if f := frontOf(l); l.Protocol == table.HTTPS && p.internal[f] != 0 && p.udpFree(f) {
			found[f] = true
		}
	}
	return found
}

// http3PortTaken reports whether another user has taken one of the UDP ports of HTTP/3 since they were chosen.
func (p *ports) http3PortTaken() bool {
	for f := range p.http3 {
		if !p.udpFree(f) {
			return true
		}
	}
	return false
}

// free finds an unused internal port. It prefers one that is derived from the client port, such as 20080 for 80.
func (p *ports) free(port int, used map[front]int) int {
	size := lastInternal - firstInternal + 1
	for n := range size {
		own := firstInternal + (port+n)%size
		if slices.Contains(slices.Collect(maps.Values(used)), own) {
			continue
		}
		if !slices.ContainsFunc(p.inner, func(at netip.Addr) bool { return inUse(netip.AddrPortFrom(at, uint16(own))) }) {
			return own // if binding fails for another reason, the process reports that
		}
	}
	return firstInternal + port%size
}

func inUse(address netip.AddrPort) bool {
	listener, err := net.Listen("tcp", address.String())
	if err == nil {
		listener.Close()
	}
	return errors.Is(err, syscall.EADDRINUSE)
}

// addressPair maps an address that clients use to an address of the gateway process in the same IP family.
type addressPair struct {
	at    netip.Addr // the zero value means all of the node's addresses
	inner netip.Addr
}

func (p *ports) addressPairs(f front) []addressPair {
	var all []addressPair
	for _, inner := range p.inner {
		if f.At == "" {
			all = append(all, addressPair{inner: inner})
			continue
		}
		for text := range strings.SplitSeq(f.At, ",") {
			if at, err := netip.ParseAddr(text); err == nil && at.Is6() == inner.Is6() {
				all = append(all, addressPair{at, inner})
			}
		}
	}
	return all
}

// bind sets the addresses that each listener binds, and drops the listeners that have no address or internal port.
func (p *ports) bind(t table.Table) table.Table {
	var bound []table.Listener
	for _, l := range t.Listeners {
		l.Bind = nil
		for _, pair := range p.addressPairs(frontOf(l)) {
			l.Bind = append(l.Bind, netip.AddrPortFrom(pair.inner, uint16(p.internal[frontOf(l)])).String())
		}
		for _, address := range p.direct {
			if l.At == "" {
				l.Bind = append(l.Bind, netip.AddrPortFrom(address, uint16(l.Port)).String())
			}
		}
		if len(l.Bind) > 0 && p.internal[frontOf(l)] != 0 {
			l.HTTP3 = l.Protocol == table.HTTPS && p.http3[frontOf(l)]
			bound = append(bound, l)
		}
	}
	t.Listeners = bound
	return t
}

// BindError has the addresses that the gateway process could not bind, each with the reason.
type BindError map[string]string

func (e BindError) Error() string {
	var all []string
	for address, reason := range e {
		all = append(all, address+": "+reason)
	}
	return "the gateway cannot listen at " + strings.Join(all, ", ")
}

// avoid releases the internal ports that the process could not bind, so that the next choose assigns them again. It also records
// the failures at direct addresses.
func (p *ports) avoid(failed BindError) {
	p.unbound = map[int]bool{}
	for text := range failed {
		if address, err := netip.ParseAddrPort(text); err == nil && slices.Contains(p.direct, address.Addr()) {
			p.unbound[int(address.Port())] = true
		}
	}
	maps.DeleteFunc(p.internal, func(f front, own int) bool {
		return slices.ContainsFunc(p.addressPairs(f), func(pair addressPair) bool {
			return failed[netip.AddrPortFrom(pair.inner, uint16(own)).String()] != ""
		})
	})
}

// fronts returns the mapping as host ports for the Service proxy.
func (p *ports) fronts() []vip.HostPort {
	var fronts []vip.HostPort
	for _, f := range slices.SortedFunc(maps.Keys(p.internal), front.compare) {
		protocol := corev1.ProtocolTCP
		if f.UDP {
			protocol = corev1.ProtocolUDP
		}
		pairs := p.addressPairs(f)
		if f.At == "" && len(p.floating) > 0 {
			pairs = append(pairs, p.addressPairs(front{At: strings.Join(p.floating, ",")})...)
		}
		for _, pair := range pairs {
			hostPort := vip.HostPort{HostIP: pair.at, Port: uint16(f.Port), Protocol: protocol, PodIP: pair.inner, PodPort: uint16(p.internal[f]),
				Shared: !pair.at.IsValid(), Pooled: pair.at.IsValid()}
			fronts = append(fronts, hostPort)
			if p.http3[f] {
				hostPort.Protocol = corev1.ProtocolUDP
				fronts = append(fronts, hostPort)
			}
		}
		if len(p.direct) > 0 && f.At == "" && !p.unbound[f.Port] { // creates no rule, but the Node reports the port
			fronts = append(fronts, vip.HostPort{Port: uint16(f.Port), Protocol: protocol, PodIP: p.direct[0], PodPort: uint16(f.Port), Shared: true})
		}
	}
	return fronts
}

// load reads the mapping that the previous peer process saved.
func (p *ports) load() error {
	err := errors.Join(readJSON(p.file, &p.internal), readJSON(p.file+http3Suffix, &p.http3), readJSON(p.file+floatingSuffix, &p.floating))
	p.savedFloating = p.floating
	p.saved = maps.Clone(p.internal)
	p.savedHTTP3 = maps.Clone(p.http3)
	return err
}

const http3Suffix, floatingSuffix = ".udp", ".floating"

func readJSON(file string, into any) error {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	if err := json.Unmarshal(text, into); err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return nil
}

// save writes the mapping, and reports whether the internal ports have changed. Write errors are ignored: without the files, the
// ports only close briefly when the peer restarts.
func (p *ports) save() (changed bool) {
	if !maps.Equal(p.http3, p.savedHTTP3) {
		p.savedHTTP3 = maps.Clone(p.http3)
		writeJSON(p.file+http3Suffix, p.http3)
	}
	if !slices.Equal(p.floating, p.savedFloating) {
		p.savedFloating = p.floating
		writeJSON(p.file+floatingSuffix, p.floating)
	}
	if maps.Equal(p.internal, p.saved) {
		return false
	}
	p.saved = maps.Clone(p.internal)
	writeJSON(p.file, p.internal)
	return true
}

func writeJSON(file string, value any) {
	if text, err := json.Marshal(value); err == nil {
		_ = atomicfile.Write(file, text, atomicfile.Volatile)
	}
}
