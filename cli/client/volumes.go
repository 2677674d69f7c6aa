package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"k8s.io/utils/ptr"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/cli/client/tarballs"
	"shoal/internal/bytesize"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/placement/replvol"
)

// VolumeCommands are the subcommands of `peer volume` in both binaries.
type VolumeCommands struct {
	List   volumeListCommand   `cmd:"" default:"withargs" help:"List local and replicated volumes with state, usage and last backup (the default)."`
	Export volumeExportCommand `cmd:"" help:"Copy the files of a claim to a tar file or a directory."`
	Import volumeImportCommand `cmd:"" help:"Replace the files of a claim with a tar file or a directory."`
	Reset  volumeResetCommand  `cmd:"" help:"Start empty with a local volume whose directory is lost."`

	Migrate    volumeMigrateCommand    `cmd:"" help:"Move a claim's files to another storage class (local or replicated) or to another node."`
	Passphrase volumePassphraseCommand `cmd:"" help:"Change the passphrase of an encrypted volume, and of all others that use its Secret."`
	Scrub      volumeScrubCommand      `cmd:"" help:"Verify the checksums of all replicas of a volume, and repair damaged blocks."`
	Accept     volumeAcceptCommand     `cmd:"" help:"Continue from an outdated replica, when the replicas in sync are permanently lost."`
	Delete     volumeDeleteCommand     `cmd:"" help:"Delete a retained volume, after its PersistentVolume was deleted."`
}

type volumeListCommand struct {
	Output string `short:"o" help:"Output format: text or json." enum:"text,json" default:"text"`
	Type   string `help:"local, replicated or all. Default: all, but replicated with -o json." enum:",local,replicated,all" default:""`
	connect.Flags
}

// Run prints a table, and below it the problems of each volume.
func (c *volumeListCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	all, err := c.list(ctx, source, std)
	switch {
	case err != nil:
		return err
	case c.Output == "json":
		return stdio.PrintJSON(std.Out, all)
	case len(all) == 0:
		_, err = fmt.Fprintln(std.Out, "No volumes found. A claim gets a local volume, or a replicated one with storageClassName: replicated")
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
		claim, usage, backedUp := ClaimCell(v.Claim, v.Released), "-", "-"
		if v.Usage.Capacity > 0 {
			usage = fmt.Sprintf("%d%%", v.Usage.Percent())
		}
		if v.BackupBroken != "" {
			backedUp = "broken"
		} else if !v.BackedUp.IsZero() {
			backedUp = backupplan.Stamp(v.BackedUp)
		}
		replicas := fmt.Sprintf("%d/%d", v.InSync, v.Wanted)
		if v.Local {
			replicas = "local"
		}
		table.Row(claim, bytesize.Format(v.Size), usage, v.State, replicas, cmp.Or(strings.Join(nodes, ","), "-"),
			cmp.Or(v.UsedOn, "-"), backedUp, v.Name)
		for _, problem := range volumeProblems(v) {
			remarks = append(remarks, claim+": "+problem)
		}
	}
	return PrintWithRemarks(std.Out, table, remarks)
}

// list leaves local volumes out of JSON unless they are asked for. The manual states that default, and scripts rely on it.
func (c *volumeListCommand) list(ctx context.Context, source *connect.Source, std stdio.Streams) ([]adminapi.Volume, error) {
	peer, err := admin(c.Flags, source)
	if err != nil {
		return nil, err
	}
	if c.Type == "local" {
		return peer.VolumeData().ListLocal(ctx)
	}
	all, err := peer.VolumeData().List(ctx)
	if err != nil || c.Type == "replicated" || c.Type == "" && c.Output == "json" {
		return all, err
	}
	local, err := peer.VolumeData().ListLocal(ctx)
	if err != nil && c.Type == "" { // as without a shard
		fmt.Fprintln(std.Err, warning.Incomplete.Sentencef("local volumes are not listed: %s", stdio.Plain(err.Error())))
		return all, nil
	}
	return append(all, local...), err
}

// ClaimCell names the claim of a volume in a table.
func ClaimCell(claim string, released bool) string {
	if released {
		return claim + " (released)"
	}
	return cmp.Or(claim, "-")
}

// PrintWithRemarks prints a table, and below it a paragraph for each remark.
func PrintWithRemarks(out io.Writer, table *stdio.Table, remarks []string) error {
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
		problems = append(problems, "a backup has been due since "+Minute(v.BackupDueSince))
	}
	return problems
}

type claimArgument struct {
	Claim string `arg:"" help:"NAMESPACE/CLAIM."`
	connect.Flags
}

type volumeExportCommand struct {
	dataArgument
	Target *string `arg:"" optional:"" help:"A .tar, .tar.gz, .tgz or .tar.zst file, - for standard output, or a new directory. Default: the path."`
	Force  bool    `help:"Replace the file if it exists, or the files at the path."`
}

// Destroys makes an empty flag an error.
func (c *volumeExportCommand) Destroys() bool { return c.Force && c.Target == nil }

// Run writes the target, which appears only when it is complete.
func (c *volumeExportCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	target := ptr.Deref(c.Target, "")
	stored, err := c.resolve(ctx, source, c.Target, c.Force && target == "")
	if err != nil {
		return err
	}
	peer, err := admin(c.Flags, source)
	if err != nil {
		return err
	}
	export := func(to io.Writer) error { return peer.VolumeData().Export(ctx, c.Claim, to) }
	if target == "" {
		err = replaceDirectory(ctx, stored, c.Force, std, export)
	} else {
		err = tarballs.Save(target, c.Force, std, export)
	}
	if err != nil {
		return fmt.Errorf("claim %s was not exported: %s", c.Claim, stdio.Plain(err.Error()))
	}
	_, err = fmt.Fprintf(std.Err, "Exported claim %s.\n", c.Claim)
	return err
}

type volumeImportCommand struct {
	dataArgument
	Source       *string `arg:"" optional:"" help:"A directory, a tar file (also compressed), or - for standard input. Default: the path."`
	Replace      bool    `help:"Delete the files that the volume has."`
	Node         string  `help:"Node of the volume, for a claim that has none yet." placeholder:"NAME"`
	Owner        string  `help:"Give the files of a directory this numeric owner instead of their own." placeholder:"UID:GID"`
	OutsideLinks bool    `help:"Keep symbolic links that lead outside the volume. They are never followed."`
	stdio.Consent
}

// Destroys makes an empty flag an error.
func (c *volumeImportCommand) Destroys() bool { return c.Replace && !c.DryRun }

// Run asks only before --replace. Without that flag, the peer refuses a volume that has files.
func (c *volumeImportCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	stored, err := c.resolve(ctx, source, c.Source, c.Replace)
	if err != nil {
		return err
	}
	if ptr.Deref(c.Source, "") == "" {
		c.Source = &stored.Dir
		c.OutsideLinks = true // the service saw these links in Docker too
	}
	consent := stdio.Consent{Yes: c.Yes || !c.Replace, DryRun: c.DryRun}
	return consent.Approve(ctx, std, stdio.Change{
		Plan: func() error {
			effect := "if it is empty"
			if c.Replace {
				effect = "and all files that it has now are deleted"
			}
			_, err := fmt.Fprintf(std.Out, "Claim %s gets the files of %s, %s.\n", c.Claim, *c.Source, effect)
			return err
		},
		Question: "Replace the files?",
		Apply: func() error {
			err := c.upload(ctx, source, std)
			if err == nil && *c.Source == stored.Dir {
				stored.NoteCopy(ctx, std.Err)
			}
			return err
		},
		InScripts: true,
	})
}

// upload streams the source to a peer.
func (c *volumeImportCommand) upload(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	peer, err := admin(c.Flags, source)
	if err != nil {
		return err
	}
	request := adminapi.VolumeImport{Claim: c.Claim, Node: c.Node, Replace: c.Replace, OutsideLinks: c.OutsideLinks}
	err = tarballs.Load(ctx, *c.Source, c.Owner, std, func(tarball io.Reader) error {
		return peer.VolumeData().Import(ctx, request, tarball, stdio.Lines(std.Out))
	})
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil || errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the import was interrupted (%w). The volume has all of its old files or all of the new: run the command again", err)
	}
	return fmt.Errorf("cannot import into claim %s: %s", c.Claim, stdio.Plain(err.Error()))
}

type volumeResetCommand struct {
	claimArgument
	stdio.Consent
}

// Run never deletes a file: the node refuses a volume that has its directory.
func (c *volumeResetCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	peer, err := admin(c.Flags, source)
	if err != nil {
		return err
	}
	reset := func(sure bool) error { return peer.VolumeData().Reset(ctx, c.Claim, sure, stdio.Lines(std.Out)) }
	return c.Approve(ctx, std, stdio.Change{
		Plan:     func() error { return reset(false) },
		Question: "Start with an empty volume?",
		Apply:    func() error { return reset(true) },
	})
}
