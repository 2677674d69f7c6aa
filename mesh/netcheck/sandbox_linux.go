package netcheck

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"syscall"

	corev1 "k8s.io/api/core/v1"

	"shoal/mesh/dualstack"
	"shoal/mesh/podnet"
	"shoal/mesh/vip"
)

// owner names the check in the proxy's table, and determines the name of the pod's link.
const owner = "(the network check)"

// The client's link and addresses are unlike a pod's, so that a firewall's exceptions for pods do not apply. The addresses are the dummy address
// (RFC 7600) and a discard-only one (RFC 6666), so their routes hide no real machine. Some clouds' images reject packets to link-local addresses.
const clientLink = "shoal-check"

var (
	clientIPv4 = netip.MustParseAddr("192.0.0.8")
	clientIPv6 = netip.MustParseAddr("100::20:11")
)

// The ports of the temporary Service address. The gateway's front is the port that a firewall sees as the original destination of an Ingress request.
const (
	podPort      = 8080
	gatewayFront = 80
)

// sandbox is what a check creates.
type sandbox struct {
	pod, client namespace
	families    []family
	undo        []func() error
}

// family has the addresses of one IP version.
type family struct {
	// suffix is added to the problems.
	suffix string
	// pod is the listener in the pod, and service is translated to it. ingress is translated to a listener among the gateway's ports.
	pod, service, ingress netip.AddrPort
}

// open creates the sandbox. The caller must close it, also after an error.
func (s *sandbox) open(ctx context.Context, h *Host) (err error) {
	node := h.Pods.Node()
	pod := podnet.Temporary{Link: podnet.HostLink(owner), IP: node.PodCIDR.Addr()}
	pod.Second = dualstack.Of(node.Second, pod.IP)
	client := podnet.Temporary{Link: clientLink, IP: clientIPv4}
	if pod.Second.IsValid() {
		client.Second = clientIPv6
	}
	if s.pod, err = s.attach(h.Pods, pod); err != nil {
		return err
	}
	if s.client, err = s.attach(h.Pods, client); err != nil {
		return err
	}
	ranges := h.Proxy.Node()
	ports, err := s.addFamily("", pod.IP, ranges.ServiceCIDR, h.Gateway)
	if err == nil && pod.Second.IsValid() {
		var more []vip.HostPort
		more, err = s.addFamily(" over IPv6", pod.Second, ranges.Second.ServiceCIDR, h.Gateway)
		ports = append(ports, more...)
	}
	if err != nil {
		return err
	}
	s.undo = append(s.undo, func() error { return h.Proxy.SetHostPorts(context.WithoutCancel(ctx), owner, nil) })
	return h.Proxy.SetHostPorts(ctx, owner, ports)
}

func (s *sandbox) attach(pods *podnet.Network, connection podnet.Temporary) (namespace, error) {
	ns, err := newNamespace()
	if err != nil {
		return ns, err
	}
	s.undo = append(s.undo, ns.handle.Close)
	connection.NetNS = ns.path()
	detach, err := pods.AttachTemporary(connection)
	if err != nil {
		return ns, err
	}
	s.undo = append(s.undo, detach)
	return ns, nil
}

// addFamily opens the listeners of one IP version, and returns the translations to them. The Service address is the first of the Service CIDR,
// which the API never allocates.
func (s *sandbox) addFamily(suffix string, pod netip.Addr, services netip.Prefix, gateway bool) ([]vip.HostPort, error) {
	address := services.Masked().Addr()
	f := family{suffix: suffix, pod: netip.AddrPortFrom(pod, podPort), service: netip.AddrPortFrom(address, podPort)}
	listener, err := s.pod.listen(f.pod)
	if err != nil {
		return nil, err
	}
	s.undo = append(s.undo, listener.Close)
	ports := []vip.HostPort{translation(f.service, f.pod)}
	if gateway {
		inner, err := s.listenAsGateway(pod.Next())
		if err != nil {
			return nil, err
		}
		f.ingress = netip.AddrPortFrom(address, gatewayFront)
		ports = append(ports, translation(f.ingress, inner))
	}
	s.families = append(s.families, f)
	return ports, nil
}

// listenAsGateway takes a free port of the gateway's range. The gateway itself runs only once an Ingress exists.
func (s *sandbox) listenAsGateway(node netip.Addr) (netip.AddrPort, error) {
	for port := uint16(vip.LastGatewayPort); port >= vip.FirstGatewayPort; port-- {
		at := netip.AddrPortFrom(node, port)
		listener, err := namespace{}.listen(at)
		if errors.Is(err, syscall.EADDRINUSE) {
			continue
		}
		if err == nil {
			s.undo = append(s.undo, listener.Close)
		}
		return at, err
	}
	return netip.AddrPort{}, fmt.Errorf("all of the gateway's ports at %s are in use", node)
}

func translation(from, to netip.AddrPort) vip.HostPort {
	return vip.HostPort{HostIP: from.Addr(), Port: from.Port(), Protocol: corev1.ProtocolTCP, PodIP: to.Addr(), PodPort: to.Port(), Pooled: true}
}

func (s *sandbox) close() error {
	var errs []error
	for _, undo := range slices.Backward(s.undo) {
		errs = append(errs, undo())
	}
	return errors.Join(errs...)
}
