package runner

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/bytesize"
	"shoal/internal/rules/guest"
	"shoal/internal/sleep"
	"shoal/peer/backup/filejob"
	"shoal/peer/backup/localvol"
	"shoal/peer/backup/manifest"
	"shoal/peer/backup/target"
	"shoal/peer/state/records"
	"shoal/peer/wire/backupplan"
	"shoal/placement"
)

// group is local volumes that are captured at one instant.
type group struct {
	volumes []manifest.Bound
	// locks name the node, and the controllers of the pods: two replicas of a workload are never frozen together.
	locks []string
}

// groups returns the local volumes of each set that are to be captured now, by node.
func (r *run) groups(bound []manifest.Bound) (all []*group) {
	for _, set := range sets(bound) {
		if !r.needsCapture(set) {
			continue
		}
		byNode := map[string]*group{}
		for _, b := range ofKind(set, backupplan.Local) {
			g := byNode[b.Node]
			if g == nil {
				g = &group{locks: []string{"node " + b.Node}}
				byNode[b.Node] = g
				all = append(all, g)
			}
			g.volumes = append(g.volumes, b)
			for _, controller := range b.Controllers {
				g.locks = append(g.locks, "controller "+string(controller))
			}
		}
	}
	return all
}

// needsCapture is false for a set that an earlier leader or attempt has saved for this backup. It is also false if the pause has reached a
// limit that still applies: another attempt would only freeze the pods again.
func (r *run) needsCapture(set []manifest.Bound) bool {
	failed := false
	for _, b := range ofKind(set, backupplan.Local) {
		state := r.states[b.Volume]
		switch {
		case !state.Run.Equal(r.made.Time) || state.Newest == nil || state.Newest.To != r.settings.To || state.Newest.Damage(r.Files) != "":
			return true
		case state.Inconsistent != "" && state.Pause >= r.settings.PauseLimit():
			return false
		}
		failed = failed || state.Inconsistent != "" || r.isRetry() && r.previous.Failed == "" && r.previousItem(b.Volume).Outcome == backupplan.Failed
	}
	return failed || slices.ContainsFunc(slices.Collect(maps.Values(r.companions(set))), func(c backupplan.Companion) bool { return c.Failed != "" })
}

// maxUploads bounds the groups that are stored at once. Those of guests each cost the leader the memory of one part of an upload.
const maxUploads = 8

// storeLocal backs up the local volumes that have not followed the cluster backup yet. It returns the errors by volume.
func (r *run) storeLocal(ctx context.Context, bound []manifest.Bound) map[string]string {
	all := r.groups(bound)
	locks := map[string]chan struct{}{}
	for _, g := range all {
		g.locks = slices.Compact(slices.Sorted(slices.Values(g.locks)))
		for _, name := range g.locks {
			locks[name] = make(chan struct{}, 1)
		}
	}
	failures := map[string]string{}
	slots := make(chan struct{}, maxUploads)
	var uploads sync.WaitGroup
	for _, g := range all {
		uploads.Go(func() {
			for _, name := range g.locks {
				locks[name] <- struct{}{}
				defer func() { <-locks[name] }()
			}
			slots <- struct{}{}
			defer func() { <-slots }()
			if err := r.storeGroup(ctx, g.volumes); err != nil {
				r.mu.Lock()
				defer r.mu.Unlock()
				for _, b := range g.volumes {
					failures[b.Volume] = fmt.Sprintf("node %s: %v", b.Node, err)
				}
			}
		})
	}
	uploads.Wait()
	return failures
}

func (r *run) order(volumes []manifest.Bound, node *corev1.Node) localvol.Order {
	r.mu.Lock()
	defer r.mu.Unlock()
	o := localvol.Order{Run: r.made.Time, To: r.settings.To, PeerID: node.Annotations[records.PeerAnnotation], Job: filejob.Job{For: r.settings.For}}
	if !volumes[0].Live {
		o.Job.MaxPause = r.settings.PauseLimit()
	}
	for _, b := range volumes {
		state := r.states[b.Volume]
		v := filejob.Volume{
			Name: b.Volume, Dir: b.PV.Spec.Local.Path, Namespace: b.Claim.Namespace, Claim: b.Claim.Name,
			Stem: target.FilesStem(r.Cluster, b.Volume, r.Now()),
		}
		if state.Newest.Continues(r.settings, r.Files, r.Now()) {
			v.After = state.Newest.Last()
		}
		o.Job.Volumes = append(o.Job.Volumes, v)
		o.Before = append(o.Before, state)
	}
	return o
}

// unreachableFor is how long a node or a volume may be unreachable during a run. It covers the restart of a peer.
const unreachableFor = 30 * time.Second

func (r *run) storeGroup(ctx context.Context, volumes []manifest.Bound) error {
	node := r.nodes[volumes[0].Node]
	switch {
	case node == nil:
		return errors.New("it is not in the cluster any more")
	case (&placement.Node{Object: node}).Lost():
		return errors.New("it is unreachable")
	}
	o := r.order(volumes, node)
	uploader := o.PeerID
	if guest.Is(node) {
		uploader = r.Self
	}
	defer r.note(volumes[0].Volume, "")
	for reached := r.Now(); ctx.Err() == nil; {
		status, err := r.Uploaders.Poll(ctx, uploader, o)
		switch {
		case err != nil && r.Now().Sub(reached) > unreachableFor:
			return err
		case err != nil:
			_ = sleep.For(ctx, time.Second)
		case status.Failed != "":
			return errors.New(status.Failed)
		case len(status.After) == len(volumes):
			return r.record(ctx, volumes, status.After)
		default:
			reached = r.Now()
			r.note(volumes[0].Volume, fmt.Sprintf("%s (%s)", volumes[0].Name, bytesize.Format(status.Uploaded)))
		}
	}
	return ctx.Err()
}

func (r *run) record(ctx context.Context, volumes []manifest.Bound, states []backupplan.LocalVolume) error {
	for i, b := range volumes {
		if err := r.Book.SetLocalVolume(ctx, b.Volume, &states[i]); err != nil {
			return err
		}
		r.mu.Lock()
		r.states[b.Volume] = states[i]
		r.mu.Unlock()
	}
	return nil
}
