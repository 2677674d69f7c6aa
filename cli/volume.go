package cli

import (
	"context"

	"shoal/cli/client"
	"shoal/cli/client/stdio"
)

// volumeCommand is `peer volume`.
type volumeCommand struct {
	client.VolumeCommands
	Backups volumeBackupsCommand `cmd:"" hidden:"" help:"Alias of 'peer backup list-volumes'."`
	Restore askingRestoreCommand `cmd:"" hidden:"" help:"Alias of 'peer backup restore-volume'."`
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
