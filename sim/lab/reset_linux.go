package lab

import (
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/vishvananda/netlink"
)

// Reset powers a host off, and discards the kernel state that a reboot would: the host's cgroups, and its network namespace with all
// links, routes and firewall rules. The host keeps its files and its addresses. It must not be behind a NAT, or have moved.
func (l *Lab) Reset(peer *Peer) error {
	if err := errors.Join(peer.PowerOff(), removeCgroups(peer.Cgroup)); err != nil {
		return err
	}
	peer.bootID = rand.Text()
	if err := l.underlay.replug(peer.Host); err != nil {
		return fmt.Errorf("resetting the network of %s: %w", peer.Name, err)
	}
	return nil
}

// replug replaces a host's namespace. The MAC address stays, because the other hosts have cached it.
func (u *underlay) replug(h *Host) error {
	old, eth0, err := h.enter()
	if err != nil {
		return err
	}
	h.mac = eth0.Attrs().HardwareAddr
	old.Close()
	// The kernel would delete the link with the namespace, but asynchronously.
	if err := u.link.LinkDel(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: h.cable}}); err != nil {
		return err
	}
	if err := errors.Join(h.ns.Close(), removeNamespace(h.name)); err != nil {
		return err
	}
	if h.ns, err = newNamespace(h.name); err != nil {
		return err
	}
	return u.connect(h, h.number)
}
