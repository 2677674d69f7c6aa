package controller

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/client-go/kubernetes"
	"k8s.io/component-helpers/storage/volume"
	"k8s.io/utils/ptr"

	"shoal/internal/bytesize"
	"shoal/peer/state/records"
	"shoal/placement/replvol"
)

// Blueprint is a volume as the controller would provision it, for a restore or a migration. These fill a volume first and bind it afterwards, so
// that no pod finds it empty.
type Blueprint struct {
	// Record has one replica and no seal yet.
	Record replvol.Record
	// Volume has a claimRef with a UID that no claim has.
	Volume *corev1.PersistentVolume
}

// NewBlueprint plans a volume with a new name for a claim, with its first replica on a node. It changes nothing. It returns an
// error if the claim, its class or the node does not allow the volume.
func NewBlueprint(ctx context.Context, client kubernetes.Interface, claim *corev1.PersistentVolumeClaim, node *corev1.Node) (*Blueprint, error) {
	o := &order{parameters: parameters{copies: defaultCopies}, claim: claim.DeepCopy()}
	o.claim.UID = uuid.NewUUID()
	var err error
	if o.class, err = client.StorageV1().StorageClasses().Get(ctx, volume.GetPersistentVolumeClaimClass(claim), metav1.GetOptions{}); err != nil {
		return nil, err
	}
	if !replvol.Provisions(o.class) {
		return nil, fmt.Errorf("storage class %s does not provision replicated volumes", o.class.Name)
	}
	if err := o.readClass(o.class); err != nil {
		return nil, fmt.Errorf("storage class %s: %w", o.class.Name, err)
	}
	if name := ptr.Deref(claim.Spec.VolumeAttributesClassName, ""); name != "" {
		attributes, err := client.StorageV1().VolumeAttributesClasses().Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			err = o.read(attributes.Parameters, true)
		}
		if err != nil {
			return nil, fmt.Errorf("volume attributes class %s: %w", name, err)
		}
	}
	if err := CheckClaim(claim); err != nil {
		return nil, err
	}
	if o.size, err = sizeOf(claim, o.fileSystem(claim)); err != nil {
		return nil, err
	}
	if err := CheckTopology(o.class, node); err != nil {
		return nil, err
	}
	switch offer := replvol.OfferOf(node); {
	case offer.Lacks != "":
		return nil, fmt.Errorf("node %s cannot have replicated volumes: %s", node.Name, offer.Lacks)
	case offer.Room < o.size:
		return nil, fmt.Errorf("node %s has %s of free space for volumes, and the volume needs %s", node.Name, bytesize.Format(offer.Room),
			bytesize.Format(o.size))
	}
	b := &Blueprint{Record: o.record(), Volume: o.object()}
	b.Record.Add(node.Annotations[records.PeerAnnotation], node.Name, true)
	return b, nil
}

// CheckTopology returns an error if a storage class does not allow volumes on a node.
func CheckTopology(class *storagev1.StorageClass, node *corev1.Node) error {
	if !inTopology(class.AllowedTopologies, node) {
		return fmt.Errorf("node %s is outside the allowedTopologies of storage class %s", node.Name, class.Name)
	}
	return nil
}
