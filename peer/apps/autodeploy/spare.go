package autodeploy

import (
	"context"
	"fmt"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
)

// ReasonNotPruned is the reason of the event about an object that outlives its file.
const ReasonNotPruned = "NotPruned"

var (
	claimKind = corev1.SchemeGroupVersion.WithKind("PersistentVolumeClaim")
	// holdsData are the kinds whose deletion destroys what no file can bring back.
	holdsData = []schema.GroupKind{
		claimKind.GroupKind(), {Kind: "PersistentVolume"}, {Kind: "Namespace"}, {Group: "apiextensions.k8s.io", Kind: "CustomResourceDefinition"},
	}
)

// Spare precedes the pruning of an object that has left the files. It reports whether the object must stay, because it holds data. Otherwise it
// detaches the claims that the garbage collector would delete with the object. An event names whatever stays.
func Spare(ctx context.Context, client kubernetes.Interface, live *unstructured.Unstructured) (stays bool, err error) {
	kind := live.GroupVersionKind()
	switch {
	case slices.Contains(holdsData, kind.GroupKind()):
		return true, announceSpared(ctx, client, kind, live)
	case live.GetNamespace() == "", kind.GroupKind() == schema.GroupKind{Kind: "Pod"}: // a pod owns only its ephemeral volumes
		return false, nil
	}
	claims := client.CoreV1().PersistentVolumeClaims(live.GetNamespace())
	list, err := claims.List(ctx, metav1.ListOptions{})
	if err != nil {
		return false, err
	}
	owned := slices.DeleteFunc(list.Items, func(claim corev1.PersistentVolumeClaim) bool {
		return claim.DeletionTimestamp != nil ||
			!slices.ContainsFunc(claim.OwnerReferences, func(owner metav1.OwnerReference) bool { return owner.UID == live.GetUID() })
	})
	if len(owned) > 0 && kind == appsv1.SchemeGroupVersion.WithKind("StatefulSet") { // its controller would attach the claims again
		const retain = `{"spec":{"persistentVolumeClaimRetentionPolicy":{"whenDeleted":"Retain"}}}`
		sets := client.AppsV1().StatefulSets(live.GetNamespace())
		if _, err := sets.Patch(ctx, live.GetName(), types.MergePatchType, []byte(retain), metav1.PatchOptions{}); err != nil {
			return false, err
		}
	}
	detach := fmt.Appendf(nil, `{"metadata":{"ownerReferences":[{"$patch":"delete","uid":%q}]}}`, live.GetUID())
	for _, claim := range owned {
		if _, err := claims.Patch(ctx, claim.Name, types.StrategicMergePatchType, detach, metav1.PatchOptions{}); err != nil {
			return false, fmt.Errorf("cannot keep its claim %s: %w", claim.Name, err)
		}
		if err := announceSpared(ctx, client, claimKind, &claim); err != nil {
			return false, err
		}
	}
	return false, nil
}

// announceSpared writes the event itself, because the process that installs a chart exits before a recorder would.
func announceSpared(ctx context.Context, client kubernetes.Interface, kind schema.GroupVersionKind, o metav1.Object) error {
	namespace, now := namespaceOf(Entry{Key: Key{Namespace: o.GetNamespace()}}), metav1.Now()
	_, err := client.CoreV1().Events(namespace).Create(ctx, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "not-pruned."},
		InvolvedObject: corev1.ObjectReference{
			APIVersion: kind.GroupVersion().String(), Kind: kind.Kind, Namespace: o.GetNamespace(), Name: o.GetName(), UID: o.GetUID(),
		},
		Type: corev1.EventTypeNormal, Reason: ReasonNotPruned, Source: corev1.EventSource{Component: fieldManager},
		Message:        "It has left the auto-deploy files, and stays because it may hold data: `peer delete` deletes it",
		FirstTimestamp: now, LastTimestamp: now, Count: 1,
	}, metav1.CreateOptions{})
	if apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		return nil
	}
	return err
}
