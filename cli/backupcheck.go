package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"slices"

	"shoal/cli/client"
	"shoal/cli/client/backupview"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/backup/recovery"
	"shoal/peer/backup/target"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

// account reports, for every bound claim and image in a cluster backup, whether the location has its data. With verify it also
// reads that data.
func (b *openedBackup) account(ctx context.Context, verify bool) (*backupplan.RestorePlan, *recovery.Contents, error) {
	contents, err := recovery.ReadContents(b, b.key)
	if err != nil {
		return nil, nil, b.Explain(err)
	}
	plan := &backupplan.RestorePlan{
		Cluster: contents.Head.Cluster, Backup: filepath.Base(b.name), Nodes: contents.Nodes, Ranges: contents.Ranges, CronJobs: contents.CronJobs,
	}
	if b.scheduled != nil {
		plan.Time = b.scheduled.Time
		plan.Items, err = b.scheduled.Account(ctx, contents, verify)
		return plan, contents, err
	}
	plan.Items = contents.Volumes
	for _, image := range contents.Images {
		plan.Items = append(plan.Items, backupplan.Item{Name: image.Names()[0], Kind: backupplan.Image})
	}
	for i := range plan.Items {
		if item := &plan.Items[i]; item.Outcome == "" {
			item.Outcome = backupplan.LeftOut
			item.Reason = "only scheduled backups have volumes and images"
		}
	}
	return plan, contents, nil
}

func (b *openedBackup) printPlan(ctx context.Context, peer *adminapi.Client, out io.Writer) error {
	plan, _, err := b.account(ctx, false)
	if err != nil {
		return err
	}
	if data, err := peer.Restores().Claims(ctx); err == nil { // no peer runs on an empty host
		plan.RestoredFrom = data.RestoredFrom
	}
	return stdio.PrintJSON(out, plan)
}

// check is the second half of `peer backup check`.
func (b *openedBackup) check(ctx context.Context, out io.Writer) error {
	plan, contents, err := b.account(ctx, true)
	if target.IsTransport(err) {
		return fmt.Errorf("the check is incomplete, and the backup may well be intact: %w", err)
	}
	if err != nil {
		return err
	}
	if len(plan.Items) > 0 {
		fmt.Fprintln(out)
	}
	if err := backupview.Print(out, backupplan.Condense(plan.Items)); err != nil {
		return err
	}
	if b.scheduled != nil {
		err = b.scheduled.Verdict(contents, plan.Items)
	}
	switch leftOut := backupplan.With(plan.Items, backupplan.LeftOut); {
	case err != nil:
		return err
	case len(leftOut) > 0:
		fmt.Fprintf(out, "\nThe backup can be restored, but WITHOUT the data of %s. Nothing was changed.\n", stdio.Plain(backupplan.Names(leftOut)))
	default:
		fmt.Fprintln(out, "\nThe backup is whole and can be restored. Nothing was changed.")
	}
	fmt.Fprintln(out, "No backup has the emptyDir volumes of pods, images of other registries, or the hosts' own files.")
	return nil
}

// printNextSteps prints the operator's remaining steps after a restore of the objects.
func (b *openedBackup) printNextSteps(ctx context.Context, from client.BackupLocation, out io.Writer) error {
	steps := []string{
		"Start the first peer here: peer join",
		"Join the other hosts, under their former names if you can. For a token: peer token create",
	}
	plan, _, err := b.account(ctx, false)
	if err != nil { // the objects are restored regardless
		fmt.Fprintf(out, "The backup's volumes and images cannot be listed: %v\n", err)
		plan = &backupplan.RestorePlan{}
	}
	if len(plan.Items) > 0 {
		fmt.Fprint(out, "The cluster does not have the data of its volumes and images yet. The backup has:\n\n")
	}
	if err := backupview.Print(out, backupplan.Condense(plan.Items)); err != nil {
		return err
	}
	if err != nil || slices.ContainsFunc(plan.Items, func(item backupplan.Item) bool { return !item.Time.IsZero() }) {
		steps = append(steps, fmt.Sprintf("Restore the volumes and images: peer backup restore-volume --all %s --key-file %s --yes",
			connect.Quote(from.Location), connect.Quote(cmp.Or(from.KeyFile, "KEY"))))
	}
	steps = append(steps, "Members who were removed or revoked since the backup have access again. To see who has: peer access list")
	steps = append(steps, "Scheduled backups are off, so that a drill leaves the original's backups alone. To resume: peer set backup-to LOCATION")
	fmt.Fprintf(out, "\n%s\n\nNext:\n", backupview.WhatRuns(plan))
	for i, step := range steps {
		fmt.Fprintf(out, "  %d. %s\n", i+1, step)
	}
	return nil
}
