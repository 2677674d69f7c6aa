package runner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"shoal/internal/stall"
	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/sealed"
	"shoal/peer/backup/target"
	"shoal/peer/registry/imageapi"
	"shoal/peer/registry/replicas"
)

// storeImages uploads the blobs that the location lacks. It returns the images, and the files of their blobs.
//
// All images are stored, also unused ones: the registry's own retention bounds those, and a restored registry would report them as lost.
func (r *run) storeImages(ctx context.Context, images []imageapi.Listed) (items []backupplan.Item, files []string) {
	defer r.note("images", "")
	outcomes := map[imageapi.Blob]error{}
	inUse := sync.OnceValues(func() (func(imageapi.Listed) bool, error) { return r.Registry.InUse(ctx) })
	for i, image := range images {
		r.note("images", fmt.Sprintf("image %d of %d", i+1, len(images)))
		item := backupplan.Item{Name: image.Names()[0], Kind: backupplan.Image, Outcome: backupplan.Saved, Time: r.made.Time}
		var failed error
		for _, blob := range image.Blobs {
			err, tried := outcomes[blob]
			if !tried {
				name := target.BlobName(r.Cluster, r.settings.For, blob.Digest.String())
				if err = r.storeBlob(ctx, blob, name); err == nil {
					files = append(files, name)
					item.Bytes += blob.Size
				}
				outcomes[blob] = err
			}
			if err != nil {
				failed = err
			}
		}
		if failed != nil {
			item = backupplan.Item{Name: item.Name, Kind: item.Kind, Outcome: backupplan.Failed, Reason: failed.Error()}
		}
		if errors.Is(failed, replicas.ErrMissing) {
			if used, err := inUse(); err == nil && !used(image) {
				item.Outcome = backupplan.LeftOut
				item.Reason = "no reachable host has its content, and nothing uses it"
			}
		}
		items = append(items, item)
	}
	return items, files
}

// minBlobFile is less than the size of the encryption's header. A shorter file has been truncated.
const minBlobFile = 100

func (r *run) storeBlob(ctx context.Context, blob imageapi.Blob, name string) error {
	if r.listed[name].Size >= minBlobFile {
		return nil
	}
	if blob.Digest.Validate() != nil { // a child of an index was deleted, or somebody has written the object by hand
		return replicas.ErrMissing
	}
	_, err := stall.Watch(ctx, func(ctx context.Context, progress func()) (int64, error) {
		content, err := r.Registry.Open(ctx, blob)
		if err != nil {
			return 0, err
		}
		defer content.Close()
		return r.place.Put(ctx, name, blob.Size+blob.Size/100, func(to io.Writer) error {
			file, err := sealed.NewWriter(progressing{to, progress}, r.settings.For, name)
			if err != nil {
				return err
			}
			_, err = io.Copy(file, content)
			return errors.Join(err, file.Close())
		})
	})
	return err
}

type progressing struct {
	io.Writer
	progress func()
}

func (w progressing) Write(p []byte) (int, error) {
	w.progress()
	return w.Writer.Write(p)
}
