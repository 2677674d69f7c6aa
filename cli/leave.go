package cli

import (
	"context"
	"fmt"
	"io"
	"slices"

	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
	"shoal/placement/departure"
)

type leaveCommand struct {
	Allow []string `enum:"data-loss" placeholder:"RISK" help:"data-loss: leave even if claims have their data only on this host. The files stay on the host, and the claims' pods cannot start."`
	stdio.Consent
}

func (l leaveCommand) losesData() bool { return slices.Contains(l.Allow, "data-loss") }

// Run removes the peer from its cluster and prints every step.
func (l leaveCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return l.Approve(ctx, std, stdio.Change{
		Plan:      func() error { return l.plan(ctx, root.local(), std.Out) },
		Question:  "Leave the cluster?",
		Apply:     func() error { return l.leave(ctx, root.local(), func(line string) { fmt.Fprintln(std.Out, line) }) },
		InScripts: true,
	})
}

// plan runs the check that the peer repeats before it leaves.
func (l leaveCommand) plan(ctx context.Context, peer *adminapi.Client, out io.Writer) error {
	status, err := peer.Status(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "%s leaves cluster %s: its pods and replicas move to other nodes, its Node is deleted, and its peer exits.\n",
		status.Name, status.ClusterID)
	if status.Guest {
		fmt.Fprintln(out, "A guest checks for local volumes only when it leaves.")
		return nil
	}
	verdict, err := peer.CheckDeparture(ctx, status.Name, departure.Leave)
	if err != nil {
		return err
	}
	if l.losesData() {
		verdict = verdict.Accept(departure.LocalClaim)
	}
	for _, finding := range verdict.With(departure.Warn) {
		warning.Relayed.Printf(out, "%s", finding.Message)
	}
	switch err := verdict.Err(); {
	case err == nil:
		return nil
	case len(verdict.About(departure.LastReplica).With(departure.Refuse)) > 0:
		return fmt.Errorf("%w; nothing was changed. To give the volume up, stop the peer and run `peer uninstall --allow data-loss`", err)
	case verdict.Accept(departure.LocalClaim).Err() == nil:
		return fmt.Errorf("%w; nothing was changed. To leave without that data, add --allow data-loss", err)
	default:
		return fmt.Errorf("%w; nothing was changed", err)
	}
}

func (l leaveCommand) leave(ctx context.Context, peer *adminapi.Client, progress func(string)) error {
	if l.losesData() {
		return peer.LeaveLosingData(ctx, progress)
	}
	return peer.Leave(ctx, progress)
}
