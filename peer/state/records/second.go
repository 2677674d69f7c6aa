package records

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/netip"
	"strings"

	"shoal/consensus"
	"shoal/mesh/dualstack"
	"shoal/peer/wire/storekey"
)

// Second has the IPv6 CIDRs of a dual-stack cluster.
type Second struct {
	Pods     netip.Prefix `json:"pods,omitzero"`
	Services netip.Prefix `json:"services,omitzero"`
}

// IsValid reports whether the CIDRs are set.
func (s Second) IsValid() bool { return s.Pods.IsValid() }

// String returns the form that ParseSecond reads.
func (s Second) String() string { return s.Pods.String() + "," + s.Services.String() }

// The allowed prefix lengths of the Service CIDR.
const (
	maxServiceBits   = 120
	leastServiceBits = 64
)

// ParseSecond parses the pod CIDR and the Service CIDR, separated by a comma.
func ParseSecond(text string) (Second, error) {
	pods, services, both := strings.Cut(strings.ReplaceAll(text, " ", ""), ",")
	if !both {
		return Second{}, fmt.Errorf("%q names one CIDR: give two, for pods and for Services, such as fd32::/64,fd96::/112", text)
	}
	var s Second
	var err error
	if s.Pods, err = netip.ParsePrefix(pods); err != nil {
		return Second{}, fmt.Errorf("%q is not a CIDR", pods)
	}
	if s.Services, err = netip.ParsePrefix(services); err != nil {
		return Second{}, fmt.Errorf("%q is not a CIDR", services)
	}
	s.Pods, s.Services = s.Pods.Masked(), s.Services.Masked()
	return s, s.check()
}

func (s Second) check() error {
	if err := dualstack.Check(s.Pods); err != nil {
		return fmt.Errorf("the IPv6 pod CIDR: %w", err)
	}
	if bits := s.Services.Bits(); !s.Services.Addr().Is6() || s.Services.Addr().Is4In6() || bits < leastServiceBits || bits > maxServiceBits {
		return fmt.Errorf("the second Service CIDR, %s, is not an IPv6 CIDR between /%d and /%d", s.Services, leastServiceBits, maxServiceBits)
	}
	if s.Pods.Overlaps(s.Services) {
		return fmt.Errorf("the IPv6 CIDRs %s and %s overlap", s.Pods, s.Services)
	}
	return nil
}

// LocalSecond generates random unique local CIDRs (RFC 4193).
func LocalSecond() Second {
	site := [16]byte{0xfd}
	_, _ = rand.Read(site[1:6]) // it never fails
	pods, services := site, site
	pods[7], services[7] = 1, 2
	return Second{netip.PrefixFrom(netip.AddrFrom16(pods), 64), netip.PrefixFrom(netip.AddrFrom16(services), 112)}
}

// Second reads the record. The read is linearizable, so all peers agree as soon as it is written.
func (r *Records) Second(ctx context.Context) (Second, error) {
	var s Second
	_, err := r.read(ctx, storekey.IPv6, consensus.Linearizable, &s)
	return s, err
}

// SetSecond writes the record once. It cannot change later, because pods and Services have addresses in the CIDRs.
func (r *Records) SetSecond(ctx context.Context, s Second) error {
	var before Second
	err := change(ctx, r, storekey.IPv6, func(stored *Second) {
		if before = *stored; !before.IsValid() {
			*stored = s
		}
	})
	if err == nil && before.IsValid() && before != s {
		return fmt.Errorf("the cluster already has the IPv6 CIDRs %s, and pods and Services have addresses there: they cannot be changed", before)
	}
	return err
}
