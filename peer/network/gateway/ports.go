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

// front is a port that clients use: of the node's addresses, or, with At, of those that a Gateway has for itself (table.Listener.At).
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

// ports are those of the node's addresses that lead to the program. It listens at the node's addresses in the pod network, and on ports of its own:
// on the others a program of the host could not start any more.
type ports struct {
	inner []netip.Addr // one for each IP version
	// direct are addresses of the host at which the program listens on the clients' own ports. unbound are the ports where that has failed.
	direct  []netip.Addr
	unbound map[int]bool
	file    string
	// led has the program's port for each that clients use.
	led map[front]int
	// datagrams are those that lead to the same port by UDP, too, for HTTP/3.
	datagrams map[front]bool
	// unused reports whether nobody else has a port by UDP.
	unused func(front) bool
	// saved is what the file says, savedDatagrams the one beside it, which peers of older versions do not know.
	saved          map[front]int
	savedDatagrams map[front]bool
	// reported are the fronts of which the peer was told last.
	reported []vip.HostPort
	// The versions of the Services, and of the addresses of Gateways, that were looked at last.
	balancersAt, addressesAt int
}

const firstOwn, lastOwn = vip.FirstGatewayPort, vip.LastGatewayPort

// choose gives each port that the listeners want one of the program's.
func (p *ports) choose(listeners []table.Listener) {
	wanted := map[front]int{}
	for _, l := range listeners {
		wanted[frontOf(l)] = p.led[frontOf(l)]
	}
	for _, f := range slices.SortedFunc(maps.Keys(wanted), front.compare) {
		if wanted[f] == 0 {
			wanted[f] = p.free(f.Port, wanted)
		}
	}
	p.led = wanted
	p.datagrams = p.forHTTP3(listeners)
}

// forHTTP3 are the ports of HTTPS listeners that nobody else has by UDP: what others do there goes before a faster way to the same pages.
func (p *ports) forHTTP3(listeners []table.Listener) map[front]bool {
	found := map[front]bool{}
	for _, l := range listeners {
		if f := frontOf(l); l.Protocol == table.HTTPS && p.led[f] != 0 && p.unused(f) {
			found[f] = true
		}
	}
	return found
}

// othersCame reports whether somebody else has one of the ports of HTTP/3 by now.
func (p *ports) othersCame() bool {
	for f := range p.datagrams {
		if !p.unused(f) {
			return true
		}
	}
	return false
}

// free finds a port for the program: 20080 for 80, as long as nobody has it.
func (p *ports) free(port int, used map[front]int) int {
	size := lastOwn - firstOwn + 1
	for n := range size {
		own := firstOwn + (port+n)%size
		if slices.Contains(slices.Collect(maps.Values(used)), own) {
			continue
		}
		if !slices.ContainsFunc(p.inner, func(at netip.Addr) bool { return inUse(netip.AddrPortFrom(at, uint16(own))) }) {
			return own // if it cannot be had for another reason, the program will say so
		}
	}
	return firstOwn + port%size
}

func inUse(address netip.AddrPort) bool {
	listener, err := net.Listen("tcp", address.String())
	if err == nil {
		listener.Close()
	}
	return errors.Is(err, syscall.EADDRINUSE)
}

// way leads an address that clients use to one of the program, of the same IP version.
type way struct {
	at    netip.Addr // invalid: all the node's
	inner netip.Addr
}

func (p *ports) ways(f front) []way {
	var all []way
	for _, inner := range p.inner {
		if f.At == "" {
			all = append(all, way{inner: inner})
			continue
		}
		for text := range strings.SplitSeq(f.At, ",") {
			if at, err := netip.ParseAddr(text); err == nil && at.Is6() == inner.Is6() {
				all = append(all, way{at, inner})
			}
		}
	}
	return all
}

// bind gives the listeners their addresses. Those whose port is not served are left out.
func (p *ports) bind(t table.Table) table.Table {
	var bound []table.Listener
	for _, l := range t.Listeners {
		l.Bind = nil
		for _, way := range p.ways(frontOf(l)) {
			l.Bind = append(l.Bind, netip.AddrPortFrom(way.inner, uint16(p.led[frontOf(l)])).String())
		}
		for _, address := range p.direct {
			if l.At == "" {
				l.Bind = append(l.Bind, netip.AddrPortFrom(address, uint16(l.Port)).String())
			}
		}
		if len(l.Bind) > 0 && p.led[frontOf(l)] != 0 {
			l.HTTP3 = l.Protocol == table.HTTPS && p.datagrams[frontOf(l)]
			bound = append(bound, l)
		}
	}
	t.Listeners = bound
	return t
}

// BindError has the addresses at which the program cannot listen, with the reason.
type BindError map[string]string

func (e BindError) Error() string {
	var all []string
	for address, reason := range e {
		all = append(all, address+": "+reason)
	}
	return "the gateway cannot listen at " + strings.Join(all, ", ")
}

// avoid gives ports up at which the program cannot listen; they get others the next time.
func (p *ports) avoid(failed BindError) {
	p.unbound = map[int]bool{}
	for text := range failed {
		if address, err := netip.ParseAddrPort(text); err == nil && slices.Contains(p.direct, address.Addr()) {
			p.unbound[int(address.Port())] = true
		}
	}
	maps.DeleteFunc(p.led, func(f front, own int) bool {
		return slices.ContainsFunc(p.ways(f), func(w way) bool { return failed[netip.AddrPortFrom(w.inner, uint16(own)).String()] != "" })
	})
}

// fronts lead clients to the program.
func (p *ports) fronts() []vip.HostPort {
	var fronts []vip.HostPort
	for _, f := range slices.SortedFunc(maps.Keys(p.led), front.compare) {
		protocol := corev1.ProtocolTCP
		if f.UDP {
			protocol = corev1.ProtocolUDP
		}
		for _, way := range p.ways(f) {
			led := vip.HostPort{HostIP: way.at, Port: uint16(f.Port), Protocol: protocol, PodIP: way.inner, PodPort: uint16(p.led[f]),
				Shared: f.At == "", Pooled: f.At != ""}
			fronts = append(fronts, led)
			if p.datagrams[f] {
				led.Protocol = corev1.ProtocolUDP
				fronts = append(fronts, led)
			}
		}
		if len(p.direct) > 0 && f.At == "" && !p.unbound[f.Port] { // this becomes no rule, but the Node reports the port
			fronts = append(fronts, vip.HostPort{Port: uint16(f.Port), Protocol: protocol, PodIP: p.direct[0], PodPort: uint16(f.Port), Shared: true})
		}
	}
	return fronts
}

// load reads which ports a predecessor has served.
func (p *ports) load() error {
	err := errors.Join(recall(p.file, &p.led), recall(p.file+datagramsSuffix, &p.datagrams))
	p.saved, p.savedDatagrams = maps.Clone(p.led), maps.Clone(p.datagrams)
	return err
}

const datagramsSuffix = ".udp"

func recall(file string, into any) error {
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

// save writes the ports down, and reports whether they are others than before. Without the files they are closed for a moment when the peer starts
// anew.
func (p *ports) save() (changed bool) {
	if !maps.Equal(p.datagrams, p.savedDatagrams) {
		p.savedDatagrams = maps.Clone(p.datagrams)
		remember(p.file+datagramsSuffix, p.datagrams)
	}
	if maps.Equal(p.led, p.saved) {
		return false
	}
	p.saved = maps.Clone(p.led)
	remember(p.file, p.led)
	return true
}

func remember(file string, value any) {
	if text, err := json.Marshal(value); err == nil {
		_ = atomicfile.Write(file, text, atomicfile.Volatile)
	}
}
