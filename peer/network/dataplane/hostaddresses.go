package dataplane

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"shoal/mesh/vip"
)

// addressInterval is how often this host's addresses are read, if no Node changes meanwhile. A floating IP has to be served soon after it arrives.
func (d *DataPlane) addressInterval() time.Duration {
	if d.Proxy.Node().Entry.AllAddresses {
		return 2 * time.Second
	}
	return time.Minute
}

// syncAddresses tells the proxy which addresses are hosts' own, so that no Service leads them away.
func (d *DataPlane) syncAddresses(ctx context.Context) {
	d.addressesAt = time.Now()
	var own []net.Addr
	if d.OwnAddresses != nil {
		d.addressesDue.Reset(d.addressInterval())
		var err error
		if own, err = d.OwnAddresses(); err != nil {
			d.Log.Warn("cannot read this host's addresses: Services that name them may take ports from host processes", "error", err)
		}
	}
	node := d.Proxy.Node()
	if err := d.Proxy.SetAddresses(ctx, node.FurtherOf(own), addressesOfOthers(d.nodes, node)); err != nil {
		d.Log.Error("the virtual IPs could not be brought up to date, trying again", "error", err)
		time.AfterFunc(retryAfter, d.queue.Wake) // the next batch installs them anew
	}
	if !slices.Equal(node.Unserved(), d.Proxy.Node().Unserved()) {
		d.addressesChanged()
	}
}

// addressesOfOthers are all that other nodes show. Behind a NAT one of them may have the same address as this node. PURE.
func addressesOfOthers(nodes map[string]way, node vip.Node) map[netip.Addr]bool {
	others := map[netip.Addr]bool{}
	for name, other := range nodes {
		if name == node.Name {
			continue
		}
		for _, address := range other.shown {
			others[address] = true
		}
	}
	for _, own := range append(node.Own(), node.IPs...) {
		delete(others, own)
	}
	delete(others, node.Public)
	return others
}
