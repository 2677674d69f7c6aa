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
	"shoal/internal/bytesize"
	"shoal/peer/ops/adminapi"
)

// volumeCommand is `peer volume`.
type volumeCommand struct {
	client.VolumeCommands
	Backups    volumeBackupsCommand    `cmd:"" hidden:"" help:"Alias of 'peer backup list-volumes'."`
	Restore    askingRestoreCommand    `cmd:"" hidden:"" help:"Alias of 'peer backup restore-volume'."`
	Migrate    volumeMigrateCommand    `cmd:"" help:"Move a claim's files to another storage class (local or replicated) or to another node."`
	Passphrase volumePassphraseCommand `cmd:"" help:"Change the passphrase of an encrypted volume, and of all others that use its Secret."`
	Scrub      volumeScrubCommand      `cmd:"" help:"Verify the checksums of all replicas of a volume, and repair damaged blocks."`
	Accept     volumeAcceptCommand     `cmd:"" help:"Continue from an outdated replica, when the replicas in sync are permanently lost."`
	Delete     volumeDeleteCommand     `cmd:"" help:"Delete a retained volume, after its PersistentVolume was deleted."`
}

// askingRestoreCommand lets a restore ask on a terminal.
type askingRestoreCommand struct {
	volumeRestoreCommand
	DryRun bool `help:"Check the backup and the target, but change nothing."`
}

// Run checks, and restores if --yes or the user allows it.
func (c *askingRestoreCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return client.ApproveRestore(ctx, std, stdio.Consent{Yes: c.Yes, DryRun: c.DryRun}, func(apply bool) error {
		restore := c.volumeRestoreCommand
		restore.Yes = apply
		return restore.Run(ctx, root, std)
	})
}

type volumeArgument struct {
	Volume string `arg:"" help:"NAMESPACE/CLAIM, or the name of the volume."`
}

type volumeScrubCommand struct{ volumeArgument }

// Run waits until all replicas have been read.
func (c *volumeScrubCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return root.local().Volumes().Scrub(ctx, c.Volume, stdio.Lines(std.Out))
}

type volumeAcceptCommand struct {
	volumeArgument
	Node string `help:"The node whose replica is used. Default: the one that was in sync last." placeholder:"NAME"`
	stdio.Consent
}

// Run shows what is lost, and with consent accepts the loss.
func (c *volumeAcceptCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	accept := func(sure bool) error {
		return root.local().Volumes().Accept(ctx, c.Volume, c.Node, sure, stdio.Lines(std.Out))
	}
	return c.Approve(ctx, std, stdio.Change{
		Plan:     func() error { return accept(false) },
		Question: "Continue from that replica?",
		Apply:    func() error { return accept(true) },
	})
}

type volumeDeleteCommand struct {
	volumeArgument
	stdio.Consent
}

// Run makes all nodes remove their replicas.
func (c *volumeDeleteCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	return c.Approve(ctx, std, stdio.Change{
		Plan:      func() error { return c.plan(ctx, root.local(), std.Out) },
		Question:  "Delete the volume?",
		Apply:     func() error { return root.local().Volumes().Delete(ctx, c.Volume, stdio.Lines(std.Out)) },
		InScripts: true,
	})
}

func (c *volumeDeleteCommand) plan(ctx context.Context, peer *adminapi.Client, out io.Writer) error {
	volumes, err := peer.VolumeData().List(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(volumes, func(v adminapi.Volume) bool { return v.Name == c.Volume })
	if i < 0 {
		return fmt.Errorf("no replicated volume is named %q (see `peer volume list`); a bound claim's volume cannot be deleted", c.Volume)
	}
	volume := volumes[i]
	var nodes []string
	for _, replica := range volume.Copies {
		nodes = append(nodes, replica.Node)
	}
	backup := "none"
	if !volume.BackedUp.IsZero() && volume.BackupBroken == "" {
		backup = client.Minute(volume.BackedUp)
	}
	fmt.Fprintf(out, "Volume %s (%s) is deleted with its replicas on %s, unless a PersistentVolume still refers to it.\n",
		volume.Name, bytesize.Format(volume.Size), strings.Join(nodes, ", "))
	_, err = fmt.Fprintf(out, "Last claim: %s. Last backup: %s.\n", cmp.Or(volume.Claim, "none"), backup)
	return err
}

type volumeMigrateCommand struct {
	Claims     []string `arg:"" name:"claim" help:"NAMESPACE/CLAIM. Several claims move together."`
	Class      string   `help:"Storage class of the new volume. Default: the claim's." placeholder:"NAME"`
	Node       string   `help:"Node of the new volume, or of its first replica. Default: the node that has the data." placeholder:"NAME"`
	Size       string   `help:"Storage request of the new claim, such as 20Gi. Default: the claim's." placeholder:"SIZE"`
	KeepSource bool     `help:"Retain the old volume. By default its reclaim policy applies once the copy is verified and bound."`
	Abort      bool     `help:"Roll an interrupted migration back."`

	Restart bool          `help:"Stop the pods that use the claims, and wait for their successors. Without it, no pod may use the claims."`
	Timeout time.Duration `help:"With --restart: how long each wait for pods may take." default:"15m" placeholder:"DURATION"`
	stdio.Consent
}

// Run has the peer on this host migrate the claims.
func (c *volumeMigrateCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	migrate := func(dryRun bool) error {
		err := root.local().VolumeData().Migrate(ctx, c.request(dryRun), stdio.Lines(std.Out))
		if err != nil && !dryRun && (ctx.Err() != nil || errors.Is(err, io.ErrUnexpectedEOF)) {
			return fmt.Errorf("the command was interrupted (%w); no data is lost: the cluster completes the migration or rolls it back", err)
		}
		return err
	}
	change := stdio.Change{Plan: func() error { return migrate(true) }, Question: "Migrate?", Apply: func() error { return migrate(false) }}
	if c.Abort {
		change.Question = "Roll the migration back?"
		change.InScripts = true
	}
	return c.Approve(ctx, std, change)
}

func (c *volumeMigrateCommand) request(dryRun bool) adminapi.VolumeMigration {
	request := adminapi.VolumeMigration{KeepSource: c.KeepSource, Abort: c.Abort, DryRun: dryRun}
	for _, claim := range c.Claims {
		request.Claims = append(request.Claims, adminapi.ClaimTarget{Claim: claim, Class: c.Class, Node: c.Node, Size: c.Size})
	}
	if c.Restart {
		request.Restart = &adminapi.PodRestart{Timeout: c.Timeout}
	} else if len(c.Claims) == 1 { // a peer of version 0.5 can do that
		request.ClaimTarget = request.Claims[0]
	}
	return request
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
	return root.local().Volumes().SetPassphrase(ctx, c.Volume, []byte(passphrase), stdio.Lines(std.Out))
}
