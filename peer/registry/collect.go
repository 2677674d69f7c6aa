package registry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/opencontainers/go-digest"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/internal/rules/imagename"
	"shoal/internal/scheduled"
	"shoal/peer/health/problems"
	"shoal/peer/registry/replicas"
	"shoal/peer/registry/retention"
	"shoal/peer/wire/imageapi"
)

const (
	// collectInterval is the pause between collections, which read all objects of the cluster.
	collectInterval = time.Hour
	// namedLost is how many lost images the problem names.
	namedLost = 5
)

// collect deletes the Images that retention does not keep, once an hour. Their blobs go later, on each host.
func (r *Registry) collect(ctx context.Context, images []imageapi.Image) error {
	now := r.config.Now()
	if !scheduled.Enabled() || now.Sub(r.collected).Abs() < collectInterval {
		return nil
	}
	plan, scanned, err := r.plan(ctx, len(images) > 0, retention.Plan)
	if err != nil || !scanned {
		return err
	}
	r.collected = now
	for i := 0; i < len(plan) && r.config.Leads(); i++ { // the round may have begun long ago
		_, failed := r.apply(ctx, plan[i:i+1])
		err = errors.Join(err, failed)
	}
	return err
}

type planner func([]imageapi.Image, []imageapi.Tag, []imagename.Name, time.Time) [][]retention.Deletion

// plan reads what a planner needs. It scans the cluster's objects only if an image could be deleted, and reports whether it did.
func (r *Registry) plan(ctx context.Context, hasImages bool, planner planner) (plan [][]retention.Deletion, scanned bool, err error) {
	now, catalog := r.config.Now(), r.config.Catalog
	// The Images are read after the tags, because a tag without its Image would be deleted.
	tags, err := catalog.Tags(ctx, "")
	var images []imageapi.Image
	if err == nil && (hasImages || len(tags) > 0) {
		images, err = catalog.Images(ctx, "")
	}
	if err != nil || len(planner(images, tags, nil, now)) == 0 {
		return nil, false, err
	}
	used := retention.NewUses(images, tags)
	if err := catalog.Used(ctx, used.Add); err != nil {
		return nil, false, err
	}
	for _, name := range used.Names {
		if name.App == "" {
			r.config.Log.Warn("a Helm release is too large to search for images, so the registry keeps all images of its namespace",
				"namespace", name.Namespace)
		}
	}
	return planner(images, tags, used.Names, now), true, nil
}

// apply returns the Images that it has deleted.
func (r *Registry) apply(ctx context.Context, plan [][]retention.Deletion) (deleted []imageapi.Image, failed error) {
	for _, steps := range plan {
		images, err := r.delete(ctx, steps)
		deleted = append(deleted, images...)
		// A conflict means that a user has pushed or changed the object meanwhile.
		if !apierrors.IsConflict(err) && !apierrors.IsNotFound(err) {
			failed = errors.Join(failed, err)
		}
	}
	return deleted, failed
}

// delete stops at the first failure, because later steps may be the children of an image that stays.
func (r *Registry) delete(ctx context.Context, steps []retention.Deletion) (deleted []imageapi.Image, err error) {
	for _, step := range steps {
		if image := step.Image; image != nil {
			if err := r.config.Catalog.DeleteImage(ctx, *image); err != nil {
				return deleted, err
			}
			deleted = append(deleted, *image)
			r.config.Log.Info("deleted an old, unused image from the registry",
				"namespace", image.Namespace, "repository", image.Spec.Repository, "digest", image.Spec.Digest, "tags", len(step.Tags))
		}
		for _, tag := range step.Tags {
			if err := r.config.Catalog.DeleteTag(ctx, tag); err != nil {
				return deleted, err
			}
		}
	}
	return deleted, nil
}

// CollectNow implements space.Registry, for a disk that would refuse a write. It deletes the Images that the hourly collection would delete
// later, with their blobs on this host. Other unreferenced blobs may belong to a running push or wait for `peer undo`, and get pressedGrace.
// CollectNow may run beside Maintain.
func (r *Registry) CollectNow(ctx context.Context) (images int, bytes int64, err error) {
	store := r.config.Replicas.Store
	local, err := store.List()
	if err != nil || len(local) == 0 {
		return 0, 0, err
	}
	plan, _, err := r.plan(ctx, true, retention.PlanEarly)
	if err != nil {
		return 0, 0, err
	}
	deleted, failed := r.apply(ctx, plan)
	pushed := map[digest.Digest]time.Time{}
	for _, image := range deleted {
		for _, blob := range imageapi.ContentOf([]imageapi.ImageSpec{image.Spec}) {
			if image.Spec.Pushed.After(pushed[blob.Digest]) {
				pushed[blob.Digest] = image.Spec.Pushed.Time
			}
		}
	}
	remaining, err := r.config.Catalog.Images(ctx, "")
	if err != nil {
		return len(deleted), 0, errors.Join(failed, err)
	}
	_, unreferenced := partition(local, remaining)
	for _, blob := range unreferenced {
		var gone bool
		if at, released := pushed[blob.Digest]; released {
			gone, err = store.RemoveEarly(blob.Digest, at)
		} else {
			gone, err = store.Retire(blob.Digest, pressedGrace)
		}
		failed = errors.Join(failed, err)
		if gone && err == nil {
			bytes += blob.Size
		}
	}
	return len(deleted), bytes, failed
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
	r.lost.Store(new(problems.LostImages.Line(strings.Join(names, ", "))))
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
