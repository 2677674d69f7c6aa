package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
)

// runEmpty shows what giving up a shard loses and, with consent, gives it up. The plan is printed also with --yes.
func (r *recoverCommand) runEmpty(ctx context.Context, peer *adminapi.Client, std stdio.Streams) error {
	if len(r.Shards) != 1 {
		return errors.New("--empty needs exactly one shard; `peer recover` lists the shards without quorum")
	}
	plan, err := peer.PlanEmpty(ctx, r.Shards[0])
	if err != nil {
		return err
	}
	if r.Output == "json" {
		err = stdio.PrintJSON(std.Out, plan)
		std.Out = std.Err // standard output is only the plan
	} else if plan.Refusal == "" {
		printEmptyPlan(std.Out, plan)
	}
	if err != nil {
		return err
	}
	if plan.Refusal != "" {
		return errors.New(plan.Refusal)
	}
	return r.Approve(ctx, std, stdio.Change{
		Plan:     func() error { return nil },
		Question: fmt.Sprintf("Give up shard %d, and lose these objects?", plan.Shard),
		Apply: func() error {
			return peer.RecoverEmpty(ctx, plan.Shard, func(line string) { fmt.Fprintln(std.Err, line) })
		},
	})
}

func printEmptyPlan(out io.Writer, plan *adminapi.EmptyPlan) {
	fmt.Fprintf(out, "Giving up shard %d deletes every object in these namespaces, and stops their pods: %s\n",
		plan.Shard, stdio.Dash(strings.Join(plan.Namespaces, ", ")))
	if len(plan.Volumes) > 0 {
		fmt.Fprintln(out, "These volumes get the reclaim policy Retain, and wait for a new claim of the same name:")
	}
	for _, volume := range plan.Volumes {
		fmt.Fprintf(out, "  %s (%s)\n", volume.Claim, volume.Name)
	}
	if slices.Contains(plan.Namespaces, metav1.NamespaceSystem) {
		fmt.Fprintln(out, warning.Inherent.Sentencef("kube-system holds the list of revoked users, whose certificates become valid again. It also "+
			"holds join tokens,\nthe authentication settings, and the credentials for backups and notifications."))
	}
}
