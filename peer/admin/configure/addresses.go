package configure

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"shoal/consensus"
	"shoal/peer/state/records"
	"shoal/peer/wire/setting"
	"shoal/placement/pool"
)

func (s Service) addressPool(ctx context.Context) (string, error) {
	addresses, err := s.Records.AddressBook().Read(ctx, consensus.Local)
	return addresses.Pool.String(), err
}

// setAddressPool reports the effect, because Services get or lose their addresses at once.
func (s Service) setAddressPool(ctx context.Context, value string, progress func(string)) error {
	if value == setting.Off {
		if err := s.Records.AddressBook().SetPool(ctx, nil); err != nil {
			return err
		}
		progress("Services of type LoadBalancer and Gateways now use the nodes' addresses instead of pool addresses")
		return s.warnOfIngressAddress(ctx, progress)
	}
	addresses, err := pool.Parse(value)
	if err != nil {
		return fmt.Errorf("%s: %w", setting.AddressPool.Name, err)
	}
	second, err := s.Records.Second(ctx)
	if err != nil {
		return err
	}
	if err := s.poolFits(addresses, second); err != nil {
		return fmt.Errorf("%s: %w", setting.AddressPool.Name, err)
	}
	api, err := s.Records.APIEndpoint(ctx, consensus.Linearizable)
	if err != nil {
		return err
	}
	if at := api.Address.Addr(); at.IsValid() && addresses.Contains(at) {
		return fmt.Errorf("%s: %s is the %s: exclude it", setting.AddressPool.Name, at, setting.APIAddress.Name)
	}
	if err := s.Records.AddressBook().SetPool(ctx, addresses); err != nil {
		return err
	}
	progress("Services of type LoadBalancer and Gateways now get pool addresses instead of the nodes' addresses")
	return s.warnOfIngressAddress(ctx, progress)
}

func (s Service) ingressAddress(ctx context.Context) (string, error) {
	addresses, err := s.Records.AddressBook().Read(ctx, consensus.Local)
	var texts []string
	for _, address := range addresses.Ingress {
		texts = append(texts, address.String())
	}
	return strings.Join(texts, ","), err
}

// setIngressAddress accepts an address before there is a pool, so that no Service gets the address in between.
func (s Service) setIngressAddress(ctx context.Context, value string, progress func(string)) error {
	book := s.Records.AddressBook()
	if value == setting.Off {
		return book.SetIngress(ctx, nil)
	}
	current, err := book.Read(ctx, consensus.Linearizable)
	if err != nil {
		return err
	}
	addresses, err := parseIngressAddresses(value, current.Pool)
	if err != nil {
		return fmt.Errorf("%s: %w", setting.IngressAddress.Name, err)
	}
	if err := book.SetIngress(ctx, addresses); err != nil {
		return err
	}
	for _, address := range addresses {
		if given, taken := current.Given[address]; taken && !given.Has(pool.Ingresses) {
			progress(fmt.Sprintf("%s has %s. If that owner shares it, Ingresses get it now; otherwise once it is free", given.Owner, address))
		}
	}
	return s.warnOfIngressAddress(ctx, progress)
}

// parseIngressAddresses reads at most one address per IP family. Each must be in the pool, if there is one.
func parseIngressAddresses(value string, from pool.Pool) (addresses []netip.Addr, _ error) {
	for text := range strings.SplitSeq(value, ",") {
		address, err := netip.ParseAddr(strings.TrimSpace(text))
		switch {
		case err != nil || !address.IsGlobalUnicast() || address.Zone() != "" || address.Is4In6():
			return nil, fmt.Errorf("%q is not a unicast IP address, such as 192.168.1.240", text)
		case slices.ContainsFunc(addresses, func(other netip.Addr) bool { return other.Is6() == address.Is6() }):
			return nil, fmt.Errorf("give only one %s address", pool.FamilyOf(address))
		case len(from) > 0 && !from.Contains(address):
			return nil, fmt.Errorf("%s is not in the %s %s: add it there first", address, setting.AddressPool.Name, from)
		}
		addresses = append(addresses, address)
	}
	return addresses, nil
}

func (s Service) warnOfIngressAddress(ctx context.Context, progress func(string)) error {
	current, err := s.Records.AddressBook().Read(ctx, consensus.Linearizable)
	for _, address := range current.Ingress {
		if !current.Pool.Contains(address) {
			progress(fmt.Sprintf("the %s %s is not served until %s contains it", setting.IngressAddress.Name, address, setting.AddressPool.Name))
		}
	}
	return err
}

// poolFits refuses addresses that are in use or reserved.
func (s Service) poolFits(addresses pool.Pool, second records.Second) error {
	cluster := s.Self.Cluster()
	for _, taken := range []struct {
		by     string
		ranges []netip.Prefix
	}{
		{"pods", []netip.Prefix{cluster.ClusterCIDR, second.Pods}}, {"Services in the cluster", []netip.Prefix{cluster.ServiceCIDR, second.Services}},
		{"this host itself", []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("::/127")}},
		{"the host's own link", []netip.Prefix{netip.MustParsePrefix("169.254.0.0/16"), netip.MustParsePrefix("fe80::/10")}},
		{"groups of hosts", []netip.Prefix{netip.MustParsePrefix("224.0.0.0/3"), netip.MustParsePrefix("ff00::/8")}},
	} {
		for _, prefix := range taken.ranges {
			if r, overlaps := addresses.Overlap(prefix); overlaps {
				return fmt.Errorf("%s overlaps with %s, the addresses of %s", r, prefix, taken.by)
			}
		}
	}
	for _, r := range addresses {
		if !r.First.Is4() && !second.IsValid() {
			return fmt.Errorf("%s: Services have IPv4 addresses only: `peer set %s auto` gives them IPv6, too", r, setting.IPv6.Name)
		}
	}
	for _, member := range s.Members.Members() {
		if at := member.Address.Addr(); addresses.Contains(at) {
			return fmt.Errorf("%s is the address of %s: exclude it", at, member.Name)
		}
	}
	return nil
}

func (s Service) ipv6(ctx context.Context) (string, error) {
	second, err := s.Records.Second(ctx)
	if err != nil || !second.IsValid() {
		return "", err
	}
	return second.String(), nil
}

// setIPv6 enables dual-stack.
func (s Service) setIPv6(ctx context.Context, value string, progress func(string)) error {
	second := records.LocalSecond()
	if value != setting.Auto {
		var err error
		if second, err = records.ParseSecond(value); err != nil {
			return fmt.Errorf("%s must be %s, or your own CIDRs: %w", setting.IPv6.Name, setting.Auto, err)
		}
	}
	if err := s.Records.SetSecond(ctx, second); err != nil {
		return err
	}
	progress("pods and Services get addresses in " + second.String() + "; this cannot be changed or reverted")
	progress("each peer uses the CIDRs after its next start: restart the peers one at a time; running pods keep their single address")
	return nil
}
