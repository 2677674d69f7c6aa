package sockholder

import (
	"errors"
	"net"
	"runtime/debug"
	"time"

	"shoal/mesh/tunnel/userspace"
)

// tunnelMessage is a request or response about the userspace tunnel, which is used if the kernel has no WireGuard. Each request has
// its own connection and gets one response.
type tunnelMessage struct {
	Interface string `json:"interface"`
	// Drop asks the holder to stop the tunnel. Otherwise a request with a TUN descriptor asks the holder to run the tunnel on it,
	// and a request without one asks for the running tunnel.
	Drop bool `json:"drop,omitempty"`
	// Carried and Problem are the response. If Carried is set, the TUN descriptor is attached.
	Carried bool   `json:"carried,omitempty"`
	Problem string `json:"problem,omitempty"`
}

// carried is the userspace tunnel that this process runs.
type carried struct {
	name    string
	packets userspace.Interface
	carrier *userspace.Carrier // nil if no tunnel runs
}

func (c *carried) end() {
	if c.carrier != nil {
		c.carrier.Close()
		c.packets.Close()
		*c = carried{}
		debug.FreeOSMemory() // the packet buffers
	}
}

// handleTunnel handles a tunnel request and responds. If the response cannot be sent, a tunnel that the request started is stopped,
// because the peer then runs the tunnel itself.
func (s *StandIn) handleTunnel(conn *net.UnixConn, m message, with descriptor) {
	response := tunnelMessage{Interface: m.Tunnel.Interface}
	if err := s.changeTunnel(m, with); err != nil {
		response.Problem = err.Error()
	}
	attached := none
	response.Carried = s.tunnel.carrier != nil
	if response.Carried {
		attached = descriptor(s.tunnel.packets)
	}
	if err := send(conn, message{Tunnel: &response}, attached); err != nil && with != none {
		s.tunnel.end()
	}
}

func (s *StandIn) changeTunnel(m message, with descriptor) error {
	own, err := netnsInode()
	if err != nil || own != m.Network {
		s.tunnel.end() // the peer is in another network namespace now, and needs the interface name
		return errors.Join(errors.New("the socket holder is in another network namespace"), err)
	}
	if s.tunnel.carrier != nil {
		// The interface may have been deleted, and its name reused.
		if name, err := s.tunnel.packets.Name(); err != nil || name != m.Tunnel.Interface || m.Tunnel.Drop || with != none {
			s.tunnel.end()
		}
	}
	if with == none || m.Tunnel.Drop {
		return nil
	}
	copied, err := with.copy()
	if err != nil {
		return err
	}
	packets := userspace.Interface(copied)
	carrier, err := userspace.Carry(packets, s.Log)
	if err != nil {
		packets.Close()
		return err
	}
	s.tunnel = carried{m.Tunnel.Interface, packets, carrier}
	s.Log.Info("this process runs the userspace tunnel", "interface", m.Tunnel.Interface)
	return nil
}

// errNoHolder means that this peer has no holder.
var errNoHolder = errors.New("this peer has no socket holder")

// requestTunnel sends one tunnel request. The caller owns the returned descriptor.
func (c *Client) requestTunnel(request tunnelMessage, with descriptor) (tunnelMessage, descriptor, error) {
	own, err := netnsInode()
	if err != nil {
		return tunnelMessage{}, none, err
	}
	conn, err := net.DialUnix("unixpacket", nil, &net.UnixAddr{Name: c.path, Net: "unixpacket"})
	if err != nil {
		return tunnelMessage{}, none, errors.Join(errNoHolder, err)
	}
	defer conn.Close()
	m := message{Tunnel: &request, Network: own}
	if err := errors.Join(conn.SetDeadline(time.Now().Add(responseTimeout)), send(conn, m, with)); err != nil {
		return tunnelMessage{}, none, err
	}
	response, attached, err := receive(conn)
	switch {
	case err != nil:
	case response.Tunnel == nil:
		err = errors.New("the socket holder has sent a malformed response")
	case response.Tunnel.Problem != "":
		err = errors.New(response.Tunnel.Problem)
	default:
		return *response.Tunnel, attached, nil
	}
	attached.close()
	return tunnelMessage{}, none, err
}

// Carries implements tunnel.StandIn.
func (c *Client) Carries(name string) (int, error) {
	_, attached, err := c.requestTunnel(tunnelMessage{Interface: name}, none)
	return int(attached), err
}

// Carry implements tunnel.StandIn.
func (c *Client) Carry(name string, packets int) error {
	response, attached, err := c.requestTunnel(tunnelMessage{Interface: name}, descriptor(packets))
	attached.close()
	if err == nil && !response.Carried {
		err = errors.New("the socket holder does not run the tunnel")
	}
	return err
}

// Drop implements tunnel.StandIn. Without a holder there is nothing to drop, which is not an error.
func (c *Client) Drop(name string) error {
	_, attached, err := c.requestTunnel(tunnelMessage{Interface: name, Drop: true}, none)
	attached.close()
	if errors.Is(err, errNoHolder) {
		return nil
	}
	return err
}

// Changes implements tunnel.StandIn.
func (c *Client) Changes() <-chan struct{} { return c.changes }

// changed signals that a holder has connected or disconnected.
func (c *Client) changed() {
	select {
	case c.changes <- struct{}{}:
	default:
	}
}
