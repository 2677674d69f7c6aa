package compose

import (
	"fmt"
	"slices"
	"strings"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
)

// An invalid stop_signal or ulimit is only a warning, because a deployed project may have one, and an unchanged project is not refused.

func (c *converter) convertStopSignal(s *service) {
	key := s.key("stop_signal")
	if s.StopSignal == "" {
		return
	}
	signal, err := annotations.StopSignalOf(map[string]string{annotations.StopSignal: s.StopSignal})
	if err != nil {
		c.warn(warning.Ignored, key, "ignored: %q is not a signal", s.StopSignal)
		return
	}
	s.pod.Annotations[annotations.StopSignal] = signal
}

// usualHardLimits are those of a peer under systemd that services exceed. The node decides, and records an event if it lowers a limit.
var usualHardLimits = map[string]uint64{"nofile": 1 << 20, "nice": 0, "rtprio": 0, "msgqueue": 819200}

func (c *converter) convertUlimits(s *service) {
	key := s.key("ulimits")
	mayRaise := s.Privileged || slices.ContainsFunc(s.CapAdd, func(name string) bool {
		return slices.Contains([]string{"SYS_RESOURCE", "CAP_SYS_RESOURCE", "ALL"}, strings.ToUpper(name))
	})
	var entries []string
	for _, name := range sortedKeys(s.Ulimits) {
		values := s.Ulimits[name]
		if values == nil {
			continue
		}
		entry := fmt.Sprintf("%s=%d:%d", name, values.Soft, values.Hard)
		if values.Single != 0 {
			entry = fmt.Sprintf("%s=%d", name, values.Single)
		}
		limit, err := annotations.ParseUlimit(entry)
		if err != nil {
			c.warn(warning.Ignored, key, "ignored: %v", err)
			continue
		}
		if usual, bounded := usualHardLimits[name]; bounded && limit.Hard > usual && !mayRaise {
			c.warn(warning.Inherent, key, "%s is lowered to the node's own limit, usually %d, unless cap_add has SYS_RESOURCE", name, usual)
		}
		entries = append(entries, limit.String())
	}
	if len(entries) > 0 {
		s.pod.Annotations[annotations.Ulimits] = strings.Join(entries, ",")
	}
}
