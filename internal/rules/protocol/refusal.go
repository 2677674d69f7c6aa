package protocol

import (
	"fmt"
	"slices"
	"strings"
)

// TooOldError names the peers that are too old to run beside a binary, and the two ways forward.
type TooOldError struct {
	// Peers are the old peers, and Beside is the level of the binary.
	Peers  Peers
	Beside Level
}

// Runs says which peers run which version, as in "peer-2 runs 0.7". The oldest version stands for all.
func (e *TooOldError) Runs() string {
	names := e.Peers.Below(e.Beside)
	oldest := e.Beside
	for _, level := range e.Peers {
		oldest = min(oldest, level)
	}
	if len(names) == 1 {
		return fmt.Sprintf("%s runs %s", names[0], oldest)
	}
	return fmt.Sprintf("%s run %s", strings.Join(names, ", "), oldest)
}

// Error implements error.
func (e *TooOldError) Error() string {
	return fmt.Sprintf("%s, and %s runs only beside %s. Upgrade to %[3]s first. Or stop all peers, install %[2]s, and reboot the hosts. "+
		"Nothing was changed", e.Runs(), e.Beside, e.Beside-1)
}

// RefuseOld returns a [TooOldError] if a peer is older than the last release.
func (p Peers) RefuseOld() error { return p.RefuseBeside(Current) }

// RefuseBeside returns a [TooOldError] if a peer is more than one release older than a binary of the given level.
func (p Peers) RefuseBeside(binary Level) error {
	old := Peers{}
	for name, level := range p {
		if level+1 < binary {
			old[name] = level
		}
	}
	if len(old) == 0 {
		return nil
	}
	return &TooOldError{Peers: old, Beside: binary}
}

// For 0.7: it announces its level only in gossip and in its Node. Elsewhere only the version, which is a commit, tells it from these releases.
var releasesBefore07 = []string{"2b76a7d", "b140048", "432668b", "1d529af", "2f87306", "2eadd97", "5825ebf"}

// Of returns the level of a binary from what it says about itself in a join, a record or a status: its level, if any, and its version.
func Of(announced Level, version string) Level {
	if announced != 0 || slices.ContainsFunc(releasesBefore07, func(commit string) bool { return strings.HasPrefix(version, commit) }) {
		return announced
	}
	return V07
}
