package registry

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"shoal/internal/scheduled"
	"shoal/internal/sleep"
	"shoal/peer/health/problems"
	"shoal/peer/registry/blobs"
	"shoal/peer/registry/replicas"
	"shoal/peer/wire/imageapi"
)

const (
	tick = 5 * time.Second
	// settle is how long the live hosts must stay the same before a repair, so that a restart copies nothing. It is also the pause after a
	// round that failed or found a problem.
	settle = 30 * time.Second
	// maxSettle bounds that wait while hosts keep changing, as during reboots in turn.
	maxSettle = 2 * settle
	// interval is the pause between rounds when all is well.
	interval = 10 * time.Minute

	// A blob without a reference is kept for grace, or for pressedGrace by CollectNow.
	grace        = 24 * time.Hour
	pressedGrace = time.Hour
)

// schedule decides when a round of maintenance is due. It is pure.
type schedule struct {
	cluster string // the live hosts, and whether this peer leads
	// changed is when cluster last changed, and unsettled when it first did. Both are zero once a round has seen the change.
	changed, unsettled time.Time
	next               time.Time
	// members counts the hosts that can store blobs, live or not. joined is when it last grew.
	members int
	joined  time.Time
}

// noteMembers makes a round due when a host has joined: blobs with a single replica can now get their second.
func (s *schedule) noteMembers(now time.Time, members int) {
	if s.members > 0 && members > s.members {
		s.joined = now
		s.next = now
	}
	s.members = members
}

func (s *schedule) due(now time.Time, cluster string, urgent bool) bool {
	if s.next.IsZero() {
		s.next = now.Add(interval)
	}
	if cluster != s.cluster {
		if s.changed.IsZero() {
			s.unsettled = now
		}
		s.cluster = cluster
		s.changed = now
	}
	if !s.changed.IsZero() && (now.Sub(s.changed) >= settle || now.Sub(s.unsettled) >= maxSettle) {
		s.changed = time.Time{}
		s.unsettled = time.Time{}
		return true
	}
	return urgent || !now.Before(s.next)
}

func (s *schedule) done(now time.Time, well bool) {
	switch {
	case well:
		s.next = now.Add(interval)
	case now.Sub(s.joined) < settle: // the new host may not have been ready
		s.next = now
	default:
		s.next = now.Add(settle)
	}
}

// Run does the maintenance until ctx ends.
func (r *Registry) Run(ctx context.Context) error {
	var plan schedule
	for sleep.For(ctx, tick) == nil {
		r.config.Replicas.Store.ExpireUploads()
		r.config.Replicas.Store.ExpirePromises()
		plan.noteMembers(time.Now(), r.config.Hosts.count())
		if !plan.due(time.Now(), fmt.Sprint(r.config.Hosts.Alive(), r.config.Leads()), r.degraded.Swap(false)) {
			continue
		}
		err := r.Maintain(ctx)
		if err != nil && ctx.Err() == nil {
			r.config.Log.Warn("registry maintenance failed and will be retried", "error", err)
		}
		plan.done(time.Now(), err == nil && len(r.Problems()) == 0)
	}
	return nil
}

// Maintain is one round: it verifies, collects and repairs this host's blobs, and on the leader also collects and audits the images. It
// collects nothing unless the Images of all shards can be read. It must not be called concurrently.
func (r *Registry) Maintain(ctx context.Context) error {
	store, leads := r.config.Replicas.Store, r.config.Leads()
	if !leads {
		r.lost.Store(nil)
	}
	failed := store.ExpireLinks()
	if scheduled.Enabled() {
		failed = errors.Join(failed, store.Scrub(ctx))
	}
	local, err := store.List()
	if err != nil {
		return errors.Join(failed, err)
	}
	if len(local) == 0 && !leads {
		r.single.Store(nil)
		return failed
	}
	images, err := r.config.Catalog.Images(ctx, "")
	if err != nil { // any blob may be in use, and the hosts that took the shard with them had blobs too
		var all []imageapi.Blob
		for _, stored := range local {
			all = append(all, stored.Blob)
		}
		return errors.Join(failed, err, r.repair(ctx, all))
	}
	referenced, unreferenced := partition(local, images)
	failed = errors.Join(failed, r.sweep(ctx, referenced, unreferenced), r.repair(ctx, referenced))
	if leads {
		failed = errors.Join(failed, r.audit(ctx, images), r.collect(ctx, images))
	}
	return failed
}

func specsOf(images []imageapi.Image) []imageapi.ImageSpec {
	specs := make([]imageapi.ImageSpec, len(images))
	for i, image := range images {
		specs[i] = image.Spec
	}
	return specs
}

// partition splits local blobs by whether an Image lists them. A truncated file has the wrong size, so it counts as unreferenced.
func partition(local []blobs.Stored, images []imageapi.Image) (referenced, unreferenced []imageapi.Blob) {
	listed := map[imageapi.Blob]bool{}
	for _, blob := range imageapi.ContentOf(specsOf(images)) {
		listed[blob] = true
	}
	for _, stored := range local {
		if listed[stored.Blob] {
			referenced = append(referenced, stored.Blob)
		} else {
			unreferenced = append(unreferenced, stored.Blob)
		}
	}
	return referenced, unreferenced
}

func (r *Registry) sweep(ctx context.Context, referenced, unreferenced []imageapi.Blob) (failed error) {
	store := r.config.Replicas.Store
	for _, blob := range referenced {
		if _, err := store.Keep(blob.Digest); !errors.Is(err, blobs.ErrNotFound) {
			failed = errors.Join(failed, err)
		}
	}
	if len(unreferenced) == 0 {
		return failed
	}
	keep, err := r.config.KeepDeleted(ctx)
	if err != nil {
		return errors.Join(failed, err)
	}
	count := 0
	for _, blob := range unreferenced {
		deleted, err := store.Retire(blob.Digest, max(keep, grace))
		failed = errors.Join(failed, err)
		if deleted {
			count++
		}
	}
	if count > 0 {
		r.config.Log.Info("deleted unreferenced blobs of the registry", "count", count)
	}
	return failed
}

func (r *Registry) repair(ctx context.Context, referenced []imageapi.Blob) error {
	result, err := r.config.Replicas.Repair(ctx, referenced)
	if err != nil {
		return err
	}
	if result.Single == 0 || r.config.Hosts.count() < replicas.Wanted {
		r.single.Store(nil)
		return nil
	}
	reason := "no other host is available"
	if result.Err != nil {
		reason = strings.ReplaceAll(result.Err.Error(), "\n", "; ")
	}
	r.single.Store(new(problems.SingleBlobs.Line(result.Single, reason)))
	return nil
}

// HandOver copies this host's blobs to other hosts before the peer leaves the cluster. The host accepts no blobs until Resume.
func (r *Registry) HandOver(ctx context.Context, progress func(string)) error {
	return r.config.Replicas.HandOver(ctx, func() ([]imageapi.Blob, error) {
		local, err := r.config.Replicas.Store.List()
		if err != nil || len(local) == 0 {
			return nil, err
		}
		images, err := r.config.Catalog.Images(ctx, "")
		referenced, _ := partition(local, images)
		if len(referenced) > 0 {
			progress(fmt.Sprintf("handing over %d blobs of the registry", len(referenced)))
		}
		return referenced, err
	})
}

// Resume reverts HandOver when the peer stays after all.
func (r *Registry) Resume() { r.config.Replicas.Resume() }
