package controller

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/nodehealth"
	"shoal/peer/state/records"
	"shoal/peer/state/setting"
	"shoal/placement/replvol"
)

// keepCopies gives each volume the copies that it should have, one step at a time.
func (p *pass) keepCopies(ctx context.Context) error {
	settings, err := setting.Replication.Get(ctx, p.Records)
	if err != nil {
		return err
	}
	backups, state, err := p.Records.BackupBook().Backups(ctx)
	if err != nil {
		return err
	}
	var failed []error
	var volumes []replvol.Volume
	planned := map[string]*replvol.Record{}
	for _, r := range p.Volumes.All() {
		r, err := p.Volumes.Change(ctx, r.Name, func(r *replvol.Record) error {
			p.tidy(r, settings.ReplaceAfter)
			p.followBinding(r)
			p.scheduleBackup(r, backups, state)
			return nil
		})
		if err == nil {
			err = p.collect(ctx, r)
		}
		if err != nil && !errors.Is(err, records.ErrNoVolume) {
			failed = append(failed, err)
		}
		if err == nil && !r.Deleted && !r.Unsure && r.Source == "" {
			volumes, planned[r.Name] = append(volumes, p.describe(ctx, r)), r
			// Nothing tells when a host has been away for long enough.
			p.waiting = p.waiting || slices.ContainsFunc(r.Members, func(m replvol.Member) bool { return !p.alive(&m) || m.Failed != "" })
		}
	}
	steps := map[string]replvol.Step{}
	for _, step := range replvol.Plan(p.hosts, volumes, replvol.Options{ReplaceAfter: settings.ReplaceAfter}, p.now) {
		steps[step.Volume] = step
	}
	for name, r := range planned {
		failed = append(failed, p.take(ctx, r, steps[name]))
	}
	return errors.Join(failed...)
}

// describe is a volume with what its pod wants of it.
func (p *pass) describe(ctx context.Context, r *replvol.Record) replvol.Volume {
	v, pv := r.Volume(), p.byHandle[r.Name]
	if pv == nil || pv.Spec.ClaimRef == nil {
		v.Rank = p.rank(ctx, r.Name, nil, nil)
		return v
	}
	pod := p.userOf(pv.Spec.ClaimRef.Namespace, pv.Spec.ClaimRef.Name)
	if pod != nil {
		v.Pod = string(pod.UID)
		// An unreachable host stays the user on record, so that its pod survives a brief outage. A successor needs its replica meanwhile.
		if user := r.Member(r.UsedBy); user == nil || !p.alive(user) {
			v.UsedOn = cmp.Or(p.destination(ctx, pod), v.UsedOn)
		}
	}
	class, _ := p.classes.Get(pv.Spec.StorageClassName) // nil if it is gone
	v.Rank = p.rank(ctx, r.Name, pod, class)
	if p.wantsNear(pv, class) {
		p.keepNear(&v)
	}
	return v
}

// take carries out a step, unless the record has changed since it was planned.
func (p *pass) take(ctx context.Context, r *replvol.Record, step replvol.Step) error {
	next := r.Clone()
	switch next.Short = ""; {
	case step.Add != "":
		next.Add(step.Add, p.hostByID(step.Add).Name, false)
		p.promise(step.Add, r.Size)
		p.Log.Info("adding a volume replica", "volume", r.Name, "node", p.hostByID(step.Add).Name, "reason", step.Reason)
	case step.Remove != "":
		if !next.Drop(next.On(step.Remove), p.now) {
			return nil
		}
		p.Log.Info("removing a volume replica", "volume", r.Name, "node", r.On(step.Remove).Node, "reason", step.Reason)
	case step.Reason == r.Short:
		p.waiting = p.waiting || len(p.promised) > 0 && r.Short != ""
		return nil
	default:
		next.Short = step.Reason
	}
	_, err := p.Volumes.Write(ctx, next)
	return err
}

// tidy does for hosts what they cannot do any more, and keeps a volume that is being filled beside its source.
func (p *pass) tidy(r *replvol.Record, replaceAfter time.Duration) {
	r.ForgetRemoved(func(m *replvol.Member) bool { return !p.members[m.Host] }, p.alive, p.now)
	// A host that was fenced for its health is alive, and a release would take the volume from a pod that could not move.
	if user := r.Member(r.UsedBy); user != nil && !p.alive(user) && nodehealth.StateOf(p.nodeOf[user.Host]) == "" {
		if h := p.hostByID(user.Host); h == nil || p.now.Sub(h.Down) >= replaceAfter {
			r.Release()
		}
	}
	source := p.Volumes.Get(r.Source)
	if source == nil || r.Deleted || r.Unsure {
		return
	}
	if holder := source.Holder(p.alive); holder != nil && p.alive(holder) && r.On(holder.Host) == nil {
		for i := range r.Members {
			r.Members[i].InSync, r.Members[i].Dropped = false, true
		}
		r.Add(holder.Host, holder.Node, true)
	}
}

// collect deletes a volume that was begun for a claim which went before the volume had its object.
func (p *pass) collect(ctx context.Context, r *replvol.Record) error {
	if r.Deleted || r.Snapshot || r.Unsure || !r.Blank && r.Source == "" || p.byHandle[r.Name] != nil {
		return nil
	}
	namespace, name, _ := strings.Cut(r.Claim, "/")
	if claim, err := p.claims.PersistentVolumeClaims(namespace).Get(name); err == nil && volumeName(claim) == r.Name {
		return nil
	}
	// Informers may be behind.
	claim, err := p.Client.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if err == nil && volumeName(claim) == r.Name || err != nil && !apierrors.IsNotFound(err) {
		return err
	}
	if _, err := p.Client.CoreV1().PersistentVolumes().Get(ctx, r.Name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		return err
	}
	_, err = p.delete(ctx, r.Name)
	return err
}

// delete has the hosts remove a volume. It is false while another is being filled from it.
func (p *pass) delete(ctx context.Context, name string) (bool, error) {
	if slices.ContainsFunc(p.Volumes.All(), func(r *replvol.Record) bool { return r.Source == name && !r.Deleted }) {
		return false, nil
	}
	_, err := p.Volumes.Change(ctx, name, func(r *replvol.Record) error { r.Delete(); return nil })
	if errors.Is(err, records.ErrNoVolume) {
		err = nil
	}
	return err == nil, err
}
