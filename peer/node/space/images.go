package space

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/bytesize"
	"shoal/internal/diskspace"
	"shoal/internal/scheduled"
)

const (
	// minIdle protects an image that was just pulled or imported for a pod that is about to start.
	minIdle = 2 * time.Minute
	// maxIdle is how long a cached image stays on a disk with enough free space.
	maxIdle = 7 * 24 * time.Hour
	// An image that was found to be needed is checked again after shortRecheck if space is short, and otherwise after longRecheck.
	shortRecheck = 5 * time.Minute
	longRecheck  = 6 * time.Hour
	// namedImages is how many images an event names.
	namedImages = 5
)

// Image is an image on the node.
type Image struct {
	ID, Name string
	Layers   []diskspace.Layer
	// InUse: a pod on this node names the image, or the auto-deploy directory has it. It is never removed.
	InUse bool
	// Pulled: the image came from a registry, and not from a tarball.
	Pulled bool
}

// Images are those of the node.
type Images interface {
	List(ctx context.Context) ([]Image, error)
	// Needed returns the IDs of the images that a workload or a kept revision names, and that the cluster's registry lacks.
	Needed(ctx context.Context) (map[string]bool, error)
	// Remove returns when the space is free. It skips images that have come into use, and returns the IDs of the others.
	Remove(ctx context.Context, ids []string) ([]string, error)
}

// imageState is what this process has seen of an image.
type imageState struct {
	used time.Time // the last use, or the first sight
	kept time.Time // when the image was last found to be needed
}

// listImages returns all images, and the unused ones with the least recently used first.
func (o *Owner) listImages(ctx context.Context) (all, unused []Image, err error) {
	if all, err = o.stores.Images.List(ctx); err != nil {
		return nil, nil, err
	}
	now, states := o.cfg.Now(), make(map[string]*imageState, len(all))
	for _, image := range all {
		state := cmp.Or(o.images[image.ID], &imageState{used: now})
		states[image.ID] = state
		if image.InUse {
			state.used = now
		} else {
			unused = append(unused, image)
		}
	}
	o.images = states
	slices.SortFunc(unused, func(a, b Image) int {
		return cmp.Or(states[a.ID].used.Compare(states[b.ID].used), cmp.Compare(a.ID, b.ID))
	})
	_, cached := choose(all, o.unchecked(unused, longRecheck), math.MaxInt64)
	o.cached.Store(cached)
	return all, unused, nil
}

// unchecked returns the pulled images that were not found to be needed within the last recheck.
func (o *Owner) unchecked(images []Image, recheck time.Duration) []Image {
	now := o.cfg.Now()
	return slices.DeleteFunc(slices.Clone(images), func(i Image) bool { return !i.Pulled || now.Sub(o.images[i.ID].kept) < recheck })
}

// idle returns the images that were unused for at least so long.
func (o *Owner) idle(images []Image, duration time.Duration) []Image {
	now := o.cfg.Now()
	return slices.DeleteFunc(slices.Clone(images), func(i Image) bool { return now.Sub(o.images[i.ID].used) < duration })
}

// cachedImages returns those of the unused images that can be pulled again. After an error, that is none.
func (o *Owner) cachedImages(ctx context.Context, unused []Image, recheck time.Duration) ([]Image, error) {
	candidates := o.unchecked(unused, recheck)
	if len(candidates) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, clusterTimeout)
	defer cancel()
	needed, err := o.stores.Images.Needed(ctx)
	return slices.DeleteFunc(candidates, func(image Image) bool {
		if err == nil && !needed[image.ID] {
			return false
		}
		o.images[image.ID].kept = o.cfg.Now()
		return true
	}), err
}

// choose returns the first candidates whose removal frees so many bytes, or all of them, and what that frees. A layer counts when its last
// image goes.
func choose(all, candidates []Image, bytes int64) (chosen []Image, freed int64) {
	if len(candidates) == 0 {
		return nil, 0
	}
	users := map[string]int{}
	for _, image := range all {
		for _, layer := range image.Layers {
			users[layer.Key]++
		}
	}
	for i, image := range candidates {
		if freed >= bytes {
			return candidates[:i], freed
		}
		for _, layer := range image.Layers {
			users[layer.Key]--
			if users[layer.Key] == 0 {
				freed += layer.Bytes
			}
		}
	}
	return candidates, freed
}

// remove removes some of all images. It returns those that are gone, and what that has freed.
func (o *Owner) remove(ctx context.Context, all, images []Image) (removed []Image, freed int64, err error) {
	if len(images) == 0 {
		return nil, 0, nil
	}
	ids := make([]string, len(images))
	for i, image := range images {
		ids[i] = image.ID
	}
	ids, err = o.stores.Images.Remove(ctx, ids)
	removed = slices.DeleteFunc(slices.Clone(images), func(image Image) bool { return !slices.Contains(ids, image.ID) })
	for _, id := range ids {
		delete(o.images, id)
	}
	_, freed = choose(all, removed, math.MaxInt64)
	o.cached.Store(max(o.cached.Load()-freed, 0))
	return removed, freed, err
}

// collectImages is the routine collection of a round.
func (p *pass) collectImages(ctx context.Context) {
	switch thresholds := p.owner.cfg.Thresholds; {
	case !scheduled.Enabled():
		_, _, _ = p.owner.listImages(ctx) // it notes which images are in use
	case thresholds.Explicit():
		goal := thresholds.Goal(p.Usage)
		p.removeCached(ctx, goal, minIdle, shortRecheck)
		if p.free() < goal {
			p.removeKept(ctx, goal, minIdle)
		}
	case p.Free < p.Marks.Alert:
		p.removeCached(ctx, p.Marks.Target, 0, shortRecheck)
	case p.Free < p.Marks.Collect:
		p.removeCached(ctx, p.Marks.Target, minIdle, shortRecheck)
	default:
		p.removeCached(ctx, math.MaxInt64, maxIdle, longRecheck)
	}
}

// removeCached removes images that can be pulled again, until goal bytes are free by measurement.
func (p *pass) removeCached(ctx context.Context, goal int64, idle, recheck time.Duration) {
	o := p.owner
	missing := func() int64 {
		if p.FewInodes && idle == 0 {
			return max(goal-p.Free, p.missing(goal))
		}
		return goal - p.Free
	}
	all, unused, err := o.listImages(ctx)
	if err != nil || missing() <= 0 {
		return // the node's status reports a runtime that is down
	}
	cached, err := o.cachedImages(ctx, o.idle(unused, idle), recheck)
	if err != nil {
		o.cfg.Log.Debug("cannot tell which unused images can be pulled again, so all are kept for now", "error", err)
	}
	removed, freed := p.removeWhile(ctx, all, cached, missing)
	if len(removed) > 0 {
		o.event(corev1.EventTypeNormal, ReasonImagesRemoved, "Removed unused images that can be pulled again, which freed %s: %s",
			bytesize.Format(freed), names(removed))
	}
}

// removeKept removes any unused images until goal bytes are free. It follows removeCached.
func (p *pass) removeKept(ctx context.Context, goal int64, idle time.Duration) {
	o := p.owner
	all, unused, err := o.listImages(ctx)
	if err != nil {
		return
	}
	removed, freed := p.removeWhile(ctx, all, o.idle(unused, idle), func() int64 { return p.missing(goal) })
	if len(removed) > 0 {
		o.event(corev1.EventTypeWarning, ReasonKeptRemoved, "Removed unused images that may not be in any registry, which freed %s of the disk of "+
			"%s: %s", bytesize.Format(freed), p.Path, names(removed))
	}
}

// removeWhile removes candidates, in their order, while bytes are missing. It measures after each batch.
func (p *pass) removeWhile(ctx context.Context, all, candidates []Image, missing func() int64) (removed []Image, freed int64) {
	for len(candidates) > 0 && missing() > 0 && ctx.Err() == nil {
		batch, _ := choose(all, candidates, missing())
		candidates = candidates[len(batch):]
		gone, bytes, err := p.owner.remove(ctx, all, batch)
		if err != nil {
			p.owner.cfg.Log.Warn("cannot remove an unused image", "error", err)
		}
		all = without(all, gone)
		removed = append(removed, gone...)
		freed += bytes
		p.freed(bytes)
	}
	return removed, freed
}

func without(all, some []Image) []Image {
	ids := map[string]bool{}
	for _, image := range some {
		ids[image.ID] = true
	}
	return slices.DeleteFunc(slices.Clone(all), func(image Image) bool { return ids[image.ID] })
}

func names(images []Image) string {
	var list []string
	for _, image := range images[:min(len(images), namedImages)] {
		list = append(list, image.Name)
	}
	if more := len(images) - len(list); more > 0 {
		list = append(list, fmt.Sprintf("%d more", more))
	}
	return strings.Join(list, ", ")
}

// Prune removes the cached images now, or with all set every unused image.
func (o *Owner) Prune(ctx context.Context, all bool) (pruned diskspace.Pruned, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	images, unused, err := o.listImages(ctx)
	if err != nil {
		return pruned, err
	}
	if !all {
		if unused, err = o.cachedImages(ctx, unused, 0); err != nil {
			return pruned, fmt.Errorf("cannot tell which images can be pulled again (--all removes every unused image): %w", err)
		}
	}
	removed, freed, err := o.remove(ctx, images, unused)
	pruned.Bytes = freed
	for _, image := range removed {
		pruned.Images = append(pruned.Images, image.Name)
	}
	if len(removed) > 0 {
		o.event(corev1.EventTypeNormal, ReasonImagesRemoved, "peer image prune has freed %s: %s", bytesize.Format(freed), names(removed))
	}
	return pruned, err
}

// ImageUses returns the space of the images by kind. A shared layer counts once, for the kind that would keep it longest.
func (o *Owner) ImageUses(ctx context.Context) (map[diskspace.Kind]int64, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	all, unused, err := o.listImages(ctx)
	if err != nil {
		return nil, err
	}
	cached, _ := o.cachedImages(ctx, unused, 0) // after an error the images count as kept, as they do in a collection
	_, cachedBytes := choose(all, cached, math.MaxInt64)
	_, unusedBytes := choose(all, unused, math.MaxInt64)
	_, allBytes := choose(all, all, math.MaxInt64)
	return map[diskspace.Kind]int64{
		diskspace.CachedImages: cachedBytes, diskspace.KeptImages: unusedBytes - cachedBytes, diskspace.UsedImages: allBytes - unusedBytes,
	}, nil
}
