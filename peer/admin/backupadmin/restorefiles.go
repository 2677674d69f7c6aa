package backupadmin

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/reclaim"
	"shoal/internal/warning"
	"shoal/peer/admin/volumeadmin"
	"shoal/peer/backup/filejob"
	"shoal/peer/backup/localvol"
	"shoal/peer/backup/manifest"
	"shoal/peer/node"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

// filesTarget is where the backup of a local volume goes.
type filesTarget struct {
	// claim is the bound one, the pending one, or the one to create. pending is nil in the last case.
	claim, pending *corev1.PersistentVolumeClaim
	// before is the claim's volume, or nil. after is that volume at the place of the restored files, or a new one.
	before, after *corev1.PersistentVolume
	node          *corev1.Node
}

// Files implements adminapi.RestoreCalls. The objects change only after the files are complete.
func (r Restores) Files(ctx context.Context, to adminapi.FilesRestore, from io.Reader, progress func(string)) error {
	serving, err := r.withVolumes()
	if err != nil {
		return err
	}
	t, err := r.findTarget(ctx, serving, to)
	if err != nil {
		return err
	}
	layout, err := volumeadmin.PlanLayout(t.claim, to.Template)
	if err != nil {
		return err
	}
	dir := t.after.Spec.Local.Path
	err = serving.Nodes.Receive(ctx, r.peerOf(t.node), localvol.Delivery{
		Volume: filejob.Volume{Name: t.after.Name, Dir: dir, Namespace: t.claim.Namespace, Claim: t.claim.Name},
		Bytes:  to.Bytes, Replace: to.Replace, DryRun: to.DryRun,
		Warn: func(text string) { progress(warning.Relayed.Sentencef("%s.", text)) },
	}, from)
	if err != nil {
		return fmt.Errorf("node %s: %w", t.node.Name, err)
	}
	if to.DryRun {
		if t.before == nil { // the name is chosen again by the restore itself
			dir = "a new volume"
		}
		progress(fmt.Sprintf("The files of %s go to %s on node %s.", to.Claim, dir, t.node.Name))
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	switch {
	case t.before == nil:
		err = volumeadmin.BindRestored(ctx, serving.Client, t.after, t.claim, t.pending)
	case reclaim.NodeOf(t.before) != t.node.Name || t.before.Spec.Local.Path != dir:
		err = r.Records.MoveVolume(ctx, t.before, t.after)
	}
	if err != nil {
		return fmt.Errorf("the files are restored to %s on node %s, but claim %s does not use them: %w", dir, t.node.Name, to.Claim, err)
	}
	_ = node.ReportLoss(ctx, serving.Client, t.after, false, nil) // or the node does so a little later
	progress(fmt.Sprintf("Claim %s is restored on %s.", to.Claim, t.node.Name))
	return layout.Apply(ctx, serving.Client)
}

func (r Restores) findTarget(ctx context.Context, serving *Serving, to adminapi.FilesRestore) (*filesTarget, error) {
	t, err := findClaim(ctx, serving, to)
	if err != nil {
		return nil, err
	}
	nodes := serving.Client.CoreV1().Nodes()
	if t.before != nil {
		switch own, err := nodes.Get(ctx, reclaim.NodeOf(t.before), metav1.GetOptions{}); {
		case apierrors.IsNotFound(err):
		case err != nil:
			return nil, err
		case to.Node != "" && to.Node != own.Name:
			return nil, fmt.Errorf("the volume is on node %s: restore it there, and move it with `peer volume migrate`", own.Name)
		default:
			t.node = own
		}
	}
	if t.before == nil && to.Node == "" && to.Former != "" {
		if former, err := nodes.Get(ctx, to.Former, metav1.GetOptions{}); err == nil {
			t.node = former
		} else if !apierrors.IsNotFound(err) {
			return nil, err
		}
	}
	if t.node == nil {
		if t.node, err = nodes.Get(ctx, cmp.Or(to.Node, r.Self.Name), metav1.GetOptions{}); err != nil {
			return nil, err
		}
	}
	host := r.probeNode(ctx, serving.Nodes, t.node, localvol.Probe{})
	if host.err != nil {
		return nil, fmt.Errorf("%w; if it is lost for good, first run `peer delete node %s`", host.err, t.node.Name)
	}
	class, err := classOf(ctx, serving, t)
	if err != nil {
		return nil, err
	}
	name := "pvc-" + string(uuid.NewUUID())
	nodePath, err := localvolume.NodePathOf(class)
	if t.before != nil {
		name = t.before.Name
		nodePath = localvolume.NodePathAt(t.before.Spec.Local.Path, name)
	} else if err != nil {
		return nil, err
	}
	dir := filepath.Join(host.LocalDir, name)
	if nodePath != "" {
		dir = localvolume.PathIn(nodePath, name)
	}
	t.after = node.LocalVolume(name, dir, t.node.Name, t.claim, class)
	return t, nil
}

// findClaim fills in the claim, and its volume if it has one.
func findClaim(ctx context.Context, serving *Serving, to adminapi.FilesRestore) (*filesTarget, error) {
	core := serving.Client.CoreV1()
	namespace, name, _ := strings.Cut(to.Claim, "/")
	claim, err := core.PersistentVolumeClaims(namespace).Get(ctx, name, metav1.GetOptions{})
	if err == nil && claim.Spec.VolumeName != "" {
		pv, err := core.PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
		switch {
		case err != nil:
			return nil, err
		case pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != claim.UID || manifest.Describe(pv).Kind != backupplan.Local:
			return nil, fmt.Errorf("claim %s is not bound to a local volume", to.Claim)
		case to.Class != "":
			return nil, fmt.Errorf("--class applies only to a claim that is created, and %s exists", to.Claim)
		}
		return &filesTarget{claim: claim, before: pv}, nil
	}
	t := &filesTarget{}
	if t.pending, err = volumeadmin.PendingClaim(ctx, serving.Client, to.Claim); err != nil {
		return nil, err
	}
	t.claim = t.pending
	if t.pending != nil {
		if to.Class != "" && to.Class != ptr.Deref(t.claim.Spec.StorageClassName, "") {
			return nil, fmt.Errorf("claim %s exists with another storage class than --class", to.Claim)
		}
		return t, nil
	}
	t.claim = cmp.Or(to.Template, &corev1.PersistentVolumeClaim{})
	t.claim.Namespace = namespace
	t.claim.Name = name
	t.claim.Spec.StorageClassName = new(cmp.Or(to.Class, ptr.Deref(t.claim.Spec.StorageClassName, "")))
	_, err = core.PersistentVolumeClaims(namespace).Create(ctx, t.claim, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
	return t, err
}

// classOf returns the storage class of a target. An existing volume does not need its class any more.
func classOf(ctx context.Context, serving *Serving, t *filesTarget) (*storagev1.StorageClass, error) {
	if t.before != nil {
		return &storagev1.StorageClass{}, nil
	}
	class, err := serving.Client.StorageV1().StorageClasses().Get(ctx, ptr.Deref(t.claim.Spec.StorageClassName, ""), metav1.GetOptions{})
	if err == nil && class.Provisioner != localvolume.Provisioner {
		return nil, fmt.Errorf("the backup is of a local volume, and the storage class %s is not local: restore it into a local claim, and "+
			"move that with `peer volume migrate`", class.Name)
	}
	return class, err
}
