package netmonitor

import (
	"time"

	"shoal/internal/netreport"
)

// tunnelGrace is how long a tunnel may be silent. The other node may be starting or restarting, or may not have learned of this node yet.
const tunnelGrace = time.Minute

// history has the time since which each probe has failed in every check.
type history map[probeKey]time.Time

type probeKey struct{ name, target string }

// confirm records the failures of a check, and returns those that the check before had too. PURE.
func (h *history) confirm(failures []netreport.Probe, now time.Time) (confirmed []netreport.Probe) {
	next := history{}
	for _, probe := range failures {
		key := probeKey{probe.Name, probe.Target}
		since, repeated := (*h)[key]
		if !repeated {
			since = now
		}
		next[key] = since
		if repeated && (probe.Name != netreport.Tunnel || now.Sub(since) >= tunnelGrace) {
			confirmed = append(confirmed, probe)
		}
	}
	*h = next
	return confirmed
}
