package recovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"shoal/peer/backup/catalog"
	"shoal/peer/backup/target"
	"shoal/peer/registry/blobs"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/imageapi"
)

// Backup is a scheduled cluster backup, with what the location has for it.
type Backup struct {
	*Location
	*catalog.Backup
	blobs map[string][]string // files by digest
}

// ReadBlob passes the content of a blob to use. A blob has a file for each backup-key, and those of the backup's manifest come first.
func (b *Backup) ReadBlob(ctx context.Context, blob imageapi.Blob, use func(io.Reader) error) error {
	var own, others []string
	for _, name := range b.blobs[blob.Digest.String()] {
		if b.names(name) {
			own = append(own, name)
		} else {
			others = append(others, name)
		}
	}
	err := fmt.Errorf("the backup has no blob %s", blob.Digest)
	for i, name := range append(own, others...) {
		opened := false
		failed := b.read(ctx, name, func(content io.Reader) error {
			opened = true
			return use(content)
		})
		if opened || target.IsTransport(failed) {
			return failed
		}
		if i == 0 {
			err = failed
		}
	}
	return err
}

func (b *Backup) names(file string) (named bool) {
	if b.Manifest != nil {
		_, named = b.Manifest.Files[file]
	}
	return named
}

// HasImage reports whether the location has a file for each blob of an image.
func (b *Backup) HasImage(image imageapi.Listed) bool {
	return !slices.ContainsFunc(image.Blobs, func(blob imageapi.Blob) bool {
		return blob.Digest.Validate() != nil || len(b.blobs[blob.Digest.String()]) == 0
	})
}

// Account says of each volume and image of a cluster backup whether the backup has it. A failed volume with a time can be restored from an
// earlier backup. With verify, Account reads all data. Its error means that the location has failed, and says nothing about the backup.
func (b *Backup) Account(ctx context.Context, c *Contents, verify bool) (items []backupplan.Item, err error) {
	for _, item := range c.Volumes {
		s := b.Catalog.Source(b.Backup, item, c.Volumes, false)
		if s.Kind == backupplan.Local && s.Outcome == backupplan.Failed && !s.Listed && c.predatesData() {
			s.Outcome = backupplan.LeftOut
			s.Reason = c.neverSaved("local volumes")
		}
		if s.Chain != nil {
			if err := b.check(ctx, &s, verify); target.IsTransport(err) {
				return nil, err
			} else if err != nil {
				s = s.Fail(err.Error())
			}
		}
		items = append(items, s.Item)
	}
	verified := map[imageapi.Blob]error{}
	for _, image := range c.Images {
		item := backupplan.Item{Name: image.Names()[0], Kind: backupplan.Image, Outcome: backupplan.Saved, Time: b.Time, Bytes: image.Size()}
		switch {
		case !b.HasImage(image) && c.predatesData():
			item = backupplan.Item{Name: item.Name, Kind: item.Kind, Outcome: backupplan.LeftOut, Reason: c.neverSaved("images")}
		case !b.HasImage(image):
			item = b.lackingImage(item.Name)
		case verify:
			if err := b.verifyImage(ctx, image, verified); target.IsTransport(err) {
				return nil, err
			} else if err != nil {
				item = backupplan.Item{Name: item.Name, Kind: item.Kind, Outcome: backupplan.Failed, Reason: err.Error()}
			}
		}
		items = append(items, item)
	}
	return items, ctx.Err()
}

// Verdict is the result of the check, for the items of Account. What is left out does not fail it.
func (b *Backup) Verdict(c *Contents, items []backupplan.Item) error {
	var failed []string
	for _, item := range backupplan.With(items, backupplan.Failed) {
		if item.Time.IsZero() {
			failed = append(failed, item.Name+": "+item.Reason)
		} else {
			failed = append(failed, item.Name+": a restore takes its data from "+backupplan.Stamp(item.Time)+" ("+item.Reason+")")
		}
	}
	switch {
	case len(failed) > 0:
		return fmt.Errorf("%d of %d volumes and images cannot be restored from this backup: %s", len(failed), len(items), strings.Join(failed, "; "))
	case len(backupplan.With(items, backupplan.Saved)) == 0:
	case b.Unreadable != nil:
		return b.Unreadable
	case b.State == "" && !c.predatesData():
		return errors.New("the backup has no manifest: it is still running, was interrupted, or was overtaken by a later one")
	}
	return nil
}

// check reads the files of a volume, or without verify as much as proves the key.
func (b *Backup) check(ctx context.Context, s *catalog.Source, verify bool) error {
	switch {
	case s.Kind == backupplan.Local && verify:
		return b.MergeFiles(ctx, io.Discard, s.Chain)
	case s.Kind == backupplan.Local:
		return b.read(ctx, s.Chain.Last(), func(io.Reader) error { return nil })
	}
	head, err := b.Head(ctx, s.Chain.Last())
	if err != nil {
		return err
	}
	s.Bytes = head.Size
	if verify {
		return b.Verify(ctx, head)
	}
	return b.VerifyHeads(ctx, head)
}

// lackingImage is the item of an image without all its blobs. The manifest may know why.
func (b *Backup) lackingImage(name string) backupplan.Item {
	for i := 0; b.Manifest != nil && i < len(b.Manifest.Images); i++ {
		if item := b.Manifest.Images[i]; item.Name == name && item.Reason != "" {
			return item
		}
	}
	return backupplan.Item{Name: name, Kind: backupplan.Image, Outcome: backupplan.Failed, Reason: "the location lacks files of its blobs"}
}

func (b *Backup) verifyImage(ctx context.Context, image imageapi.Listed, verified map[imageapi.Blob]error) error {
	for _, blob := range image.Blobs {
		if _, done := verified[blob]; !done {
			verified[blob] = b.ReadBlob(ctx, blob, func(content io.Reader) error {
				_, err := io.Copy(io.Discard, blobs.Verify(content, blob, nil))
				return err
			})
		}
		if verified[blob] != nil {
			return verified[blob]
		}
	}
	return nil
}
