package registry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/peer/health/problems"
	"shoal/peer/registry/imageapi"
	"shoal/peer/registry/replicas"
	"shoal/peer/registry/retention"
)

const (
	// collectInterval is the pause between collections, which read all objects of the cluster.
	collectInterval = time.Hour
	// namedLost is how many lost images the problem names.
	namedLost = 5
)

// collect deletes the Images that retention does not keep. Their blobs go later, on each host.
func (r *Registry) collect(ctx context.Context, images []imageapi.Image) error {
	now, catalog := r.config.Now(), r.config.Catalog
	if now.Sub(r.collected).Abs() < collectInterval {
		return nil
	}
	// The Images are read again after the tags: repair may have taken long, and a tag without its Image would be deleted.
	tags, err := catalog.Tags(ctx, "")
	if err == nil && len(images)+len(tags) > 0 {
		images, err = catalog.Images(ctx, "")
	}
	if err != nil || len(retention.Plan(images, tags, nil, now)) == 0 {
		return err
	}
	used := retention.NewUses(images, tags)
	if err := catalog.Used(ctx, used.Add); err != nil {
		return err
	}
	for _, name := range used.Names {
		if name.App == "" {
			r.config.Log.Warn("a Helm release is too large to search for images, so the registry keeps all images of its namespace",
				"namespace", name.Namespace)
		}
	}
	r.collected = now
	var failed error
	for _, steps := range retention.Plan(images, tags, used.Names, now) {
		// A conflict means that a user has pushed or changed the object meanwhile.
		if err := r.delete(ctx, steps); !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
			failed = errors.Join(failed, err)
		}
	}
	return failed
}

// delete stops at the first failure, because later steps may be the children of an image that stays.
func (r *Registry) delete(ctx context.Context, steps []retention.Deletion) error {
	for _, step := range steps {
		if image := step.Image; image != nil {
			if err := r.config.Catalog.DeleteImage(ctx, *image); err != nil {
				return err
			}
			r.config.Log.Info("deleted an old, unused image from the registry",
				"namespace", image.Namespace, "repository", image.Spec.Repository, "digest", image.Spec.Digest, "tags", len(step.Tags))
		}
		for _, tag := range step.Tags {
			if err := r.config.Catalog.DeleteTag(ctx, tag); err != nil {
				return err
			}
		}
	}
	return nil
}

// audit finds the images whose content no host has. No holder would notice them, for example after a restore from a backup.
func (r *Registry) audit(ctx context.Context, images []imageapi.Image) error {
	content := imageapi.ContentOf(specsOf(images))
	found, complete := r.config.Replicas.Find(ctx, content, replicas.Query{Everywhere: true})
	if len(found) == len(content) {
		r.lost.Store(nil)
		return nil
	}
	if !complete {
		return errors.New("a host did not say which blobs it has")
	}
	tags, err := r.config.Catalog.Tags(ctx, "")
	if err != nil {
		return err
	}
	names := lostImages(images, tags, func(blob imageapi.Blob) bool { return len(found[blob].Sources) == 0 })
	if more := len(names) - namedLost; more > 0 {
		names = append(names[:namedLost], fmt.Sprintf("%d more", more))
	}
	r.lost.Store(new(problems.LostImages.Say(strings.Join(names, ", "))))
	return nil
}

// lostImages names the images that lack a blob, by their tags if they have any. The children of an index are not named separately.
func lostImages(images []imageapi.Image, tags []imageapi.Tag, missing func(imageapi.Blob) bool) (names []string) {
	for _, image := range imageapi.List(images, tags) {
		if slices.ContainsFunc(image.Blobs, missing) {
			names = append(names, image.Names()...)
		}
	}
	slices.Sort(names)
	return names
}
