package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic/dynamicinformer"
	"k8s.io/client-go/tools/cache"

	"shoal/peer/wire/releaseapi"
	"shoal/placement/replvol"
)

// Snapshots use the upstream custom resources. The upstream snapshot-controller creates a VolumeSnapshotContent for each
// VolumeSnapshot, and this file does the work of the csi-snapshotter sidecar. A snapshot is a volume like any other, with its own
// replicas. See https://github.com/kubernetes-csi/external-snapshotter
const (
	snapshotGroup    = "snapshot.storage.k8s.io"
	contentFinalizer = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"
	beingDeleted     = "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted"
	allowModeChange  = "snapshot.storage.kubernetes.io/allow-volume-mode-change"
)

var (
	snapshotKind = schema.GroupVersionResource{Group: snapshotGroup, Version: "v1", Resource: "volumesnapshots"}
	contentKind  = schema.GroupVersionResource{Group: snapshotGroup, Version: "v1", Resource: "volumesnapshotcontents"}
)

// content holds the fields of a VolumeSnapshotContent that the controller reads.
type content struct {
	metav1.ObjectMeta `json:"metadata"`
	Spec              struct {
		Driver         string `json:"driver"`
		DeletionPolicy string `json:"deletionPolicy"`
		Source         struct {
			VolumeHandle   string `json:"volumeHandle"`
			SnapshotHandle string `json:"snapshotHandle"`
		} `json:"source"`
		SourceVolumeMode  *corev1.PersistentVolumeMode `json:"sourceVolumeMode"`
		VolumeSnapshotRef corev1.ObjectReference       `json:"volumeSnapshotRef"`
	} `json:"spec"`
}

func readContent(u *unstructured.Unstructured) (*content, error) {
	c := &content{}
	return c, runtime.DefaultUnstructuredConverter.FromUnstructured(u.Object, c)
}

// handle names the snapshot's volume.
func (c *content) handle() string {
	if c.Spec.Source.SnapshotHandle != "" {
		return c.Spec.Source.SnapshotHandle
	}
	return "snapshot-" + string(c.Spec.VolumeSnapshotRef.UID)
}

// snapshotContents is the informer cache of VolumeSnapshotContents. It runs only while their CRD is installed.
type snapshotContents struct {
	cache.Store
	end context.CancelFunc
}

func (s *snapshotContents) stop() {
	if s != nil {
		s.end()
	}
}

// hasSnapshots reports whether the VolumeSnapshotContent CRD is installed.
func (k *Controller) hasSnapshots() bool {
	_, defined, _ := k.Definitions.GetStore().GetByKey(contentKind.GroupResource().String()) // stores do not fail
	return defined
}

func (p *pass) reconcileSnapshots(ctx context.Context) error {
	if !p.hasSnapshots() {
		p.contents.stop()
		p.contents = nil
		return nil
	}
	if p.contents == nil {
		informer := dynamicinformer.NewFilteredDynamicInformer(p.Dynamic, contentKind, "", 0, nil, nil).Informer()
		wake := func(any) { p.wake() }
		if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{AddFunc: wake, UpdateFunc: func(_, now any) { wake(now) }}); err != nil {
			return err
		}
		running, end := context.WithCancel(context.WithoutCancel(ctx))
		p.contents = &snapshotContents{informer.GetStore(), end}
		go informer.RunWithContext(running)
	}
	var failed []error
	for _, object := range p.contents.List() {
		u := object.(*unstructured.Unstructured)
		if c, err := readContent(u); err == nil && c.Spec.Driver == replvol.Driver {
			failed = append(failed, ignoreGone(p.reconcileSnapshot(ctx, u, c)))
		}
	}
	return errors.Join(failed...)
}

func (p *pass) reconcileSnapshot(ctx context.Context, u *unstructured.Unstructured, c *content) error {
	unbound := c.Spec.Source.SnapshotHandle != "" && c.Spec.VolumeSnapshotRef.UID == ""
	if c.DeletionTimestamp != nil && (unbound || metav1.HasAnnotation(c.ObjectMeta, beingDeleted)) {
		return p.deleteSnapshot(ctx, u, c)
	}
	var problem error
	if _, begun, _ := unstructured.NestedString(u.Object, "status", "snapshotHandle"); p.Volumes.Get(c.handle()) == nil {
		problem = fmt.Errorf("there is no snapshot %s", c.handle())
		if !begun && c.Spec.Source.VolumeHandle != "" {
			if patched, err := p.recordLayout(ctx, c); patched || err != nil {
				return err // the change causes another pass
			}
			problem = p.beginSnapshot(ctx, c)
		}
	}
	before, _, _ := unstructured.NestedMap(u.Object, "status")
	status := map[string]any{"readyToUse": false}
	switch r := p.Volumes.Get(c.handle()); {
	case r == nil && problem == nil:
		return nil
	case r == nil || !r.Snapshot:
		p.waiting = true
		if problem == nil {
			problem = fmt.Errorf("%s is a volume, not a snapshot", r.Name)
		}
		if reported, _, _ := unstructured.NestedString(before, "error", "message"); reported == problem.Error() {
			return nil
		}
		status["error"] = map[string]any{"message": problem.Error(), "time": metav1.NewTime(p.now).ToUnstructured()}
		if before["snapshotHandle"] != nil {
			status["snapshotHandle"] = before["snapshotHandle"]
		}
	default:
		status["snapshotHandle"], status["restoreSize"] = r.Name, r.Size
		if !r.Taken.IsZero() {
			status["readyToUse"], status["creationTime"] = true, r.Taken.UnixNano()
		}
	}
	if apiequality.Semantic.DeepEqual(before, status) {
		return nil
	}
	u = u.DeepCopy()
	u.Object["status"] = status
	_, err := p.Dynamic.Resource(contentKind).UpdateStatus(ctx, u, metav1.UpdateOptions{})
	return err
}

// recordLayout notes in a snapshot's content where its claim has the files, because the snapshot may outlive the claim.
func (p *pass) recordLayout(ctx context.Context, c *content) (patched bool, err error) {
	pv := p.byHandle[c.Spec.Source.VolumeHandle]
	if pv == nil || pv.Spec.ClaimRef == nil {
		return false, nil
	}
	claim, missing := p.claims.PersistentVolumeClaims(pv.Spec.ClaimRef.Namespace).Get(pv.Spec.ClaimRef.Name)
	if missing != nil || claim.UID != pv.Spec.ClaimRef.UID {
		return false, nil
	}
	patch, err := releaseapi.CopyPatch(&c.ObjectMeta, &claim.ObjectMeta)
	if patch != nil {
		_, err = p.Dynamic.Resource(contentKind).Patch(ctx, c.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	return patch != nil, err
}

func (p *pass) beginSnapshot(ctx context.Context, c *content) error {
	source, ref := p.Volumes.Get(c.Spec.Source.VolumeHandle), c.Spec.VolumeSnapshotRef
	if source == nil || source.Deleted {
		return fmt.Errorf("there is no volume %s", c.Spec.Source.VolumeHandle)
	}
	return p.createClone(ctx, replvol.Record{
		Name: c.handle(), Claim: ref.Namespace + "/" + ref.Name, Size: source.Size, Want: source.Want, Seal: source.Seal, Snapshot: true,
	}, source)
}

func (p *pass) deleteSnapshot(ctx context.Context, u *unstructured.Unstructured, c *content) error {
	if r := p.Volumes.Get(c.handle()); r != nil && r.Snapshot && c.Spec.DeletionPolicy == "Delete" {
		if gone, err := p.delete(ctx, r.Name); !gone {
			return err
		}
	}
	if !slices.Contains(c.Finalizers, contentFinalizer) {
		return nil
	}
	u = u.DeepCopy()
	u.SetFinalizers(slices.DeleteFunc(u.GetFinalizers(), func(f string) bool { return f == contentFinalizer }))
	_, err := p.Dynamic.Resource(contentKind).Update(ctx, u, metav1.UpdateOptions{})
	return err
}

// snapshotSource returns the volume name of a VolumeSnapshot. The content must refer back to the snapshot, because any user can
// create a snapshot that names another user's content.
func (p *pass) snapshotSource(ctx context.Context, o *order, name string) (string, error) {
	claim := o.claim
	snapshot, err := p.Dynamic.Resource(snapshotKind).Namespace(claim.Namespace).Get(ctx, name, metav1.GetOptions{})
	if err != nil {
		return "", fmt.Errorf("source snapshot %s: %w", name, err)
	}
	bound, _, _ := unstructured.NestedString(snapshot.Object, "status", "boundVolumeSnapshotContentName")
	if ready, _, _ := unstructured.NestedBool(snapshot.Object, "status", "readyToUse"); !ready || bound == "" {
		return "", fmt.Errorf("source snapshot %s is not ready yet", name)
	}
	u, err := p.Dynamic.Resource(contentKind).Get(ctx, bound, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	switch c, err := readContent(u); {
	case err != nil:
		return "", err
	case c.Spec.VolumeSnapshotRef.UID != snapshot.GetUID() || c.Spec.VolumeSnapshotRef.Namespace != claim.Namespace:
		return "", fmt.Errorf("content %s belongs to another snapshot, not to %s", bound, name)
	case c.Spec.Driver != replvol.Driver:
		return "", fmt.Errorf("snapshot %s belongs to driver %s", name, c.Spec.Driver)
	case c.Spec.SourceVolumeMode != nil && isBlock(c.Spec.SourceVolumeMode) != isBlock(claim.Spec.VolumeMode) && c.Annotations[allowModeChange] != "true":
		return "", fmt.Errorf("snapshot %s has a different volume mode, and its content lacks the annotation %s", name, allowModeChange)
	default:
		o.original = &c.ObjectMeta
		return c.handle(), nil
	}
}
