package distribution

import (
	"context"
	"fmt"

	"cuelabs.dev/go/oci/ociregistry"
	"github.com/opencontainers/go-digest"

	"shoal/peer/registry/imageapi"
)

// quotaInterval is after how many bytes an upload checks the quota again, because other uploads of the namespace grow beside it.
const quotaInterval = 4 << 20

// unlistedFactor times the quota may be uploaded without a manifest. With 1, the layers of a refused push would block the next for a day.
const unlistedFactor = 2

func mebibytes(n int64) string { return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20)) }

// checkImageQuota refuses a manifest that brings the namespace's Images above the quota. One that adds nothing passes, so lost content can
// always be pushed again.
func (c *call) checkImageQuota(ctx context.Context, images []imageapi.Image) error {
	quota, err := c.Catalog.Quota(ctx, c.namespace)
	if err != nil {
		return err
	}
	var used, added int64
	sizes := listedSizes(images)
	for _, size := range sizes {
		used += size
	}
	for _, blob := range c.manifest.Spec.Content() {
		if _, listed := sizes[blob.Digest]; !listed {
			sizes[blob.Digest], added = blob.Size, added+blob.Size
		}
	}
	if added == 0 || used+added <= quota {
		return nil
	}
	return c.overQuota("requested %s, used %s, limited to %s; delete images, or raise the quota", mebibytes(added), mebibytes(used), mebibytes(quota))
}

func (c *call) overQuota(format string, args ...any) error {
	return refuse(ociregistry.ErrDenied, "exceeded quota %s of namespace %s: %s", imageapi.QuotaResource, c.namespace, fmt.Sprintf(format, args...))
}

// uploadQuota limits what a namespace has on this host outside its Images: unfinished uploads, and blobs for which no manifest came.
type uploadQuota struct {
	read      bool
	limit     int64
	listed    map[digest.Digest]int64
	unchecked int
}

// checkQuota is called before each write. It checks at the first write of a request, and then at intervals.
func (w *writer) checkQuota(incoming int) (err error) {
	c, q := w.call, &w.quota
	if !q.read {
		if q.limit, err = c.Catalog.Quota(w.ctx, c.namespace); err == nil && q.limit != imageapi.NoQuota {
			var images []imageapi.Image
			images, err = c.Catalog.Images(w.ctx, c.namespace)
			q.listed = listedSizes(images)
		}
		if err != nil {
			return err
		}
		q.read, q.unchecked = true, quotaInterval
	}
	if q.unchecked += incoming; q.limit == imageapi.NoQuota || q.unchecked < quotaInterval {
		return nil
	}
	q.unchecked = 0
	defer func() {
		if err != nil {
			w.upload.Cancel()
		}
	}()
	if w.Size()+int64(incoming) > q.limit {
		return c.overQuota("the layer alone has more than %s; push a smaller image, or raise the quota", mebibytes(q.limit))
	}
	unlisted, err := c.Replicas.Store.Unlisted(c.owner, q.listed)
	if err != nil || (unlisted+int64(incoming))/unlistedFactor <= q.limit {
		return c.onThisHost(err)
	}
	return c.overQuota("the uploads of the last day that belong to no image have %s; wait until they expire, or raise the quota", mebibytes(unlisted))
}
