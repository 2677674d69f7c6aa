package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/backupview"
	"shoal/cli/client/stdio"
	"shoal/internal/sleep"
	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/recovery"
	"shoal/peer/backup/target"
	"shoal/peer/backup/volumefile"
	"shoal/peer/ops/adminapi"
	"shoal/peer/registry/imageapi"
)

// bulkRestore is `peer backup restore-volume --all` or `--node`. It restores only data that the cluster lacks, so a second run continues the first.
type bulkRestore struct {
	*volumeRestoreCommand
	peer *adminapi.Client
	say  func(string)
	// backup is nil for a file that is not a scheduled backup.
	backup *recovery.Backup
	// claims are all of the cluster's.
	claims []backupplan.Item
	// missing says what the cluster still lacks, and why.
	missing  []string
	restored int
}

func (c *volumeRestoreCommand) restoreMany(ctx context.Context, peer *adminapi.Client, std stdio.Streams) error {
	switch {
	case c.Place != "":
		return errors.New("--all and --node take only the location: peer backup restore-volume --all LOCATION")
	case c.All && c.Node != "" || c.Of != "" || c.Class != "":
		return errors.New("--all and --node go neither together nor with --of or --class")
	}
	data, err := peer.Restores().Claims(ctx)
	if err != nil {
		return err
	}
	r := &bulkRestore{volumeRestoreCommand: c, peer: peer, say: stdio.Lines(std.Out)}
	for _, claim := range data.Claims {
		r.claims = append(r.claims, claim.Item)
	}
	claims := slices.DeleteFunc(data.Claims, func(d adminapi.ClaimData) bool {
		return !c.All && d.Node != c.Node && !slices.Contains(d.Nodes, c.Node)
	})
	if len(claims) == 0 && !c.All {
		return fmt.Errorf("no claim has its volume on node %s: see `peer volume list`", c.Node)
	}
	if err := r.open(ctx, data); err != nil {
		return fmt.Errorf("%s: %w; nothing was changed", c.Volume, err)
	}
	if c.All {
		if err := r.restoreImages(ctx); err != nil {
			return err
		}
	}
	for _, claim := range claims {
		if err := r.restoreClaim(ctx, claim); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			r.missing = append(r.missing, fmt.Sprintf("claim %s: %v", claim.Name, err))
		}
	}
	return r.finish(ctx)
}

// open chooses the backup: the one that the arguments name, else the one that the cluster was restored from, else the newest.
func (r *bulkRestore) open(ctx context.Context, data *adminapi.ClusterData) error {
	key, err := (keyFlags{KeyFile: r.KeyFile}).key()
	if err != nil {
		return err
	}
	place, name, err := locate(r.Volume)
	if err != nil {
		return err
	}
	file, scheduled := target.ParseName(filepath.Base(cmp.Or(name, data.RestoredFrom)))
	switch {
	case name != "" && !scheduled:
		return nil
	case r.At != "" || !scheduled:
		file.Name = ""
	case file.Cluster != data.Cluster:
		return fmt.Errorf("it is a backup of cluster %s, and this is cluster %s", file.Cluster, data.Cluster)
	}
	if r.backup, err = chooseBackup(ctx, volumefile.Reader{Place: place, Key: key}, data.Cluster, file.Name, r.At); err != nil {
		return fmt.Errorf("for cluster %s, %w", data.Cluster, err)
	}
	if r.KeyFile == "" {
		return errors.New("--key-file is missing: volumes and images are encrypted for the key from `peer backup key`")
	}
	r.say(strings.TrimSpace("Using the backup " + r.backup.Name + ". " + laterData(r.backup, r.At)))
	return nil
}

var errNotScheduled = errors.New("only scheduled backups have volumes and images")

func (r *bulkRestore) restoreImages(ctx context.Context) error {
	images, err := r.peer.Restores().MissingImages(ctx)
	if err != nil {
		return err
	}
	done := map[imageapi.Blob]bool{}
	for _, image := range images {
		name := image.Names()[0]
		switch err := r.restoreImage(ctx, image.Listed, done); {
		case ctx.Err() != nil:
			return ctx.Err()
		case err == nil:
			r.restored++
		case image.Used:
			r.missing = append(r.missing, fmt.Sprintf("image %s: %v; push it again", name, err))
		default:
			r.say(fmt.Sprintf("Image %s, which nothing uses, is not restored: %v.", name, err))
		}
	}
	if !r.Yes || len(images) == 0 {
		return nil
	}
	return r.peer.Restores().RetryPods(ctx)
}

func (r *bulkRestore) restoreImage(ctx context.Context, image imageapi.Listed, done map[imageapi.Blob]bool) error {
	switch {
	case r.backup == nil:
		return errNotScheduled
	case !r.backup.HasImage(image):
		return errors.New("the backup does not have it")
	}
	r.say(fmt.Sprintf("Image %s: restoring %s.", image.Names()[0], backupview.Size(image.Size())))
	for _, blob := range image.Blobs {
		if done[blob] || !r.Yes {
			continue
		}
		err := streamRestore(func(to io.Writer) error {
			return r.backup.ReadBlob(ctx, blob, func(content io.Reader) error {
				_, err := io.Copy(to, content)
				return err
			})
		}, func(from io.Reader) error { return r.peer.Restores().Blob(ctx, blob, from) })
		if err != nil {
			return err
		}
		done[blob] = true
	}
	return nil
}

// restoreClaim returns why a claim has no data afterwards.
func (r *bulkRestore) restoreClaim(ctx context.Context, claim adminapi.ClaimData) error {
	switch {
	case claim.Kind == backupplan.Other:
		r.say(fmt.Sprintf("Claim %s is in no backup: %s.", claim.Name, claim.Reason))
		return nil
	case claim.State == adminapi.DataPresent:
		r.say(fmt.Sprintf("Claim %s keeps the data that it has.", claim.Name))
		return nil
	case claim.State == adminapi.DataUnknown:
		return fmt.Errorf("%s; if that node is lost for good, first remove it with `peer delete node`", claim.Unknown)
	case r.backup == nil:
		return errNotScheduled
	}
	source, err := r.backup.Catalog.SourceFor(r.backup.Backup, restoreTarget(claim, r.Volume), r.claims, r.AllowInconsistent)
	switch {
	case err != nil:
		return err
	case source.Chain == nil && claim.Kind == backupplan.Local && claim.State == adminapi.DataMissing:
		return fmt.Errorf("it has no data, and cannot be restored: %s. To start empty: peer volume reset %s", source.Reason, claim.Name)
	case source.Chain == nil:
		return fmt.Errorf("it has no data, and cannot be restored: %s. If its host still has the data, let that host join again under its name, "+
			"with volumes/ and copies/. Only if the data is lost for good, delete the claim and create it again", source.Reason)
	case claim.State == adminapi.DataNodeGone && r.All && r.To == "":
		return fmt.Errorf("its node %s is not in the cluster: join that host, or choose another with `--node %[1]s --to NODE`", claim.Node)
	}
	line := fmt.Sprintf("Claim %s: restoring its data from %s. %s", claim.Name, backupplan.Stamp(source.Time), sentence(source.Reason))
	r.say(strings.TrimSpace(line))
	err = r.restoreVolume(ctx, claim, source.Chain)
	if err == nil {
		r.restored++
	}
	return err
}

// sentence capitalizes the reason of an item.
func sentence(reason string) string {
	if reason == "" {
		return ""
	}
	return strings.ToUpper(reason[:1]) + reason[1:]
}

func (r *bulkRestore) restoreVolume(ctx context.Context, claim adminapi.ClaimData, chain *backupplan.Chain) error {
	if claim.Kind == backupplan.Replicated {
		head, err := r.backup.Describe(ctx, chain.Last())
		if err != nil || !r.Yes {
			return err
		}
		return restoreReplicated(ctx, r.peer.Volumes(), r.backup.Reader, head, adminapi.VolumeRestore{Volume: claim.Volume}, r.say)
	}
	to := adminapi.FilesRestore{Claim: claim.Name, Bytes: chain.Bytes, DryRun: true}
	if claim.State == adminapi.DataNodeGone {
		to.Node = r.To
	}
	if err := r.peer.Restores().Files(ctx, to, strings.NewReader(""), r.say); err != nil || !r.Yes {
		return err
	}
	to.DryRun = false
	return restoreFiles(ctx, r.peer, r.backup.Location, chain, to, r.say)
}

// finish waits for the workloads if nothing is missing, and lists what is.
func (r *bulkRestore) finish(ctx context.Context) error {
	if r.Yes && r.Wait > 0 && len(r.missing) == 0 {
		var err error
		if r.missing, err = r.awaitWorkloads(ctx); err != nil {
			return err
		}
	}
	if len(r.missing) > 0 {
		r.say("Missing:")
	}
	for _, line := range r.missing {
		r.say("  " + line)
	}
	switch {
	case !r.Yes:
		r.say("Nothing was changed. Add --yes to restore.")
	case len(r.missing) == 0 && r.Wait > 0:
		r.say(fmt.Sprintf("Volumes and images restored: %d. All workloads are ready.", r.restored))
	default:
		r.say(fmt.Sprintf("Volumes and images restored: %d.", r.restored))
	}
	if len(r.missing) > 0 {
		return errors.New("the restore is incomplete: the list above says what is missing; run the same command again to continue")
	}
	return nil
}

// awaitWorkloads returns those that are not ready in time.
func (r *bulkRestore) awaitWorkloads(ctx context.Context) ([]string, error) {
	var told time.Time
	for began := time.Now(); ; {
		unready, err := r.peer.Restores().Unready(ctx)
		if err == nil && len(unready) == 0 || time.Since(began) > r.Wait {
			return unready, err
		}
		if time.Since(told) > 3*progressEvery && err == nil {
			told = time.Now()
			r.say(fmt.Sprintf("Workloads that are not ready yet: %d. The first: %s", len(unready), unready[0]))
		}
		if err := sleep.For(ctx, time.Second); err != nil {
			return nil, err
		}
	}
}
