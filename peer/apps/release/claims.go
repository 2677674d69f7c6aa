package release

import (
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi/manifest"
)

func (s *session) listClaims(ctx context.Context) ([]corev1.PersistentVolumeClaim, error) {
	if s.claims == nil {
		list, err := s.own.CoreV1().PersistentVolumeClaims(s.namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		s.claims = list
	}
	return s.claims.Items, nil
}

// claimNamed returns nil if there is no such claim.
func (s *session) claimNamed(ctx context.Context, name string) (*corev1.PersistentVolumeClaim, error) {
	claims, err := s.listClaims(ctx)
	if i := slices.IndexFunc(claims, func(claim corev1.PersistentVolumeClaim) bool { return claim.Name == name }); i >= 0 {
		return &claims[i], nil
	}
	return nil, err
}

// orphanClaims precedes the deletion of an object. The garbage collector would delete the claims that the object owns, such as those of a
// StatefulSet with the retention policy whenDeleted: Delete. A pod's ephemeral volumes go with the pod.
func (s *session) orphanClaims(ctx context.Context, owner *unstructured.Unstructured, dryRun bool) error {
	if owner.GroupVersionKind().GroupKind() == manifest.Pod {
		return nil
	}
	claims, err := s.listClaims(ctx)
	if err != nil {
		return err
	}
	client := s.client.Resource(corev1.SchemeGroupVersion.WithResource("persistentvolumeclaims")).Namespace(s.namespace)
	patch := fmt.Appendf(nil, `{"metadata":{"ownerReferences":[{"$patch":"delete","uid":%q}]}}`, owner.GetUID())
	for _, claim := range claims {
		if claim.DeletionTimestamp != nil ||
			!slices.ContainsFunc(claim.OwnerReferences, func(o metav1.OwnerReference) bool { return o.UID == owner.GetUID() }) {
			continue
		}
		_, err := client.Patch(ctx, claim.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{DryRun: dryRunOption(dryRun)})
		if err != nil {
			return fmt.Errorf("cannot keep its claim %s: %w", claim.Name, err)
		}
		s.warn(warning.Cost, "persistentvolumeclaim/%s stays, although its owner %s is deleted", claim.Name,
			manifest.Object{Unstructured: owner}.Ref())
	}
	return nil
}
