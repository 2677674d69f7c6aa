package adminserver

import (
	"context"
	"log/slog"
	"net/netip"
	"strings"
	"sync/atomic"
	"time"

	"shoal/mesh/drift"
	"shoal/mesh/firewall"
	"shoal/peer/health/problems"
)

// Firewall reports on the host's own firewall, and keeps the rules of `peer fix-firewall` in it.
type Firewall struct {
	// Pods is the cluster's pod CIDR, invalid on a simulated machine.
	Pods    netip.Prefix
	Consent firewall.Consent
	APIPort uint16
	Log     *slog.Logger

	second  atomic.Pointer[netip.Prefix]
	recent  atomic.Pointer[firewallCheck]
	failure atomic.Pointer[error] // of the last Restore
}

type firewallCheck struct {
	problem string
	at      time.Time
}

// Recent is Problem as of at most a few seconds ago. Every peer asks every other for its conditions, and reading the rules is not free.
func (f *Firewall) Recent() string {
	check := f.recent.Load()
	if check == nil || time.Since(check.at) > 5*time.Second {
		check = &firewallCheck{f.Problem(), time.Now()}
		f.recent.Store(check)
	}
	return check.problem
}

// SetSecond is told the pods' IPv6 range once it is known that there is one.
func (f *Firewall) SetSecond(pods netip.Prefix) { f.second.Store(&pods) }

// Restore adds the rules that are missing, if the host's administrator has consented.
func (f *Firewall) Restore(ctx context.Context, _ drift.Change) (missing []string, err error) {
	if !f.Pods.IsValid() {
		return nil, nil
	}
	missing, err = f.Consent.Apply(ctx, f.APIPort)
	f.failure.Store(&err)
	return missing, err
}

// Problem says which firewall blocks pods and what to do about it, or returns "". It reads the rules each time, because Docker may start later.
func (f *Firewall) Problem() string {
	if !f.Pods.IsValid() {
		return ""
	}
	if failure := f.failure.Load(); failure != nil && *failure != nil {
		return problems.FirewallFix.Say(*failure)
	}
	cidrs := []netip.Prefix{f.Pods}
	if second := f.second.Load(); second != nil {
		cidrs = append(cidrs, *second)
	}
	names, err := firewall.DropsForwarded(context.Background(), cidrs...)
	if err != nil {
		f.Log.Info("could not check whether the host's firewall allows pod traffic", "error", err)
	}
	if len(names) == 0 {
		return ""
	}
	return problems.Firewall.Say(strings.Join(names, ", "))
}
