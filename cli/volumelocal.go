package cli

import (
	"context"
	"fmt"
	"io"
	"path"
	"strings"
	"time"

	"shoal/cli/client/backupview"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/recovery"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/releaseapi"
)

// restoreLocal restores one local volume.
func (c *volumeRestore) restoreLocal(ctx context.Context, peer *adminapi.Client, location *recovery.Location, claim adminapi.ClaimData,
	backup catalog.Version, say func(string)) error {
	if claim.State == adminapi.DataPresent {
		say("It replaces all data in " + claim.Name + ".")
	}
	to := adminapi.FilesRestore{Claim: claim.Name, Template: backup.Claim, Class: c.Class, Node: c.To, Bytes: backup.Chain.Bytes, Replace: true}
	if claim.Name == backup.Name {
		to.Former = backup.Node
	} else if to.Template != nil {
		to.Template.ObjectMeta = releaseapi.CopyMeta(path.Base(claim.Name), &to.Template.ObjectMeta)
	}
	dryRun := to
	dryRun.DryRun = true
	if err := peer.Restores().Files(ctx, dryRun, strings.NewReader(""), say); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if c.Apply {
		return restoreFiles(ctx, peer, location, backup.Chain, to, say)
	}
	if err := location.MergeFiles(ctx, io.Discard, backup.Chain); err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	say("The whole backup chain was read and is intact. Nothing was changed. Add --yes to restore.")
	return nil
}

// progressEvery is how often the restore of a volume prints its progress.
const progressEvery = 10 * time.Second

func restoreFiles(ctx context.Context, peer *adminapi.Client, location *recovery.Location, chain *backupplan.Chain, to adminapi.FilesRestore,
	say func(string)) error {
	return streamRestore(func(stream io.Writer) error {
		return location.MergeFiles(ctx, &progressWriter{to: stream, name: to.Claim, say: say, last: time.Now()}, chain)
	}, func(from io.Reader) error { return peer.Restores().Files(ctx, to, from, say) })
}

// progressWriter is a writer that periodically prints the number of bytes written.
type progressWriter struct {
	to      io.Writer
	name    string
	say     func(string)
	last    time.Time
	written int64
}

func (r *progressWriter) Write(p []byte) (int, error) {
	r.written += int64(len(p))
	if time.Since(r.last) >= progressEvery {
		r.last = time.Now()
		r.say(fmt.Sprintf("%s: %s so far", r.name, backupview.Size(r.written)))
	}
	return r.to.Write(p)
}
