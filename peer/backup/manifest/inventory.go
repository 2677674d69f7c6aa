package manifest

import (
	"context"
	"errors"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/reclaim"
	"shoal/peer/wire/backupplan"
	"shoal/placement/replvol"
)

// Objects are those that decide what a backup has.
type Objects struct {
	Claims  []corev1.PersistentVolumeClaim
	Volumes []corev1.PersistentVolume
	Nodes   []corev1.Node
	// Pods may leave out those without claims.
	Pods []corev1.Pod

	// mounts has the nodes of the pods that write to each.
	mounts map[mount]map[string]bool
}

// ListObjects reads them from a running cluster.
func ListObjects(ctx context.Context, client kubernetes.Interface) (*Objects, error) {
	core := client.CoreV1()
	pvs, noVolumes := core.PersistentVolumes().List(ctx, metav1.ListOptions{})
	claims, noClaims := core.PersistentVolumeClaims("").List(ctx, metav1.ListOptions{})
	nodes, noNodes := core.Nodes().List(ctx, metav1.ListOptions{})
	if err := errors.Join(noVolumes, noClaims, noNodes); err != nil {
		return nil, err
	}
	o := &Objects{Claims: claims.Items, Volumes: pvs.Items, Nodes: nodes.Items}
	listed := map[string]bool{}
	for _, claim := range o.Claims {
		if listed[claim.Namespace] {
			continue
		}
		listed[claim.Namespace] = true
		pods, err := core.Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		o.Pods = append(o.Pods, pods.Items...)
	}
	return o, nil
}

// Bound is a claim with its volume.
type Bound struct {
	// Item has the outcome LeftOut, or none yet.
	backupplan.Item
	Claim *corev1.PersistentVolumeClaim
	PV    *corev1.PersistentVolume
	// Live says that the user wants no pause.
	Live bool
	// Used says that the backup of the volume concerns a pod, and Controllers own such pods.
	Used        bool
	Controllers []types.UID
}

// Inventory lists the bound claims by name, divides them into sets, and decides which of them backups leave out. record returns nil for an unknown
// replicated volume. earlier are the items of the last backup.
func (o *Objects) Inventory(record func(name string) *replvol.Record, earlier []backupplan.Item) (all []Bound) {
	claims, pvs := o.Claims, o.Volumes
	byName := map[string]*corev1.PersistentVolume{}
	for i := range pvs {
		byName[pvs[i].Name] = &pvs[i]
	}
	for i := range claims {
		claim := &claims[i]
		pv := byName[claim.Spec.VolumeName]
		if pv == nil || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID {
			continue
		}
		b := Bound{Item: Describe(pv), Claim: claim, PV: pv}
		mode, err := annotations.ParseBackup(claim.Annotations)
		owner := metav1.GetControllerOf(claim)
		switch {
		case b.Kind == backupplan.Replicated:
			if r := record(b.Volume); r != nil && r.Backup.Off {
				b.leaveOut(`its class has the parameter backup: "false"`)
			} else if mode != annotations.BackupOn || err != nil {
				b.Reason = "the annotation " + annotations.Backup + " applies only to local volumes"
			}
		case b.Kind != backupplan.Local:
		case err != nil:
			b.Reason = err.Error()
		case mode == annotations.BackupOff:
			b.leaveOut("it has the annotation " + annotations.Backup + `: "false"`)
		case owner != nil && owner.Kind == "Pod":
			b.leaveOut("it is an ephemeral volume")
		case mode == annotations.BackupLive:
			b.Live = true
			b.Reason = "without a pause, so its files may be from different instants"
		}
		all = append(all, b)
	}
	slices.SortFunc(all, func(a, b Bound) int { return strings.Compare(a.Name, b.Name) })
	assignSets(all, o.Pods, earlier)
	return all
}

// Retained lists the local volumes that the reclaim policy Retain keeps after the deletion of their claim. Backups leave them out.
func (o *Objects) Retained() (all []Bound) {
	for i := range o.Volumes {
		pv := &o.Volumes[i]
		retained := pv.Status.Phase == corev1.VolumeReleased && pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimRetain
		if retained && pv.Spec.ClaimRef != nil && localvolume.Is(pv) && !o.IsMigrationCopy(pv.Name) {
			b := Bound{Item: Describe(pv), PV: pv}
			b.Name += " (released)"
			b.Released = true
			b.leaveOut("its claim was deleted: bind the volume " + pv.Name + " to a claim to have it backed up")
			if slices.ContainsFunc(o.Volumes, func(next corev1.PersistentVolume) bool { return isMigrationTarget(&next) && succeeds(&next, pv.Name) }) {
				b.leaveOut("a migration was switching its claim to another volume: create another backup")
			}
			all = append(all, b)
		}
	}
	return all
}

// IsMigrationCopy reports whether a volume without a claim is the target of a migration, or a source whose files a claim has in another volume.
func (o *Objects) IsMigrationCopy(volume string) bool {
	return slices.ContainsFunc(o.Volumes, func(pv corev1.PersistentVolume) bool {
		return pv.Name == volume && isMigrationTarget(&pv) || pv.Status.Phase == corev1.VolumeBound && succeeds(&pv, volume)
	})
}

func isMigrationTarget(pv *corev1.PersistentVolume) bool {
	return pv.Labels[localvolume.MigrationLabel] != ""
}

func succeeds(pv *corev1.PersistentVolume, source string) bool {
	return slices.Contains(localvolume.Predecessors(pv), source)
}

func (b *Bound) leaveOut(reason string) {
	b.Outcome = backupplan.LeftOut
	b.Reason = reason
}

// Describe returns the item of a volume that has a claimRef, as far as the volume alone decides.
func Describe(pv *corev1.PersistentVolume) backupplan.Item {
	item := backupplan.Item{Name: pv.Spec.ClaimRef.Namespace + "/" + pv.Spec.ClaimRef.Name, Volume: pv.Name, Kind: backupplan.Other}
	switch source := pv.Spec.PersistentVolumeSource; {
	case source.CSI != nil && source.CSI.Driver == replvol.Driver:
		item.Kind = backupplan.Replicated
		item.Volume = source.CSI.VolumeHandle
		return item
	case localvolume.Is(pv):
		item.Kind = backupplan.Local
		item.Node = reclaim.NodeOf(pv)
		item.OwnDisk = localvolume.NodePathAt(source.Local.Path, pv.Name) != ""
		return item
	case source.CSI != nil:
		item.Reason = "it is a volume of the CSI driver " + source.CSI.Driver
	case source.HostPath != nil:
		item.Reason = "it is a hostPath volume"
	case source.NFS != nil:
		item.Reason = "it is an NFS volume"
	default:
		item.Reason = "Shoal has not provisioned its PersistentVolume"
	}
	item.Outcome = backupplan.LeftOut
	return item
}
