package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/protocol"
	"shoal/peer/wire/adminapi"
)

// levelError refuses hosts that are more than one release apart from this client. Its message is complete, and gets no additions.
type levelError struct{ error }

func isLevelError(err error) bool { return errors.As(err, new(levelError)) }

// withAdvice puts advice before the failure to find a full peer. No other peer would help against a levelError.
func withAdvice(advice string, err error) error {
	if isLevelError(err) {
		return err
	}
	return fmt.Errorf("%s: %w", advice, err)
}

var releaseOfBinary = regexp.MustCompile(`\(version 0\.(\d+),`)

// levelOf reads the output of `peer version`. A binary that does not run has no known level: the next command reports why.
func levelOf(version string) (level protocol.Level, known bool) {
	if match := releaseOfBinary.FindStringSubmatch(version); match != nil {
		level = protocol.ParseLevel(match[1])
		if level < protocol.Oldest {
			level = 0
		}
		return level, true
	}
	return 0, strings.HasPrefix(version, "shoal ") && !strings.Contains(version, "(version ") // the first releases do not name themselves
}

// checkLevels refuses the members of a cluster among the hosts whose binaries are more than one release apart from this client.
func checkLevels(hosts ...*host) error {
	peers := protocol.Peers{}
	for _, h := range hosts {
		if level, known := levelOf(h.version); known && h.clusterID != "" && !h.removed {
			peers[stdio.Plain(h.name())] = level
		}
	}
	return checkPeers(peers)
}

func checkPeers(peers protocol.Peers) error {
	err := peers.RefuseOld()
	if err == nil && len(peers) > 0 {
		err = protocol.RefuseApart(protocol.Current, slices.Max(slices.Collect(maps.Values(peers))))
	}
	if err != nil {
		return levelError{err}
	}
	return nil
}

// checkNodes is checkLevels for the members that the command has not connected to. It returns the Nodes of the host's cluster. A witness has no
// Node, so only the new binary's own checks find an old one.
func (h *host) checkNodes(ctx context.Context, status *adminapi.Status) ([]corev1.Node, error) {
	out, err := h.shell.Run(ctx, h.peer("get", "nodes", "--request-timeout=30s", "-o", "json"))
	if err != nil {
		return nil, err
	}
	var nodes corev1.NodeList
	if err := json.Unmarshal([]byte(out), &nodes); err != nil {
		return nil, fmt.Errorf("read the cluster's nodes: %w", err)
	}
	levels := protocol.OfNodes(nodes.Items)
	peers := protocol.Peers{}
	for _, member := range slices.Concat(status.Peers, status.Guests) { // a restored cluster also has the Nodes of its backup
		if level, found := levels[member.Name]; found && !member.Gone() && member.PeerID != status.PeerID {
			peers[stdio.Plain(member.Name)] = level
		}
	}
	return nodes.Items, checkPeers(peers)
}

// checkStaged refuses an uploaded binary that is more than one release apart from this client.
func (h *host) checkStaged(ctx context.Context) error {
	version, err := h.shell.Run(ctx, connect.Quote(h.binary)+" version")
	if err != nil {
		return err
	}
	return checkBinary(version, "the archive", "name a directory with other archives with --from")
}

// checkBinary refuses a binary that runs no peer yet. what names it, and remedy says how to get another.
func checkBinary(version, what, remedy string) error {
	switch level, known := levelOf(version); {
	case !known:
		return nil
	case level < protocol.Oldest:
		return fmt.Errorf("%s is %s, and this client needs %s or later: %s", what, level, protocol.Oldest, remedy)
	default:
		return checkPeers(protocol.Peers{what: level})
	}
}
