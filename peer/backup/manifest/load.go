package manifest

import (
	"context"
	"errors"
	"io/fs"
	"slices"
	"time"

	"filippo.io/age"
	"golang.org/x/sync/errgroup"

	"shoal/peer/backup/catalog"
	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// Loader reads manifests into a catalog. A manifest that is damaged, or for another key or version, is marked and blocks no other. An error of
// the location ends the loading: a restore must not take older data because a connection was cut.
type Loader struct {
	Place target.Depot
	// Key is nil for only the indexes.
	Key []age.Identity
}

// All reads the manifests of a cluster, or with "" of all clusters.
func (l Loader) All(ctx context.Context, c *catalog.Catalog, cluster string) error {
	var readers errgroup.Group
	readers.SetLimit(8)
	for _, b := range c.Backups {
		if cluster == "" || b.Cluster == cluster {
			readers.Go(func() error { return l.load(ctx, c, b) })
		}
	}
	return readers.Wait()
}

// Until reads the manifests that a restore of a cluster as of a time needs: from that time back to a complete backup without later data. A
// zero time means now.
func (l Loader) Until(ctx context.Context, c *catalog.Catalog, cluster string, at time.Time) error {
	for _, b := range slices.Backward(c.Backups) {
		if b.Cluster != cluster || !at.IsZero() && b.Time.After(at) {
			continue
		}
		if err := l.load(ctx, c, b); err != nil {
			return err
		}
		_, exists := c.Files[b.Name]
		if exists && b.State == backupplan.Complete && b.Manifest != nil && (at.IsZero() || b.Time.Equal(at) || !catalog.IsAfter(c.End(b), at)) {
			break
		}
	}
	return nil
}

func (l Loader) load(ctx context.Context, c *catalog.Catalog, b *catalog.Backup) error {
	if b.State == "" || b.Manifest != nil || b.Unreadable != nil {
		return nil
	}
	m, err := Read(ctx, l.Place, l.Key, b.ManifestName())
	if errors.Is(err, fs.ErrNotExist) && b.State == backupplan.Incomplete { // a retry may have completed the backup since the listing
		return target.Transport(errors.New("the backups have changed while they were read: try again"))
	}
	if target.IsTransport(err) || ctx.Err() != nil {
		return errors.Join(err, ctx.Err())
	}
	b.Unreadable = err
	if err == nil {
		c.SetManifest(b, m)
	}
	return nil
}
