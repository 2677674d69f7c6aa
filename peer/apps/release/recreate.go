package release

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"shoal/consensus/store"
	"shoal/internal/warning"
	"shoal/peer/api/loopback"
	"shoal/peer/api/storage"
	"shoal/peer/diagnose"
	"shoal/peer/wire/imageapi"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

// version is an object as the history has it, without its status and the fields that the API assigns.
type version struct {
	manifest.Object
	uid           types.UID
	managedFields []metav1.ManagedFieldsEntry
	finished      bool
	// keepsUID is set for a claim whose volume still exists. The volume is reserved for that UID, so it binds without a change of the volume.
	keepsUID bool
}

func readVersion(kv store.KV) (version, error) {
	content, err := diagnose.Content(kv.Value)
	if err != nil {
		return version{}, refuse("the stored version cannot be read: %v", err)
	}
	metadata := diagnose.Metadata(diagnose.Ref{}, kv)
	v := version{uid: metadata.GetUID(), managedFields: metadata.GetManagedFields()}
	v.Unstructured = &unstructured.Unstructured{Object: content}
	if pod, isPod := metadata.(*corev1.Pod); isPod {
		v.finished = pod.Status.Phase == corev1.PodSucceeded || pod.Status.Phase == corev1.PodFailed
	}
	return v, nil
}

// keptSecret returns the replaced version of a Secret, if that version was written between two revisions.
func (s *session) keptSecret(ctx context.Context, key string, from, to store.Revision) (store.KV, error) {
	kv, err := s.API.KeptSecret(ctx, key)
	if err == nil && (kv.Value == nil || kv.Mod < from || kv.Mod > to) {
		err = refuse("its value is not kept: the setting keep-deleted was off, its time is over, newer values have displaced it, " +
			"or the encryption key was rotated")
	}
	return kv, err
}

// skipped says why a deleted object is not created again; "" if it is.
func (v version) skipped() string {
	owners := v.GetOwnerReferences()
	switch {
	case v.Kind() == manifest.Claim && !slices.ContainsFunc(owners, func(o metav1.OwnerReference) bool { return o.Kind == manifest.Pod.Kind }):
		return "" // its owner would create an empty one
	case len(owners) > 0:
		return fmt.Sprintf("it belongs to %s/%s", strings.ToLower(owners[0].Kind), owners[0].Name)
	case v.Kind() == manifest.Job || v.finished:
		return "it would run again"
	case v.Kind() == manifest.Secret && v.Text("type") == string(corev1.SecretTypeServiceAccountToken):
		return "a deleted token stays invalid"
	}
	return ""
}

// prepare turns a version into a manifest that can be created.
func (s *session) prepare(ctx context.Context, v *version) error {
	for _, field := range []string{"deletionTimestamp", "deletionGracePeriodSeconds", "finalizers", "ownerReferences"} {
		unstructured.RemoveNestedField(v.Object.Object, "metadata", field)
	}
	manifest.WaiveJobs(v.Object, func(job string) bool {
		_, err := s.own.BatchV1().Jobs(s.namespace).Get(ctx, job, metav1.GetOptions{})
		return err == nil
	})
	switch v.Kind() {
	case manifest.Pod:
		unstructured.RemoveNestedField(v.Object.Object, "spec", "nodeName")
		unstructured.RemoveNestedField(v.Object.Object, "spec", "ephemeralContainers")
	case manifest.Claim:
		return s.prepareClaim(ctx, v)
	}
	return nil
}

func (s *session) prepareClaim(ctx context.Context, v *version) error {
	annotations := v.GetAnnotations()
	for key := range annotations { // the binder's and the provisioner's
		prefix, _, _ := strings.Cut(key, "/")
		if slices.Contains([]string{"pv.kubernetes.io", "volume.kubernetes.io"}, prefix) || key == "volume.beta.kubernetes.io/storage-provisioner" {
			delete(annotations, key)
		}
	}
	v.SetAnnotations(annotations)
	name := v.Text("spec", "volumeName")
	if name == "" {
		return nil
	}
	volume, err := s.own.CoreV1().PersistentVolumes().Get(ctx, name, metav1.GetOptions{})
	switch {
	case err != nil && !apierrors.IsNotFound(err):
		return err
	case err == nil && volume.DeletionTimestamp == nil && volume.Spec.ClaimRef != nil && volume.Spec.ClaimRef.UID == v.uid:
		v.keepsUID = true
	default:
		unstructured.RemoveNestedField(v.Object.Object, "spec", "volumeName")
		return s.acceptEmpty(v.Ref(), "starts empty: its volume "+name+" was deleted or has another claim")
	}
	return nil
}

// acceptEmpty refuses a claim without its former data, unless the user has accepted that. Its service would look healthy, and its backups would
// displace those that have the data. The commit checks it again, because a kept volume may expire after the plan.
func (s *session) acceptEmpty(claim releaseapi.Ref, state string) error {
	if !s.allowsEmpty {
		return refuse("%s %s; accept that with `peer undo --allow empty-volume`", claim, state)
	}
	s.warn(warning.Accepted, "%s %s", claim, state)
	s.emptyClaims = append(s.emptyClaims, claim.Name)
	return nil
}

// recreate creates a prepared version.
func (s *session) recreate(ctx context.Context, v version, dryRun bool) error {
	resource, err := s.resourceOf(ctx, v.Object)
	if err != nil {
		return err
	}
	client := s.objects(resource, v.Ref())
	// Only peers may write the registry's objects, because their content grants access to blobs. Here the content is the history's.
	if resource.Group == imageapi.Group && s.may(ctx, "create", resource.GroupResource(), s.namespace, v.GetName()) {
		peer, err := s.newSession(s.namespace, loopback.Privileged())
		if err != nil {
			return err
		}
		client = peer.objects(resource, v.Ref())
	}
	creating, options := ctx, metav1.CreateOptions{FieldManager: undoManager, DryRun: dryRunOption(dryRun)}
	if v.keepsUID {
		creating = storage.WithUID(ctx, v.uid)
	}
	_, err = client.Create(creating, v.Unstructured, options)
	if v.Kind() == manifest.Service && apierrors.IsInvalid(err) {
		dropAddresses(v.Object)
		if _, err = client.Create(creating, v.Unstructured, options); err == nil {
			s.warn(warning.Unavailable, "%s gets a new cluster IP and new node ports, because an old one is in use", v.Ref())
		}
	}
	if err != nil || dryRun || len(v.managedFields) == 0 {
		return err
	}
	// With their former owners, fields that leave a manifest are removed by the next apply.
	if err := setManagedFields(ctx, client, v.GetName(), v.managedFields); aborts(ctx, err) {
		return err
	} else if err != nil {
		s.warn(warning.Cost, "%s lost its field managers: %v", v.Ref(), err)
	}
	return nil
}

func dropAddresses(service manifest.Object) {
	spec, _ := service.Object["spec"].(map[string]any)
	if spec["clusterIP"] != corev1.ClusterIPNone {
		delete(spec, "clusterIP")
		delete(spec, "clusterIPs")
	}
	delete(spec, "healthCheckNodePort")
	ports, _ := spec["ports"].([]any)
	for _, port := range ports {
		fields, _ := port.(map[string]any)
		delete(fields, "nodePort")
	}
}
