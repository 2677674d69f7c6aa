package volumeadmin

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"shoal/internal/bytesize"
	"shoal/internal/rules/podvolumes"
	"shoal/internal/sleep"
	"shoal/peer/backup/inuse"
	"shoal/peer/backup/volumefile"
	"shoal/peer/volume/agent"
	"shoal/peer/volume/controller"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/releaseapi"
	"shoal/placement"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/disk"
)

// Resolve implements adminapi.VolumeCalls.
func (s Service) Resolve(ctx context.Context, volume string) (string, error) {
	_, r, err := s.find(ctx, volume)
	switch {
	case err == nil:
		return r.Name, nil
	case !errors.Is(err, errNotBound):
		return "", err
	}
	host, err := s.replicaHost()
	if err == nil {
		_, err = PendingClaim(ctx, host.Client, volume)
	}
	return "", err
}

// Restore implements adminapi.VolumeCalls.
func (s Service) Restore(ctx context.Context, to adminapi.VolumeRestore, from io.Reader, progress func(string)) error {
	stream, head := bufio.NewReaderSize(from, 64<<10), &volumefile.Head{}
	if err := disk.ReadHead(stream, head); err != nil {
		return err
	}
	if to.Create {
		return s.restoreClaim(ctx, to, head, stream, progress)
	}
	host, r, err := s.find(ctx, to.Volume)
	var layout Layout
	if err == nil {
		layout, err = layoutOfVolume(ctx, host, r, head)
	}
	if err == nil {
		err = s.checkOverwrite(ctx, host, r, head)
	}
	switch {
	case err == nil && to.DryRun:
		return nil
	case to.DryRun && errors.Is(err, inuse.Err):
		progress("Not yet possible: " + err.Error() + ".")
		return nil
	case err == nil:
		err = host.Restore(ctx, r.Name, head.Seal, stream)
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	progress(fmt.Sprintf("Volume %s is restored on %s. Its other replicas are being rebuilt.", r.Name, s.Self.Name))
	return layout.Apply(ctx, host.Client)
}

// originalOf returns the claim of a backup, or nil if the volume had none.
func originalOf(head *volumefile.Head) *corev1.PersistentVolumeClaim {
	if head.Released {
		return nil
	}
	return head.Manifest
}

func layoutOfVolume(ctx context.Context, host *Host, r *replvol.Record, head *volumefile.Head) (Layout, error) {
	pv, err := host.PersistentVolume(ctx, r.Name)
	if err != nil || pv == nil || pv.Spec.ClaimRef == nil {
		return Layout{}, err
	}
	ref := pv.Spec.ClaimRef
	switch claim, err := host.Client.CoreV1().PersistentVolumeClaims(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{}); {
	case apierrors.IsNotFound(err), err == nil && claim.UID != ref.UID:
		return Layout{}, nil
	case err != nil:
		return Layout{}, err
	default:
		return PlanLayout(claim, originalOf(head))
	}
}

func (s Service) checkOverwrite(ctx context.Context, host *Host, r *replvol.Record, head *volumefile.Head) error {
	pv, err := host.PersistentVolume(ctx, r.Name)
	if err != nil {
		return err
	}
	if err := checkBackupFits(ctx, host, head, r, pv); err != nil {
		return err
	}
	if pv != nil && pv.Spec.StorageClassName != "" {
		class, err := host.Client.StorageV1().StorageClasses().Get(ctx, pv.Spec.StorageClassName, metav1.GetOptions{})
		if err != nil && !apierrors.IsNotFound(err) {
			return err
		}
		node, failed := host.Client.CoreV1().Nodes().Get(ctx, s.Self.Name, metav1.GetOptions{})
		if failed == nil && err == nil {
			failed = controller.CheckTopology(class, node)
		}
		if failed != nil {
			return fmt.Errorf("%w: run the restore on another node", failed)
		}
	}
	if pv == nil || pv.Spec.ClaimRef == nil {
		return host.CanRestore(ctx, r)
	}
	return awaitRelease(ctx,
		func() error { return host.CanRestore(ctx, cmp.Or(host.Volumes.Get(r.Name), r)) },
		func() []*corev1.Pod { return podsOfClaim(ctx, host.Client, pv.Spec.ClaimRef) })
}

// releaseTimeout is how long a node may take to release a volume after its last pod has gone.
const releaseTimeout = 20 * time.Second

// awaitRelease repeats a check while the volume is in use although no pod uses it, as directly after `peer stop`.
func awaitRelease(ctx context.Context, check func() error, users func() []*corev1.Pod) error {
	var pods []*corev1.Pod
	releasing := func(err error) bool {
		if !errors.Is(err, inuse.Err) {
			return false
		}
		pods = users()
		return !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return !placement.Finished(pod) })
	}
	err := sleep.Retry(ctx, sleep.Retries{Every: time.Second / 4, Timeout: releaseTimeout, If: releasing}, check)
	if errors.Is(err, inuse.Err) {
		return fmt.Errorf("%w%s", err, inuse.HowToStop(pods))
	}
	return err
}

// podsOfClaim returns no pods if it cannot list them. The volume's record decides whether the volume is in use.
func podsOfClaim(ctx context.Context, client kubernetes.Interface, claim *corev1.ObjectReference) (users []*corev1.Pod) {
	pods, err := client.CoreV1().Pods(claim.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil
	}
	for i := range pods.Items {
		used := podvolumes.Mounted(&pods.Items[i]) // a Compose service also lists the claims that only decide its node
		mounts := func(v corev1.Volume) bool {
			return used[v.Name] && v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == claim.Name
		}
		if slices.ContainsFunc(pods.Items[i].Spec.Volumes, mounts) {
			users = append(users, &pods.Items[i])
		}
	}
	return users
}

// checkBackupFits returns the reason why pods could not use a volume with the contents of a backup. pv is nil if the volume has none.
func checkBackupFits(ctx context.Context, host *Host, head *volumefile.Head, r *replvol.Record, pv *corev1.PersistentVolume) error {
	encrypted := r.Seal != nil || pv != nil && pv.Spec.CSI.NodeStageSecretRef != nil
	switch {
	case head.Size > r.Size:
		return fmt.Errorf("the backup is of a volume of %s, and the target has only %s: raise the claim's storage request first",
			bytesize.Format(head.Size), bytesize.Format(r.Size))
	case head.Seal != nil && !encrypted:
		return errors.New("the backup is of an encrypted volume, and the target's storage class is not encrypted")
	case head.Seal == nil && encrypted:
		return errors.New("the backup is of an unencrypted volume, and the target's storage class is encrypted")
	case pv == nil:
		return nil
	}
	if mode := ptr.Deref(pv.Spec.VolumeMode, corev1.PersistentVolumeFilesystem); head.Mode != "" && head.Mode != mode {
		return fmt.Errorf("the backup has volume mode %s, and the target has volume mode %s", head.Mode, mode)
	}
	if has := agent.FileSystemOf(pv); has != "" && head.FileSystem != "" && has != head.FileSystem {
		return fmt.Errorf("the backup has the file system %s, and the target is mounted as %s", head.FileSystem, has)
	}
	ref := pv.Spec.CSI.NodeStageSecretRef
	if ref == nil || r.Seal.SameKey(head.Seal) {
		return nil
	}
	secret, err := host.Client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err == nil {
		_, _, err = replvol.Unlock(head.Seal, secret.Data)
	}
	if err != nil {
		return fmt.Errorf("cannot unlock the backup with Secret %s/%s: %w. Put the passphrase of %s into the Secret, as %s or %s",
			ref.Namespace, ref.Name, err, head.Time.Format(time.DateOnly), replvol.PassphraseKey, replvol.PreviousPassphraseKey)
	}
	return nil
}

// restoreClaim restores a backup into a new volume, and only then binds it to a pending or re-created claim.
func (s Service) restoreClaim(ctx context.Context, to adminapi.VolumeRestore, head *volumefile.Head, extents io.Reader, progress func(string)) error {
	host, err := s.replicaHost()
	if err != nil {
		return err
	}
	claim, plan, err := s.planClaim(ctx, host, to, head)
	var layout Layout
	if err == nil {
		layout, err = PlanLayout(claim, originalOf(head))
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if to.DryRun {
		progress(fmt.Sprintf("Claim %s gets a new volume of %s in storage class %s.", to.Volume, bytesize.Format(plan.Record.Size),
			plan.Volume.Spec.StorageClassName))
		return nil
	}
	// From here on only the end of the stream cancels, so that an interruption leaves no volume without a claim.
	ctx = context.WithoutCancel(ctx)
	var pending *corev1.PersistentVolumeClaim
	err = host.Import(ctx, plan.Record, extents, func() (err error) { pending, err = PendingClaim(ctx, host.Client, to.Volume); return err })
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := BindRestored(ctx, host.Client, plan.Volume, claim, pending); err != nil {
		return fmt.Errorf("the backup is restored into volume %s, but claim %s is not bound to it: %w", plan.Record.Name, to.Volume, err)
	}
	progress(fmt.Sprintf("Claim %s is restored on %s, as volume %s. Its other replicas are being built.", to.Volume, s.Self.Name, plan.Record.Name))
	return layout.Apply(ctx, host.Client)
}

func (s Service) planClaim(ctx context.Context, host *Host, to adminapi.VolumeRestore,
	head *volumefile.Head) (*corev1.PersistentVolumeClaim, *controller.Blueprint, error) {
	claim, err := PendingClaim(ctx, host.Client, to.Volume)
	switch {
	case err != nil:
	case claim == nil:
		claim = claimOfBackup(to, head)
		dryRun := metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}}
		_, err = host.Client.CoreV1().PersistentVolumeClaims(claim.Namespace).Create(ctx, claim, dryRun)
	case to.Class != "" && to.Class != ptr.Deref(claim.Spec.StorageClassName, ""):
		err = fmt.Errorf("claim %s exists with another storage class than --class", to.Volume)
	}
	if err != nil {
		return nil, nil, err
	}
	node, err := host.Client.CoreV1().Nodes().Get(ctx, s.Self.Name, metav1.GetOptions{})
	if err != nil {
		return nil, nil, err
	}
	plan, err := controller.NewBlueprint(ctx, host.Client, claim, node)
	if err != nil {
		return nil, nil, err
	}
	if err := checkBackupFits(ctx, host, head, &plan.Record, plan.Volume); err != nil {
		return nil, nil, err
	}
	plan.Record.Seal = head.Seal
	return claim, plan, nil
}

// claimOfBackup returns the claim that a backup was taken of, under the requested name.
func claimOfBackup(to adminapi.VolumeRestore, head *volumefile.Head) *corev1.PersistentVolumeClaim {
	claim := cmp.Or(head.Manifest, &corev1.PersistentVolumeClaim{}).DeepCopy()
	namespace, name, _ := strings.Cut(to.Volume, "/")
	if to.Volume != head.Claim {
		claim.ObjectMeta = releaseapi.CopyMeta(name, &claim.ObjectMeta)
	}
	claim.Namespace, claim.Name = namespace, name
	spec := &claim.Spec
	spec.StorageClassName = new(cmp.Or(to.Class, ptr.Deref(spec.StorageClassName, ""), controller.Class().Name))
	spec.VolumeMode = new(cmp.Or(head.Mode, corev1.PersistentVolumeFilesystem))
	spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(head.Size, resource.BinarySI)}
	if len(spec.AccessModes) == 0 {
		spec.AccessModes = []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}
	}
	return claim
}
