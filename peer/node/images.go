package node

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"shoal/runtime/credentials"
	"shoal/runtime/engine"
	"shoal/runtime/plan"
	"shoal/runtime/stats"
)

// credentials returns this host's sources of image pull credentials.
func (g *base) credentials() (*credentials.Node, error) {
	found := &credentials.Node{}
	if g.cfg.Platform.Simulated() {
		return found, nil
	}
	found.Files = credentials.DockerFiles()
	if g.cfg.ProviderConfig == "" {
		return found, nil
	}
	objects := g.client.objects()
	accounts := credentials.Accounts{Get: objects.ServiceAccount, Token: objects.Token}
	var err error
	if found.Providers, err = credentials.OpenProviders(g.cfg.ProviderConfig, g.cfg.ProviderDir, accounts, g.cfg.Log); err != nil {
		return nil, fmt.Errorf("--image-credential-provider-config: %w", err)
	}
	return found, nil
}

// collectPause is the minimum time between two collections. containerd deletes content asynchronously, so freed space shows only later.
const collectPause = time.Minute

// images garbage-collects the images that no pod on this node uses. Only the goroutine of Node.measure runs it.
type images struct {
	engine     engine.Engine
	stats      *stats.Host
	bound      *dispatcher
	thresholds plan.ImageThresholds
	log        *slog.Logger

	used      plan.ImageUse
	collected time.Time
	// keep holds the names and IDs of images that are never removed, even if unused.
	keep atomic.Pointer[map[string]bool]
}

// removable returns the images that are not in keep.
func (i *images) removable(there []engine.Image) []engine.Image {
	keep := i.keep.Load()
	if keep == nil {
		return there
	}
	return slices.DeleteFunc(slices.Clone(there), func(image engine.Image) bool {
		return (*keep)[image.ID] || slices.ContainsFunc(image.Names, func(name string) bool { return (*keep)[name] })
	})
}

// collect removes unused images, least recently used first, when the image disk is above its threshold.
func (i *images) collect(ctx context.Context, now time.Time) {
	there, err := i.engine.ListImages(ctx)
	if err != nil {
		return // the evictor logs this error under disk pressure
	}
	bound := i.bound.all()
	i.used.Note(there, bound, now)
	available, capacity, err := i.stats.ImageDisk(ctx)
	if err != nil || now.Sub(i.collected) < collectPause {
		return
	}
	excess := i.thresholds.Excess(available, capacity)
	if excess <= 0 {
		return
	}
	i.collected = now
	var removed int64
	for _, image := range i.used.Collect(i.removable(there), bound, excess, now) {
		if err := i.engine.RemoveImage(ctx, image.ID); err != nil {
			i.log.Warn("an unused image could not be removed", "image", image.Names, "error", err)
			continue
		}
		removed += image.Size
		i.log.Info("an unused image was removed", "image", image.Names, "size", image.Size)
	}
	if removed < excess {
		i.log.Warn("the image disk is filling up, and no unused image is left to remove",
			"used", fmt.Sprintf("%d %%", 100-available*100/max(capacity, 1)), "wanted", excess, "removed", removed)
	}
}

// removeLargest removes the largest image that no pod here uses, and reports whether there was one.
func (i *images) removeLargest(ctx context.Context) bool {
	there, err := i.engine.ListImages(ctx)
	if err != nil {
		i.log.Warn("images could not be listed for removal", "error", err)
		return false
	}
	for _, image := range plan.UnusedImages(i.removable(there), i.bound.all()) {
		if err := i.engine.RemoveImage(ctx, image.ID); err != nil {
			i.log.Warn("an unused image could not be removed", "image", image.Names, "error", err)
			continue
		}
		i.log.Info("an unused image was removed, disk is short", "image", image.Names, "size", image.Size)
		return true
	}
	return false
}
