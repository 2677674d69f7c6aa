package pods

import (
	"context"
	"maps"
	"slices"
	"sync"

	"shoal/runtime/engine"
)

// unrecordedPulls are the running pulls that may bring a private image. The engine shows an image before its pull returns, and so before
// imageAccess has a record of the image. Without a record, the image would pass for an imported one, which every pod may use.
type unrecordedPulls struct {
	mu  sync.Mutex
	all map[*unrecordedPull]bool
}

type unrecordedPull struct {
	ref string
	// previous is the ID of the image that ref named before the pull, or "". That image stays usable while its registry hangs.
	previous string
}

// begin tracks a pull until end is called, which must be after the image was recorded.
func (u *unrecordedPulls) begin(ctx context.Context, images engine.Images, ref string) (end func()) {
	previous, _ := images.Image(ctx, ref) // after an error, any image of that name counts as new
	pull := &unrecordedPull{ref: ref, previous: previous.ID}
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.all == nil {
		u.all = map[*unrecordedPull]bool{}
	}
	u.all[pull] = true
	return func() {
		u.mu.Lock()
		defer u.mu.Unlock()
		delete(u.all, pull)
	}
}

// brought reports whether an image has come with one of the pulls.
func (u *unrecordedPulls) brought(ctx context.Context, images engine.Images, image engine.Image) bool {
	u.mu.Lock()
	pulls := slices.Collect(maps.Keys(u.all))
	u.mu.Unlock()
	return slices.ContainsFunc(pulls, func(pull *unrecordedPull) bool {
		if pull.previous == image.ID {
			return false
		}
		current, err := images.Image(ctx, pull.ref)
		return err == nil && current.ID == image.ID
	})
}
