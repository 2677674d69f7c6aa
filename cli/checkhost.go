package cli

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"time"

	"shoal/cli/client/setup/hostcheck"
	"shoal/cli/client/stdio"
	"shoal/internal/cidrs"
	"shoal/mesh/firewall"
	"shoal/peer/daemon/config"
	"shoal/peer/host/hostaddr"
	"shoal/peer/host/hostnet"
	"shoal/peer/host/preflight"
)

// checkHostCommand is run by `peer setup` before it installs anything. It takes the flags and the configuration file of `peer join`.
type checkHostCommand struct {
	Join
	Respond []string `help:"Respond on these ports for a minute, instead of printing the report." placeholder:"PORT"`
	Reach   []string `help:"Print those of these ports that do not respond, instead of the report." placeholder:"PORT"`
}

const (
	respondTime = time.Minute
	// reachTime lets a slow host start its responder.
	reachTime = 10 * time.Second
)

// Run prints a hostcheck.Report, or takes part in the port test.
func (c *checkHostCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	switch {
	case len(c.Reach) > 0:
		ctx, cancel := context.WithTimeout(ctx, reachTime)
		defer cancel()
		return stdio.PrintJSON(std.Out, hostcheck.Unreachable(ctx, portsOf(c.Reach)))
	case len(c.Respond) > 0:
		for _, port := range portsOf(c.Respond) {
			listener, err := hostcheck.Listen(port)
			if err != nil {
				return err
			}
			defer listener.Close()
		}
		ctx, cancel := context.WithTimeout(ctx, respondTime)
		defer cancel()
		<-ctx.Done()
		return nil
	}
	report, err := c.report(ctx, root.DataDir)
	if err != nil {
		return err
	}
	return stdio.PrintJSON(std.Out, report)
}

func portsOf(texts []string) (ports []hostcheck.Port) {
	for _, text := range texts {
		ports = append(ports, hostcheck.Port(text))
	}
	return ports
}

func (c *checkHostCommand) report(ctx context.Context, dataDir string) (*hostcheck.Report, error) {
	flags, err := config.Config{
		DataDir: dataDir, Name: c.Name, Advertise: c.Advertise, PublicAddress: c.PublicAddress, Listen: c.Listen.IP, Port: c.Listen.Port,
		ClusterCIDR: c.ClusterCIDR, ServiceCIDR: c.ServiceCIDR, Zone: c.Zone, Labels: c.Label, Taints: c.Taint, Voters: c.Voters,
	}.WithDefaults()
	if err == nil {
		err = validateExceptCollision(flags)
	}
	if err != nil {
		return nil, fmt.Errorf("%w (flags are keys of %s/peer.yaml)", err, configDir)
	}
	pods, services, err := flags.Ranges()
	if err != nil {
		return nil, err
	}
	address, err := netip.ParseAddr(c.Advertise)
	if err != nil {
		address, err = hostaddr.Default(pods, services)
	}
	if errors.Is(err, hostaddr.ErrNone) { // the host's only address may be inside the CIDRs
		address, err = hostaddr.Default(netip.Prefix{}, netip.Prefix{})
	}
	if err != nil {
		return nil, err
	}
	uses, err := hostnet.Uses()
	if err != nil {
		return nil, err
	}
	own := netip.AddrPortFrom(address, uint16(flags.Port))
	report := &hostcheck.Report{
		Version: version, Address: own.String(), Witness: c.Witness, BehindNAT: c.BehindNAT,
		PodCIDR: pods, ServiceCIDR: services, Uses: append(uses, cidrs.Address("advertised address", address)),
	}
	if second, _ := flags.SecondRanges(); second.IsValid() { // validated above
		report.IPv6CIDRs = []netip.Prefix{second.Pods, second.Services}
	}
	ports := []hostcheck.Port{hostcheck.NewPort("tcp", own), hostcheck.NewPort("udp", own)}
	var gateway []hostcheck.Port
	if !c.Witness {
		ports = append(ports, hostcheck.NewPort("udp", netip.AddrPortFrom(address, config.WireGuardPort)))
		for _, number := range []uint16{80, 443} {
			gateway = append(gateway, hostcheck.NewPort("tcp", netip.AddrPortFrom(address, number)))
		}
		checkNode(ctx, report, flags)
	}
	for _, port := range slices.Concat(ports, gateway) {
		if listener, err := hostcheck.Listen(port); err == nil {
			_ = listener.Close()
		} else if errors.Is(err, syscall.EADDRINUSE) {
			report.InUse = append(report.InUse, port)
		}
	}
	if !c.BehindNAT {
		report.Ports = ports
	}
	return report, nil
}

// validateExceptCollision accepts an advertised address inside the CIDRs. The report lists it, and `peer setup` chooses other CIDRs or refuses.
func validateExceptCollision(flags config.Config) error {
	pods, services, _ := flags.Ranges() // ValidateFlags reports the error
	if address, err := netip.ParseAddr(flags.Advertise); err == nil && (pods.Contains(address) || services.Contains(address)) {
		flags.Advertise = ""
	}
	return flags.ValidateFlags()
}

// checkNode adds the problems that would prevent pods from running on this host.
func checkNode(ctx context.Context, report *hostcheck.Report, flags config.Config) {
	for _, check := range []func() error{preflight.Check, preflight.CheckDNSPort} {
		if err := check(); err != nil {
			report.Problems = append(report.Problems, err.Error())
		}
	}
	closed, _ := firewall.Closed(ctx, append([]netip.Prefix{report.PodCIDR}, report.IPv6CIDRs...)...) // preflight reports missing nftables
	if len(closed) > 0 && !firewallConsent(flags.DataDir).Given() {
		report.Firewall = "the host's firewall denies pod traffic by default: " + strings.Join(closed, ", ") + "; to fix: --fix-firewall"
		report.Remedy = "peer fix-firewall"
	}
}
