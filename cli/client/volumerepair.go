package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/bytesize"
	"shoal/peer/wire/adminapi"
)

// volumeCall is a clusterCall that changes a volume.
type volumeCall struct{ clusterCall }

// Destroys makes an empty flag an error.
func (volumeCall) Destroys() bool { return true }

type volumeArgument struct {
	Volume string `arg:"" help:"NAMESPACE/CLAIM, or the name of the volume."`
	volumeCall
}

type volumeScrubCommand struct{ volumeArgument }

// Run waits until all replicas have been read.
func (c *volumeScrubCommand) Run(ctx context.Context, parsed *kong.Context, source *connect.Source, std stdio.Streams) error {
	return c.run(ctx, parsed, source, std, func(peer *adminapi.Client) error {
		return peer.Volumes().Scrub(ctx, c.Volume, stdio.Lines(std.Out))
	})
}

type volumeAcceptCommand struct {
	volumeArgument
	Node string `help:"The node whose replica is used. Default: the one that was in sync last." placeholder:"NAME"`
	stdio.Consent
}

// Run shows what is lost, and with consent accepts the loss.
func (c *volumeAcceptCommand) Run(ctx context.Context, parsed *kong.Context, source *connect.Source, std stdio.Streams) error {
	return c.run(ctx, parsed, source, std, func(peer *adminapi.Client) error {
		accept := func(sure bool) error {
			return peer.Volumes().Accept(ctx, c.Volume, c.Node, sure, stdio.Lines(std.Out))
		}
		return c.Approve(ctx, std, stdio.Change{
			Plan:     func() error { return accept(false) },
			Question: "Continue from that replica?",
			Apply:    func() error { return accept(true) },
		})
	})
}

type volumeDeleteCommand struct {
	volumeArgument
	stdio.Consent
}

// Run makes all nodes remove their replicas.
func (c *volumeDeleteCommand) Run(ctx context.Context, parsed *kong.Context, source *connect.Source, std stdio.Streams) error {
	return c.run(ctx, parsed, source, std, func(peer *adminapi.Client) error {
		return c.Approve(ctx, std, stdio.Change{
			Plan:      func() error { return c.plan(ctx, peer, std.Out) },
			Question:  "Delete the volume?",
			Apply:     func() error { return peer.Volumes().Delete(ctx, c.Volume, stdio.Lines(std.Out)) },
			InScripts: true,
		})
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
		backup = Minute(volume.BackedUp)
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
	volumeCall
	stdio.Consent
}

// Run has a peer migrate the claims.
func (c *volumeMigrateCommand) Run(ctx context.Context, parsed *kong.Context, source *connect.Source, std stdio.Streams) error {
	return c.run(ctx, parsed, source, std, func(peer *adminapi.Client) error {
		migrate := func(dryRun bool) error {
			request := c.request(dryRun)
			if peer.IsRemote() && !dryRun { // a laptop that loses its network must not roll hours of copying back
				request.CallID = rand.Text()
			}
			err := peer.VolumeData().Migrate(ctx, request, stdio.Lines(std.Out))
			if err != nil && !dryRun && (ctx.Err() != nil || errors.Is(err, adminapi.ErrConnectionLost)) {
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
	})
}

func (c *volumeMigrateCommand) request(dryRun bool) adminapi.VolumeMigration {
	request := adminapi.VolumeMigration{KeepSource: c.KeepSource, Abort: c.Abort, DryRun: dryRun}
	for _, claim := range c.Claims {
		request.Claims = append(request.Claims, adminapi.ClaimTarget{Claim: claim, Class: c.Class, Node: c.Node, Size: c.Size})
	}
	if c.Restart {
		request.Restart = &adminapi.PodRestart{Timeout: c.Timeout}
	}
	return request
}

type volumePassphraseCommand struct {
	volumeArgument
	PassphraseFile string `required:"" help:"File with the new passphrase in its first line; - for standard input." placeholder:"FILE"`
}

// Run changes the passphrase. Pods keep running, and no data is rewritten.
func (c *volumePassphraseCommand) Run(ctx context.Context, parsed *kong.Context, source *connect.Source, std stdio.Streams) error {
	return c.run(ctx, parsed, source, std, func(peer *adminapi.Client) error {
		passphrase, err := c.read(std.In)
		if err != nil {
			return err
		}
		return peer.Volumes().SetPassphrase(ctx, c.Volume, []byte(passphrase), stdio.Lines(std.Out))
	})
}

func (c *volumePassphraseCommand) read(input io.Reader) (string, error) {
	if c.PassphraseFile != "-" {
		return PassphraseFlags{PassphraseFile: c.PassphraseFile}.Read()
	}
	content, err := io.ReadAll(input)
	if err != nil {
		return "", fmt.Errorf("passphrase: %w", err)
	}
	passphrase, _, err := passphraseIn(content, "the standard input")
	return passphrase, err
}
