package up

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

// storageObject has the fields of a manifest that tell which storage classes it needs or provides.
type storageObject struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		StorageClassName     string
		VolumeName           string
		VolumeClaimTemplates []corev1.PersistentVolumeClaim
		Replicas             *int32
		Suspend              bool
	}
	manifest releaseapi.Manifest
}

// runsPods reports whether the release waits for pods of the object.
func (o storageObject) runsPods() bool {
	return slices.Contains([]string{"Deployment", "StatefulSet", "DaemonSet", "Job"}, o.Kind) && ptr.Deref(o.Spec.Replicas, 1) > 0 && !o.Spec.Suspend
}

// classUse is a new claim, or a template for claims, whose class is not in the release.
type classUse struct {
	source, claim, class string
	// blocks is set if the release cannot become ready without the class.
	blocks bool
}

// newClassUses returns the classes that the objects which a plan creates need from the cluster.
func newClassUses(manifests []releaseapi.Manifest, plan *releaseapi.Result) (uses []classUse) {
	var objects []storageObject
	provided := []string{""}
	hasOperator := false // which may create a class when it runs
	for _, manifest := range manifests {
		o := storageObject{manifest: manifest}
		_ = json.Unmarshal(manifest.Object, &o) // other kinds have other types in these fields
		objects = append(objects, o)
		switch o.Kind {
		case "StorageClass":
			provided = append(provided, o.Metadata.Name)
		case "PersistentVolume":
			provided = append(provided, o.Spec.StorageClassName)
		case "ClusterRoleBinding":
			hasOperator = true
		}
	}
	for _, o := range objects {
		name := o.Metadata.Name
		if !slices.ContainsFunc(plan.Changes, func(c releaseapi.Change) bool {
			return c.Action == releaseapi.Create && c.Kind == o.Kind && c.Name == name
		}) {
			continue
		}
		if o.Kind == claimKind && o.Spec.VolumeName == "" {
			mounted := slices.ContainsFunc(objects, func(user storageObject) bool { return user.runsPods() && usesClaim(user.manifest, name) })
			uses = append(uses, classUse{o.manifest.Source, name, o.Spec.StorageClassName, mounted && !hasOperator})
		}
		for _, template := range o.Spec.VolumeClaimTemplates { // their claims may exist
			uses = append(uses, classUse{o.manifest.Source, template.Name, ptr.Deref(template.Spec.StorageClassName, ""), false})
		}
	}
	return slices.DeleteFunc(uses, func(use classUse) bool { return slices.Contains(provided, use.class) })
}

// checkClasses names the storage classes of new claims that do not exist. It refuses only a release that would certainly time out, if the
// command waits for it. A claim also binds to an existing volume that has the name of its class.
func (d *deployment) checkClasses(ctx context.Context, out io.Writer, waits bool) error {
	uses := newClassUses(d.manifests, d.plan)
	if len(uses) == 0 {
		return nil
	}
	classes, err := d.api.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	if err != nil || len(classes.Items) == 0 { // the user may not list them, or the cluster has only just started
		return ctx.Err()
	}
	var names []string
	for _, class := range classes.Items {
		names = append(names, class.Name)
	}
	if uses = slices.DeleteFunc(uses, func(use classUse) bool { return slices.Contains(names, use.class) }); len(uses) == 0 {
		return nil
	}
	volumes, err := d.api.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	certain := waits && err == nil
	var refusals []string
	for _, use := range uses {
		if slices.ContainsFunc(cmp.Or(volumes, &corev1.PersistentVolumeList{}).Items, func(volume corev1.PersistentVolume) bool {
			return volume.Spec.StorageClassName == use.class
		}) {
			continue
		}
		line := stdio.Plain(fmt.Sprintf("%s: the StorageClass %s of the new claim %s does not exist; available: %s",
			use.source, use.class, use.claim, strings.Join(names, ", ")))
		if certain && use.blocks {
			refusals = append(refusals, line)
		} else {
			warning.Unavailable.Printf(out, "%s", line)
		}
	}
	if len(refusals) > 0 {
		return fmt.Errorf("%s\nCorrect the class, or create it; nothing was deployed", strings.Join(refusals, "\n"))
	}
	return nil
}
