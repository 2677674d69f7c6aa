package setup

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// firewallQuestion follows the warnings that name the firewalls.
const firewallQuestion = "Shoal can keep exceptions for pod traffic in these firewalls (peer fix-firewall). Published ports and Ingresses then " +
	"bypass ufw and other host firewalls, as Docker's ports do.\nAdd the exceptions?"

// offerFirewallFix asks for the hosts whose firewall needs the fix. The consent covers only those.
func (r *run) offerFirewallFix(ctx context.Context) {
	needs := func(h *host) bool { return h.report.Firewall != "" }
	if r.FixFirewall || !r.MayAsk(r.std) || !slices.ContainsFunc(r.hosts, needs) || r.Confirm(ctx, r.std, firewallQuestion) != nil {
		return
	}
	for _, h := range r.hosts {
		h.fixFirewall = needs(h)
	}
}

// fixFirewall saves the consent on a host, also if nothing blocks pods yet: Docker may be installed later. The host checks the result.
func (r *run) fixFirewall(ctx context.Context, h *host) error {
	if !r.FixFirewall && !h.fixFirewall || h.report.Witness || h == r.member { // the user has not named the member
		return nil
	}
	out, err := h.shell.Run(ctx, h.peer("fix-firewall", "--yes"))
	if err != nil {
		return fmt.Errorf("fix the firewall: %w", err)
	}
	for line := range strings.Lines(out) {
		r.say(h, "%s", strings.TrimRight(line, "\n"))
	}
	return nil
}
