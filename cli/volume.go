package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
	"shoal/peer/ops/adminapi"
	"shoal/placement/replvol"
)

// volumeCommand manages replicated volumes.
type volumeCommand struct {
	List       volumeListCommand       `cmd:"" default:"withargs" help:"List replicated volumes with state, usage and last backup (the default)."`
	Backups    volumeBackupsCommand    `cmd:"" help:"List the volume backups in a directory or bucket, by claim."`
	Restore    volumeRestoreCommand    `cmd:"" help:"Restore a volume from a backup. A deleted claim is created again."`
	Migrate    volumeMigrateCommand    `cmd:"" help:"Move a claim's files to another storage class (local or replicated) or to another node."`
	Passphrase volumePassphraseCommand `cmd:"" help:"Change the passphrase of an encrypted volume, and of all others that use its Secret."`
	Scrub      volumeScrubCommand      `cmd:"" help:"Verify the checksums of all replicas of a volume, and repair damaged blocks."`
	Accept     volumeAcceptCommand     `cmd:"" help:"Continue from an outdated replica, when the replicas in sync are permanently lost."`
	Delete     volumeDeleteCommand     `cmd:"" help:"Delete a retained volume, after its PersistentVolume was deleted."`
}

type volumeArgument struct {
	Volume string `arg:"" help:"NAMESPACE/CLAIM, or the name of the volume."`
}

func lines(out io.Writer) func(string) {
	return func(line string) { fmt.Fprintln(out, stdio.Plain(line)) }
}

type volumeListCommand struct {
	Output string `short:"o" help:"Output format: text or json." enum:"text,json" default:"text"`
}

// Run prints a table, and below it the problems of each volume.
func (c *volumeListCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	all, err := root.local().Volumes().List(ctx)
	switch {
	case err != nil:
		return err
	case c.Output == "json":
		return stdio.PrintJSON(std.Out, all)
	case len(all) == 0:
		_, err = fmt.Fprintln(std.Out, "There are no replicated volumes. A claim gets one with storageClassName: replicated")
		return err
	}
	slices.SortStableFunc(all, func(a, b adminapi.Volume) int { return cmp.Compare(a.Claim, b.Claim) })
	table := stdio.NewTable(std.Out, "CLAIM", "SIZE", "USAGE", "STATE", "REPLICAS", "NODES", "USED ON", "LAST BACKUP", "VOLUME")
	var remarks []string
	for _, v := range all {
		var nodes []string
		for _, c := range v.Copies {
			nodes = append(nodes, c.Node)
		}
		claim, usage, backedUp := claimCell(v.Claim, v.Released), "-", "-"
		if v.Usage.Capacity > 0 {
			usage = fmt.Sprintf("%d%%", v.Usage.Percent())
		}
		if v.BackupBroken != "" {
			backedUp = "broken"
		} else if !v.BackedUp.IsZero() {
			backedUp = client.Minute(v.BackedUp)
		}
		table.Row(claim, replvol.Bytes(v.Size), usage, v.State, fmt.Sprintf("%d/%d", v.InSync, v.Wanted), cmp.Or(strings.Join(nodes, ","), "-"),
			cmp.Or(v.UsedOn, "-"), backedUp, v.Name)
		for _, problem := range volumeProblems(v) {
			remarks = append(remarks, claim+": "+problem)
		}
	}
	return printWithRemarks(std.Out, table, remarks)
}

func claimCell(claim string, released bool) string {
	if released {
		return claim + " (released)"
	}
	return cmp.Or(claim, "-")
}

func printWithRemarks(out io.Writer, table *stdio.Table, remarks []string) error {
	if err := table.Print(out); err != nil {
		return err
	}
	for _, remark := range remarks {
		fmt.Fprintln(out)
		stdio.Paragraph(out, "", remark)
	}
	return nil
}

func volumeProblems(v adminapi.Volume) (problems []string) {
	if v.State != string(replvol.Healthy) {
		problems = append(problems, v.Message)
	}
	if full := v.Usage.NearlyFull(); full != "" && !v.Released {
		problems = append(problems, full)
	}
	if v.KeyProblem != "" {
		problems = append(problems, v.KeyProblem)
	}
	if v.BackupBroken != "" {
		problems = append(problems, "the last backup cannot be restored: "+v.BackupBroken+". `peer backup create` takes a full backup")
	}
	if v.BackupFailed != "" {
		problems = append(problems, "the backup failed "+v.BackupFailed)
	} else if !v.BackupDueSince.IsZero() && time.Since(v.BackupDueSince) > replvol.BackupLateAfter {
		problems = append(problems, "a backup has been due since "+client.Minute(v.BackupDueSince))
	}
	return problems
}

type volumeScrubCommand struct{ volumeArgument }

// Run waits until all replicas have been read.
func (c *volumeScrubCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return root.local().Volumes().Scrub(ctx, c.Volume, lines(std.Out))
}

type volumeAcceptCommand struct {
	volumeArgument
	Node string `help:"The node whose replica is used. Default: the one that was in sync last." placeholder:"NAME"`
	Yes  bool   `help:"Apply the change. Without this flag the command only shows what would be lost."`
}

// Run shows what is lost, and with --yes accepts the loss.
func (c *volumeAcceptCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return root.local().Volumes().Accept(ctx, c.Volume, c.Node, c.Yes, lines(std.Out))
}

type volumeDeleteCommand struct{ volumeArgument }

// Run makes all nodes remove their replicas.
func (c *volumeDeleteCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return root.local().Volumes().Delete(ctx, c.Volume, lines(std.Out))
}

type volumeMigrateCommand struct {
	Claim      string `arg:"" help:"NAMESPACE/CLAIM. No pod may use the claim."`
	Class      string `help:"Storage class of the new volume. Default: the claim's." placeholder:"NAME"`
	Node       string `help:"Node of the new volume, or of its first replica. Default: the node that has the data." placeholder:"NAME"`
	Size       string `help:"Storage request of the new claim, such as 20Gi. Default: the claim's." placeholder:"SIZE"`
	KeepSource bool   `help:"Retain the old volume. By default its reclaim policy applies once the copy is verified and bound."`
	Abort      bool   `help:"Roll an interrupted migration back."`
	Yes        bool   `help:"Migrate. Without this flag the command only checks the claim and the target."`
}

// Run has the peer on this host migrate the claim. Interrupting the command interrupts the migration.
func (c *volumeMigrateCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	request := adminapi.VolumeMigration{
		Claim: c.Claim, Class: c.Class, Node: c.Node, Size: c.Size, KeepSource: c.KeepSource, Abort: c.Abort, DryRun: !c.Yes && !c.Abort,
	}
	err := root.local().Volumes().Migrate(ctx, request, lines(std.Out))
	switch {
	case err != nil && !request.DryRun && (ctx.Err() != nil || errors.Is(err, io.ErrUnexpectedEOF)):
		return fmt.Errorf("the migration was interrupted (%w); no data is lost: run the command again, or with --abort to roll it back", err)
	case err == nil && request.DryRun:
		_, err = fmt.Fprintln(std.Out, "Nothing was changed. Add --yes to migrate.")
	}
	return err
}

type volumePassphraseCommand struct {
	volumeArgument
	PassphraseFile string `required:"" help:"File with the new passphrase in its first line." placeholder:"FILE"`
}

// Run changes the passphrase. Pods keep running, and no data is rewritten.
func (c *volumePassphraseCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	passphrase, err := client.PassphraseFlags{PassphraseFile: c.PassphraseFile}.Read()
	if err != nil {
		return err
	}
	return root.local().Volumes().SetPassphrase(ctx, c.Volume, []byte(passphrase), lines(std.Out))
}
