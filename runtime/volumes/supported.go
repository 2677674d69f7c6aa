package volumes

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/localvolume"
)

// LocalProvisioner is the provisioner of [Local] volumes.
const LocalProvisioner = localvolume.Provisioner

// CheckKind refuses a pod's volume of a kind that no node mounts.
func CheckKind(v *corev1.Volume) error {
	switch {
	case v.EmptyDir != nil, v.HostPath != nil, v.ConfigMap != nil, v.Secret != nil, v.DownwardAPI != nil, v.Projected != nil,
		v.PersistentVolumeClaim != nil, v.Ephemeral != nil, v.CSI != nil, v.NFS != nil, v.Image != nil:
		return nil
	}
	return errNoPlugin(v)
}

func errNoPlugin(v *corev1.Volume) error {
	return fmt.Errorf("no volume plugin matched: volumes of kind %s are not built in; use a CSI driver for this storage", kindOf(v))
}

// CheckPersistentKind refuses a PersistentVolume of a kind that no node mounts.
func CheckPersistentKind(pv *corev1.PersistentVolume) error {
	if pv.Spec.CSI == nil && pv.Spec.Local == nil && pv.Spec.HostPath == nil && pv.Spec.NFS == nil {
		return errPersistentKind(pv)
	}
	return nil
}

func errPersistentKind(pv *corev1.PersistentVolume) error {
	return fmt.Errorf("persistentvolume %q is of a kind that is not supported on this node (supported: csi, local, hostPath, nfs)", pv.Name)
}

// CheckLocalClaim refuses a claim that a [Local] volume cannot satisfy.
func CheckLocalClaim(claim *corev1.PersistentVolumeClaimSpec) error {
	if claim.VolumeMode != nil && *claim.VolumeMode != corev1.PersistentVolumeFilesystem {
		return fmt.Errorf("%s provisions directories, not volumes of mode %s", LocalProvisioner, *claim.VolumeMode)
	}
	if claim.DataSource != nil || claim.DataSourceRef != nil {
		return fmt.Errorf("%s cannot fill a volume from a dataSource: use the class replicated for both claims, or remove the dataSource and copy "+
			"the files with `peer volume export` and `peer volume import`", LocalProvisioner)
	}
	for _, mode := range claim.AccessModes {
		if mode == corev1.ReadWriteMany || mode == corev1.ReadOnlyMany {
			return fmt.Errorf("%s provisions single-node volumes: ReadWriteOnce and ReadWriteOncePod, not %s", LocalProvisioner, mode)
		}
	}
	return nil
}
