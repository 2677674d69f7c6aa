package controller

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"shoal/internal/bytesize"
	"shoal/internal/rules/reclaim"
	"shoal/peer/wire/releaseapi"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/driver"
)

// errNotOurs marks a claim whose data source belongs to a volume populator, which provides the volume.
var errNotOurs = errors.New("a populator makes the volume")

// order holds the validated inputs for a new volume.
type order struct {
	parameters
	claim *corev1.PersistentVolumeClaim
	class *storagev1.StorageClass
	size  int64
	// original is the metadata of the data source, once that is found.
	original *metav1.ObjectMeta
}

// provision creates a claim's volume: first the record, then the PersistentVolume. Both are named after the claim's UID, so an
// interrupted attempt can be repeated.
func (p *pass) provision(ctx context.Context, claim *corev1.PersistentVolumeClaim) error {
	if p.byHandle[volumeName(claim)] != nil {
		return nil
	}
	o, err := p.readOrder(claim)
	if err == nil && p.Volumes.Get(volumeName(claim)) == nil {
		err = p.createRecord(ctx, o)
	}
	if err == nil {
		_, err = p.Client.CoreV1().PersistentVolumes().Create(ctx, o.object(), metav1.CreateOptions{})
	}
	switch {
	case err == nil:
		p.events.Event(claim, corev1.EventTypeNormal, "ProvisioningSucceeded", "Successfully provisioned volume "+volumeName(claim))
		if o.ignored != "" {
			p.events.Event(claim, corev1.EventTypeWarning, "ParameterIgnored", "storage class "+o.class.Name+": "+o.ignored)
		}
	case !apierrors.IsAlreadyExists(err) && !errors.Is(err, errNotOurs):
		p.warn(claim, "ProvisioningFailed", err.Error())
		if errors.As(err, &nodeError{}) {
			return p.deselect(ctx, claim)
		}
	}
	return nil
}

func (p *pass) readOrder(claim *corev1.PersistentVolumeClaim) (o *order, err error) {
	o = &order{parameters: parameters{copies: defaultCopies}, claim: claim}
	if o.class, err = p.classes.Get(volume.GetPersistentVolumeClaimClass(claim)); err != nil {
		return nil, err
	}
	if err := CheckClaim(claim); err != nil {
		return nil, err
	}
	if err := o.readClass(o.class); err != nil {
		return nil, fmt.Errorf("storage class %s: %w", o.class.Name, err)
	}
	if name := ptr.Deref(claim.Spec.VolumeAttributesClassName, ""); name != "" {
		if err := p.readAttributes(name, &o.parameters); err != nil {
			return nil, err
		}
	}
	o.size, err = sizeOf(claim, o.fileSystem(claim))
	return o, err
}

func (p *pass) readAttributes(name string, into *parameters) error {
	class, err := p.attributes.Get(name)
	if err != nil {
		return err
	}
	if class.DriverName != replvol.Driver {
		return fmt.Errorf("attributes class %s belongs to driver %s, not %s", name, class.DriverName, replvol.Driver)
	}
	if err := into.read(class.Parameters, true); err != nil {
		return fmt.Errorf("attributes class %s: %w", name, err)
	}
	return nil
}

// record returns the record of the new volume, without replicas.
func (o *order) record() replvol.Record {
	r := replvol.Record{Name: volumeName(o.claim), Claim: o.claim.Namespace + "/" + o.claim.Name, Size: o.size, Want: o.copies}
	r.Backup.Off, r.MinCopies = o.noBackup, o.minCopies
	return r
}

func (p *pass) createRecord(ctx context.Context, o *order) error {
	claim := o.claim
	r := o.record()
	source, err := p.sourceOf(ctx, o)
	if err != nil {
		return err
	}
	v := p.volumeOf(&r)
	v.Rank = p.rank(ctx, r.Name, p.userOf(claim.Namespace, claim.Name), o.class)
	if name := claim.Annotations[volume.AnnSelectedNode]; name != "" {
		v.UsedOn = p.idOf(name)
		if err := p.checkNode(name, o.fileSystem(claim)); err != nil {
			return nodeError{err}
		}
	}
	if o.nearReplicas {
		p.keepNear(&v)
	}
	var existing []replvol.Volume
	for _, other := range p.Volumes.All() {
		if !other.Deleted {
			existing = append(existing, p.volumeOf(other))
		}
	}
	hosts, err := replvol.Place(p.hosts, v, existing...)
	if err != nil && v.UsedOn != "" {
		return nodeError{err}
	} else if err != nil {
		return err
	}
	if r.Seal, err = p.seal(ctx, o, source); err != nil {
		return err
	}
	if source != nil {
		if err := p.inheritLayout(ctx, o); err != nil {
			return err
		}
		return p.createClone(ctx, r, source)
	}
	r.Blank = true
	for _, id := range hosts {
		r.Add(id, p.hostByID(id).Name, true)
	}
	return p.write(ctx, r)
}

// inheritLayout makes a clone show the files that its source showed. A claim that says so itself is left as it is: the snapshots of earlier
// releases record nothing.
func (p *pass) inheritLayout(ctx context.Context, o *order) error {
	if releaseapi.IsComposeClaim(&o.claim.ObjectMeta) {
		return nil
	}
	patch, err := releaseapi.CopyPatch(&o.claim.ObjectMeta, o.original)
	if patch != nil {
		claims := p.Client.CoreV1().PersistentVolumeClaims(o.claim.Namespace)
		_, err = claims.Patch(ctx, o.claim.Name, types.MergePatchType, patch, metav1.PatchOptions{})
	}
	return err
}

// createClone creates a volume with one replica, on the node that holds its source. The other replicas are added later, as for any
// degraded volume.
func (p *pass) createClone(ctx context.Context, r replvol.Record, source *replvol.Record) error {
	holder := source.Holder(p.alive)
	if holder == nil || !p.alive(holder) {
		return fmt.Errorf("data source %s is unavailable: %s", source.Name, source.Health(p.alive).Message)
	}
	if _, err := replvol.Place(p.hosts, replvol.Volume{Size: r.Size, UsedOn: holder.Host}); err != nil {
		return fmt.Errorf("the first replica must be on the data source's node, but %w", err)
	}
	r.Source = source.Name
	r.Add(holder.Host, holder.Node, true)
	return p.write(ctx, r)
}

func (p *pass) write(ctx context.Context, r replvol.Record) error {
	for _, m := range r.Members {
		p.allocate(m.Host, r.Size)
	}
	_, err := p.Volumes.Write(ctx, r) // a concurrent writer can only have provisioned the same claim
	return err
}

// checkNode returns an error if a pod could not mount a new volume on a node.
func (p *pass) checkNode(name, fileSystem string) error {
	node, err := p.nodes.Get(name)
	if err != nil {
		return err
	}
	switch offer := replvol.OfferOf(node); {
	case offer.Lacks != "":
		return fmt.Errorf("node %s does not support replicated volumes: %s", name, offer.Lacks)
	case fileSystem != "" && !slices.Contains(offer.FileSystems, fileSystem):
		return fmt.Errorf("node %s cannot create the file system: install %s there", name, strings.Join(driver.Tools[fileSystem], ", "))
	default:
		return nil
	}
}

// seal returns the encryption seal of a new volume, or nil if it is not encrypted. A clone has its source's blocks, and so its key.
func (p *pass) seal(ctx context.Context, o *order, source *replvol.Record) (*replvol.Seal, error) {
	ref := o.secret(o.claim)
	if source != nil && (ref == nil) != (source.Seal == nil) {
		return nil, errors.New("a volume is encrypted if its source is, and only then: choose a storage class like that of the source")
	}
	if ref == nil {
		return nil, nil
	}
	var seal *replvol.Seal
	secret, err := p.Client.CoreV1().Secrets(ref.Namespace).Get(ctx, ref.Name, metav1.GetOptions{})
	if err == nil && source != nil {
		seal = source.Seal
		_, _, err = replvol.Unlock(seal, secret.Data)
	} else if err == nil {
		seal, err = replvol.NewSeal(string(secret.Data[replvol.PassphraseKey]), []byte(rand.Text()))
	}
	if err != nil {
		return nil, fmt.Errorf("the key for the volume, in %s/%s: %w", ref.Namespace, ref.Name, err)
	}
	return seal, nil
}

// sourceOf returns the volume or snapshot that a claim is cloned from, or nil if it has no data source.
func (p *pass) sourceOf(ctx context.Context, o *order) (source *replvol.Record, err error) {
	ref := o.claim.Spec.DataSourceRef
	if ref == nil {
		return nil, nil
	}
	if namespace := ptr.Deref(ref.Namespace, o.claim.Namespace); namespace != o.claim.Namespace {
		return nil, errors.New("the data source must be in the claim's namespace")
	}
	var handle string
	switch ptr.Deref(ref.APIGroup, "") + "/" + ref.Kind {
	case "/PersistentVolumeClaim":
		handle, err = p.cloneSource(o, ref.Name)
	case snapshotGroup + "/VolumeSnapshot":
		handle, err = p.snapshotSource(ctx, o, ref.Name)
	default:
		return nil, errNotOurs
	}
	if err != nil {
		return nil, err
	}
	switch source = p.Volumes.Get(handle); {
	case source == nil || source.Deleted:
		return nil, fmt.Errorf("data source %s was deleted", handle)
	case source.Size > o.size:
		return nil, fmt.Errorf("the claim requests %s, but its data source has %s", bytesize.Format(o.size), bytesize.Format(source.Size))
	default:
		return source, nil
	}
}

func (p *pass) cloneSource(o *order, name string) (string, error) {
	from, err := p.claims.PersistentVolumeClaims(o.claim.Namespace).Get(name)
	if err != nil {
		return "", err
	}
	pv, err := p.volumes.Get(from.Spec.VolumeName)
	switch {
	case err != nil || pv.Spec.ClaimRef == nil || pv.Spec.ClaimRef.UID != from.UID:
		return "", fmt.Errorf("source claim %s is not bound yet", name)
	case !isOurs(pv):
		return "", fmt.Errorf("source claim %s has no replicated volume", name)
	case pv.Spec.CSI.FSType != o.fileSystem(o.claim) && (pv.Spec.CSI.FSType != "" || isBlock(pv.Spec.VolumeMode) != isBlock(o.claim.Spec.VolumeMode)):
		return "", fmt.Errorf("source claim %s has a different volume mode or file system", name)
	default:
		o.original = &from.ObjectMeta
		return pv.Spec.CSI.VolumeHandle, nil
	}
}

func (o *order) object() *corev1.PersistentVolume {
	claim, name := o.claim, volumeName(o.claim)
	pv := &corev1.PersistentVolume{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{
			volume.AnnDynamicallyProvisioned: replvol.Driver, reclaim.BudgetAnnotation: "true",
		}},
		Spec: corev1.PersistentVolumeSpec{
			Capacity:    corev1.ResourceList{corev1.ResourceStorage: *resource.NewQuantity(o.size, resource.BinarySI)},
			AccessModes: claim.Spec.AccessModes, VolumeMode: claim.Spec.VolumeMode, MountOptions: o.class.MountOptions,
			StorageClassName:              o.class.Name,
			PersistentVolumeReclaimPolicy: ptr.Deref(o.class.ReclaimPolicy, corev1.PersistentVolumeReclaimDelete),
			PersistentVolumeSource: corev1.PersistentVolumeSource{CSI: &corev1.CSIPersistentVolumeSource{
				Driver: replvol.Driver, VolumeHandle: name, FSType: o.fileSystem(claim), NodeStageSecretRef: o.secret(claim),
			}},
			ClaimRef: &corev1.ObjectReference{
				APIVersion: "v1", Kind: "PersistentVolumeClaim", Namespace: claim.Namespace, Name: claim.Name, UID: claim.UID,
			},
			NodeAffinity: &corev1.VolumeNodeAffinity{Required: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{
				MatchExpressions: []corev1.NodeSelectorRequirement{{Key: replvol.LabelPrefix + name, Operator: corev1.NodeSelectorOpExists}},
			}}}},
		},
	}
	if ptr.Deref(claim.Spec.VolumeAttributesClassName, "") != "" {
		pv.Spec.VolumeAttributesClassName = claim.Spec.VolumeAttributesClassName
	}
	if pv.Spec.PersistentVolumeReclaimPolicy == corev1.PersistentVolumeReclaimDelete {
		pv.Finalizers = []string{volume.PVDeletionProtectionFinalizer}
	}
	return pv
}
