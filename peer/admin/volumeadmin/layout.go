package volumeadmin

import (
	"context"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"

	"shoal/peer/wire/releaseapi"
)

// Layout is the change that makes a restored claim show the files that its original showed. The zero value changes nothing.
type Layout struct {
	claim *corev1.PersistentVolumeClaim
	patch []byte
}

// PlanLayout precedes a restore, which it may refuse. original is nil if the backup has no claim.
func PlanLayout(claim, original *corev1.PersistentVolumeClaim) (Layout, error) {
	if original == nil {
		return Layout{}, nil
	}
	patch, err := releaseapi.CopyPatch(&claim.ObjectMeta, &original.ObjectMeta)
	return Layout{claim, patch}, err
}

// Apply follows the restore.
func (l Layout) Apply(ctx context.Context, client kubernetes.Interface) error {
	if l.patch == nil {
		return nil
	}
	claims := client.CoreV1().PersistentVolumeClaims(l.claim.Namespace)
	if _, err := claims.Patch(ctx, l.claim.Name, types.MergePatchType, l.patch, metav1.PatchOptions{}); err != nil {
		return fmt.Errorf("claim %s does not say yet where its files are, so run the restore again: %w", l.claim.Name, err)
	}
	return nil
}
