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
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/sleep"
	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/filejob"
	"shoal/peer/backup/localvol"
	"shoal/peer/backup/manifest"
	"shoal/peer/backup/target"
	"shoal/peer/state/records"
	"shoal/peer/volume/agent"
	"shoal/placement"
	"shoal/placement/replvol"
)

// group is local volumes that are captured at one instant.
type group struct {
	volumes []manifest.Bound
	// locks name the node, and the controllers of the pods: two replicas of a workload are never frozen together.
	locks []string
}

// groups joins the local volumes that share a pod, directly or through other volumes.
func groups(bound []manifest.Bound, pods []corev1.Pod) (all []*group) {
	of := map[string]*group{}
	for _, b := range bound {
		if b.Kind != backupplan.Local || b.Outcome != "" {
			continue
		}
		g := &group{volumes: []manifest.Bound{b}, locks: []string{"node " + b.Node}}
		if all = append(all, g); !b.Live {
			of[b.Name] = g
		}
	}
	for i := range pods {
		pod := &pods[i]
		var first *group
		for _, v := range pod.Spec.Volumes {
			if v.PersistentVolumeClaim == nil || placement.Finished(pod) {
				continue
			}
			switch g := of[pod.Namespace+"/"+v.PersistentVolumeClaim.ClaimName]; {
			case g == nil || g == first || g.volumes[0].Node != pod.Spec.NodeName:
			case first == nil:
				first = g
			default:
				for _, b := range g.volumes {
					of[b.Name] = first
				}
				first.volumes = append(first.volumes, g.volumes...)
				first.locks = append(first.locks, g.locks...)
				g.volumes = nil
			}
		}
		if owner := metav1.GetControllerOf(pod); first != nil && owner != nil {
			first.locks = append(first.locks, "controller "+string(owner.UID))
		}
	}
	return slices.DeleteFunc(all, func(g *group) bool { return len(g.volumes) == 0 })
}

// maxUploads bounds the groups that are stored at once. Those of guests each cost the leader the memory of one part of an upload.
const maxUploads = 8

// storeLocal backs up the local volumes that have not followed the cluster backup yet. It returns the errors by volume.
func (r *run) storeLocal(ctx context.Context, bound []manifest.Bound, pods []corev1.Pod) map[string]string {
	all := slices.DeleteFunc(groups(bound, pods), func(g *group) bool {
		return !slices.ContainsFunc(g.volumes, func(b manifest.Bound) bool {
			state := r.states[b.Volume]
			return !state.Run.Equal(r.made.Time) || state.Newest.Damage(r.listed) != ""
		})
	})
	locks := map[string]*sync.Mutex{}
	for _, g := range all {
		g.locks = slices.Compact(slices.Sorted(slices.Values(g.locks)))
		for _, name := range g.locks {
			locks[name] = &sync.Mutex{}
		}
	}
	failures := map[string]string{}
	slots := make(chan struct{}, maxUploads)
	var uploads sync.WaitGroup
	for _, g := range all {
		uploads.Go(func() {
			for _, name := range g.locks {
				locks[name].Lock()
				defer locks[name].Unlock()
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
		if state.Newest.Continues(r.settings, r.listed, r.Now()) {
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
		case errors.Is(err, localvol.ErrOldNode) || err != nil && r.Now().Sub(reached) > unreachableFor:
			return err
		case err != nil:
			_ = sleep.For(ctx, time.Second)
		case status.Failed != "":
			return errors.New(status.Failed)
		case len(status.After) == len(volumes):
			return r.record(ctx, volumes, status.After)
		default:
			reached = r.Now()
			r.note(volumes[0].Volume, fmt.Sprintf("%s (%s)", volumes[0].Name, replvol.Bytes(status.Uploaded)))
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

// account returns what the location has of each claim. It waits for the replicated volumes.
func (r *run) account(ctx context.Context, bound []manifest.Bound, failures map[string]string) (all []manifest.Volume) {
	if listed, err := r.list(ctx); err == nil { // otherwise the new files count as missing
		r.listed = listed
	}
	waiting := time.Now()
	for _, b := range bound {
		v := manifest.Volume{Item: b.Item}
		failure := ""
		switch {
		case b.Outcome == backupplan.LeftOut:
			all = append(all, v)
			continue
		case b.Kind == backupplan.Local:
			failure = r.accountLocal(&v, b, failures[b.Volume])
		default:
			record := r.awaitReplicated(ctx, b, waiting)
			if record == nil || record.Deleted {
				continue
			}
			failure = r.accountReplicated(ctx, &v, record)
		}
		if v.Outcome = backupplan.Saved; failure != "" {
			v.Outcome = backupplan.Failed
			v.Reason = failure
		}
		if v.Backup != nil {
			v.Time = v.Backup.Time
			v.Bytes = v.Backup.Bytes
		}
		all = append(all, v)
	}
	return all
}

const notShared = ": mount the same storage at the backup directory on every node"

func (r *run) accountLocal(v *manifest.Volume, b manifest.Bound, failure string) string {
	state := r.states[b.Volume]
	v.Pause = state.Pause
	v.Claim = &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Labels: maps.Clone(b.Claim.Labels), Annotations: agent.UserAnnotations(b.Claim)},
		Spec: corev1.PersistentVolumeClaimSpec{
			StorageClassName: &b.PV.Spec.StorageClassName, AccessModes: b.PV.Spec.AccessModes, Resources: b.Claim.Spec.Resources,
		},
	}
	if usable := state.Usable(); usable != nil && usable.Damage(r.listed) == "" {
		v.Backup = usable
	}
	if state.Inconsistent != "" && state.Newest.Damage(r.listed) == "" {
		v.Inconsistent = state.Newest
	}
	switch {
	case failure != "":
		return failure
	case state.Newest == nil:
		return "the backup was interrupted"
	case state.Newest.Damage(r.listed) != "" && !target.IsBucket(r.settings.To):
		return state.Newest.Damage(r.listed) + notShared
	case state.Inconsistent != "":
		return "the copy may be inconsistent: " + state.Inconsistent + ". Raise backup-max-pause, move the claim with " +
			"`peer volume migrate --class replicated`, or accept such copies with the annotation shoal.io/backup: live"
	}
	return state.Newest.Damage(r.listed)
}

// awaitReplicated returns a volume's record when its backup has ended or cannot begin.
func (r *run) awaitReplicated(ctx context.Context, b manifest.Bound, since time.Time) *replvol.Record {
	r.note(b.Volume, b.Name)
	defer r.note(b.Volume, "")
	for {
		record := r.Replicated.Get(b.Volume)
		if record == nil || record.Deleted || record.Backup.Off || r.followed(record) {
			return record
		}
		backup := record.Backup
		held := !record.Unsure && record.Holder(func(m *replvol.Member) bool { return r.IsAlive(m.Host) }) != nil
		if held && backup.Failed == "" {
			since = time.Now()
		}
		// An error may be that of an earlier backup, and peers of version 0.3 do not say of which.
		failed := backup.Failed != "" && !backup.FailedDue.Before(r.made.Time)
		mayHaveFailed := backup.Failed != "" && backup.FailedDue.IsZero()
		if failed || (!held || mayHaveFailed) && time.Since(since) > unreachableFor || r.Now().Sub(backup.DueSince()) > replvol.BackupLateAfter &&
			backup.IsDue() || sleep.For(ctx, 100*time.Millisecond) != nil {
			return record
		}
	}
}

func (r *run) followed(record *replvol.Record) bool {
	return !record.Backup.Time.Before(r.made.Time) && (record.Backup.To == "" || record.Backup.To == r.settings.To)
}

func (r *run) accountReplicated(ctx context.Context, v *manifest.Volume, record *replvol.Record) string {
	backup := record.Backup
	if backup.File != "" {
		if listed, _ := r.place.Files(ctx, backup.File); len(listed) > 0 { // otherwise it counts as missing
			v.Backup = &backupplan.Chain{Time: backup.Time, Bytes: record.Size, Files: []backupplan.Stored{backupplan.Stored(listed[0])}}
		}
	}
	switch {
	case !r.followed(record) && backup.Failed != "":
		return "the backup failed " + backup.Failed
	case !r.followed(record):
		return "the volume is unavailable, or its backup is late: see `peer volume list`"
	case v.Backup == nil && !target.IsBucket(r.settings.To):
		return "backup file " + backup.File + " is missing" + notShared
	case v.Backup == nil:
		return "backup file " + backup.File + " is missing"
	}
	return backup.Broken
}
