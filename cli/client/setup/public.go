package setup

import (
	"context"
	"net"
	"net/netip"
	"strconv"

	"shoal/cli/client/connect"
)

// publicAddress returns the address that ssh has connected to, if a 1:1 NAT has translated it to the host's advertised address. A translated
// port means a forwarded port, and says nothing about the other ports.
func (h *host) publicAddress(ctx context.Context) netip.Addr {
	advertised, _ := netip.ParseAddrPort(h.report.Address) // an invalid address matches nothing below
	arrived := h.shell.Server
	if h.report.BehindNAT || !arrived.Addr().Unmap().Is4() || arrived.Addr().Unmap() != advertised.Addr() ||
		strconv.Itoa(int(arrived.Port())) != h.sshPort {
		return netip.Addr{}
	}
	addresses, err := net.DefaultResolver.LookupNetIP(ctx, "ip4", h.sshHost)
	if err != nil || len(addresses) != 1 { // only a jump host may know the name
		return netip.Addr{}
	}
	if dialed := addresses[0].Unmap(); dialed.IsGlobalUnicast() && dialed != advertised.Addr() {
		return dialed
	}
	return netip.Addr{}
}

// savePublicAddress writes the file that config.Config.Public reads.
func (r *run) savePublicAddress(ctx context.Context, h *host) error {
	public := h.publicAddress(ctx)
	if !public.IsValid() || h.config.hasPublicAddress {
		return nil
	}
	r.say(h, "behind a 1:1 NAT: its public address is %s (to change that, set public-address in /etc/shoal/peer.yaml)", public)
	dir := `"${DESTDIR:-}"` + connect.Quote(h.config.dataDir)
	if _, err := h.shell.Run(ctx, "mkdir -p -m 700 "+dir); err != nil {
		return err
	}
	return h.write(ctx, dir+"/public-address", public.String()+"\n")
}
