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

	"shoal/cli/client"
	"shoal/cli/client/backupview"
	"shoal/cli/client/stdio"
	"shoal/internal/sleep"
	"shoal/peer/backup/recovery"
	"shoal/peer/backup/target"
	"shoal/peer/backup/volumefile"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/imageapi"
)

// bulkRestore is `peer backup restore-volume --all` or `--node`. It restores only data that the cluster lacks, so a second run continues the first.
type bulkRestore struct {
	*volumeRestore
	peer *adminapi.Client
	say  func(string)
	// backup is nil for a file that is not a scheduled backup.
	backup *recovery.Backup
	// claims are all claims of the cluster.
	claims []backupplan.Item
	// missing has a message for each claim, image or workload that the cluster still lacks.
	missing  []string
	restored int
	team     restoredTeam
}

func (c *volumeRestore) restoreMany(ctx context.Context, root *grammar, std stdio.Streams) error {
	if c.All && c.Node != "" || c.Of != "" || c.Class != "" {
		return errors.New("--all and --node go neither together nor with --of or --class")
	}
	peer := root.local()
	data, err := peer.Restores().Claims(ctx)
	if err != nil {
		return err
	}
	r := &bulkRestore{volumeRestore: c, peer: peer, say: stdio.Lines(std.Out)}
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
		return fmt.Errorf("%s: %w; nothing was changed", c.Location, err)
	}
	r.team.isRestored = data.RestoredFrom != ""
	if err := r.team.read(ctx, root.DataDir); err != nil {
		r.say(fmt.Sprintf("Previews count like other namespaces, because they cannot be listed: %v.", err))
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
	if c.All {
		r.team.printMembers(ctx, std.Out)
	}
	return r.finish(ctx)
}

// open chooses the backup: the one that the arguments name, else the one that the cluster was restored from, else the newest.
func (r *bulkRestore) open(ctx context.Context, data *adminapi.ClusterData) error {
	key, err := backupKey(r.KeyFile, client.PassphraseFlags{})
	if err != nil {
		return err
	}
	place, name, err := locate(r.Location)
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
	r.say(strings.TrimSpace("Using the backup " + r.backup.Name + ". " + laterDataWarning(r.backup, r.At)))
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
		case r.team.previewOf(image.Repository) != "":
			r.say(fmt.Sprintf("Image %s, which is a preview's, is not restored: %v.", name, err))
		case image.Used:
			r.missing = append(r.missing, fmt.Sprintf("image %s: %v; push it again", name, err))
		default:
			r.say(fmt.Sprintf("Image %s, which nothing uses, is not restored: %v.", name, err))
		}
	}
	if !r.Apply || len(images) == 0 {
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
		if done[blob] || !r.Apply {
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

// restoreClaim restores a claim if it needs that. The error is the reason why the claim still has no data.
func (r *bulkRestore) restoreClaim(ctx context.Context, claim adminapi.ClaimData) error {
	switch {
	case claim.Kind == backupplan.Other:
		r.say(fmt.Sprintf("Claim %s is in no backup: %s.", claim.Name, claim.Reason))
		return nil
	case claim.State == adminapi.DataPresent:
		r.say(fmt.Sprintf("Claim %s keeps the data that it has.", claim.Name))
		return nil
	case r.team.previewOf(claim.Name) != "":
		r.say(r.team.settlePreview(ctx, claim, r.Apply))
		return nil
	case claim.State == adminapi.DataUnknown:
		return fmt.Errorf("%s; if that node is lost for good, first remove it with `peer delete node`", claim.Unknown)
	case r.backup == nil:
		return errNotScheduled
	}
	source, err := r.backup.Catalog.SourceFor(r.backup.Backup, restoreTarget(claim, r.Location), r.claims, r.AllowsInconsistent())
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
		if err != nil || !r.Apply {
			return err
		}
		return restoreReplicated(ctx, r.peer.Volumes(), r.backup.Reader, head, adminapi.VolumeRestore{Volume: claim.Volume}, r.say)
	}
	to := adminapi.FilesRestore{Claim: claim.Name, Bytes: chain.Bytes, DryRun: true}
	if claim.State == adminapi.DataNodeGone {
		to.Node = r.To
	}
	if err := r.peer.Restores().Files(ctx, to, strings.NewReader(""), r.say); err != nil || !r.Apply {
		return err
	}
	to.DryRun = false
	return restoreFiles(ctx, r.peer, r.backup.Location, chain, to, r.say)
}

// finish prints the result. With --wait it first waits for the workloads, unless data is missing.
func (r *bulkRestore) finish(ctx context.Context) error {
	if r.Apply && r.Wait > 0 && len(r.missing) == 0 {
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
	case !r.Apply:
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

// awaitWorkloads returns the workloads that are still not ready after --wait.
func (r *bulkRestore) awaitWorkloads(ctx context.Context) (unready []string, err error) {
	var lastPrinted time.Time
	ended := sleep.Until(ctx, sleep.Poll{Every: time.Second, Timeout: r.Wait}, func() (string, error) {
		unready, err = r.peer.Restores().Unready(ctx)
		if len(unready) > 0 && time.Since(lastPrinted) > 3*progressEvery {
			lastPrinted = time.Now()
			r.say(fmt.Sprintf("Workloads that are not ready yet: %d. The first: %s", len(unready), unready[0]))
		}
		return sleep.Unless(err == nil && len(unready) == 0, "the workloads are not ready"), nil
	})
	if errors.Is(ended, sleep.ErrTimeout) {
		return unready, err
	}
	return nil, ended
}
