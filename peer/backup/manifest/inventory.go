package manifest

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/localvolume"
	"shoal/peer/backup/backupplan"
	"shoal/peer/volume/reclaim"
	"shoal/placement/replvol"
)

// Bound is a claim with its volume.
type Bound struct {
	// Item has the outcome LeftOut, or none yet.
	backupplan.Item
	Claim *corev1.PersistentVolumeClaim
	PV    *corev1.PersistentVolume
	// Live says that the user wants no pause.
	Live bool
}

// Inventory lists the bound claims by name, and decides which of them backups leave out. record returns nil for an unknown replicated volume.
func Inventory(claims []corev1.PersistentVolumeClaim, pvs []corev1.PersistentVolume, record func(name string) *replvol.Record) (all []Bound) {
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
	return all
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
