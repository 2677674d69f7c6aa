package release

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/localvolume"
	"shoal/peer/wire/releaseapi"
	"shoal/placement/replvol"
)

// storage describes the cluster's storage with the server's own permissions. It reveals only the names of classes. Of other namespaces it
// reveals only whether one has a volume that the user names, and only to a user who may deploy.
func (s *session) storage(ctx context.Context, name string, volumes []string) (*releaseapi.Storage, error) {
	classes, noClasses := s.own.StorageV1().StorageClasses().List(ctx, metav1.ListOptions{})
	nodes, noNodes := s.own.CoreV1().Nodes().List(ctx, metav1.ListOptions{LabelSelector: "!" + guest.Label, Limit: 2})
	all, noVolumes := s.own.CoreV1().PersistentVolumes().List(ctx, metav1.ListOptions{})
	if err := errors.Join(noClasses, noNodes, noVolumes); err != nil {
		return nil, err
	}
	storage := &releaseapi.Storage{SeveralHosts: len(nodes.Items) > 1}
	for _, class := range classes.Items {
		switch {
		case class.Provisioner == localvolume.Provisioner:
			storage.Local = append(storage.Local, class.Name)
		case replvol.Provisions(&class):
			storage.Replicated = append(storage.Replicated, class.Name)
		}
		if metav1.HasLabel(class.ObjectMeta, releaseapi.ComposeDefaultLabel) {
			storage.Default = class.Name
		}
	}
	own := s.ownVolumes(all.Items)
	for _, pv := range own {
		if metav1.HasLabel(pv.ObjectMeta, localvolume.MigrationLabel) {
			storage.Migrating = append(storage.Migrating, pv.Spec.ClaimRef.Name)
		}
	}
	if len(volumes) > 0 && s.may(ctx, "create", releases, s.namespace, name) {
		storage.Elsewhere = s.volumesElsewhere(ctx, name, volumes)
	}
	var noBackups, noKept error
	storage.BackedUp, noBackups = s.backedUp(ctx)
	storage.Kept, noKept = s.keptVolumes(ctx, own)
	return storage, errors.Join(noBackups, noKept)
}

// backedUp returns releaseapi.Storage.BackedUp.
func (s *session) backedUp(ctx context.Context) (map[string]time.Time, error) {
	runs, err := s.Records.BackupBook().Runs(ctx)
	times := map[string]time.Time{}
	for _, item := range runs.Last.Items {
		if claim, isOwn := strings.CutPrefix(item.Name, s.namespace+"/"); isOwn && !item.Time.IsZero() {
			times[claim] = item.Time
		}
	}
	return times, err
}

// volumesElsewhere returns the volumes that Docker would share with a project of another namespace. It finds none while a shard is down,
// because no deployment waits for the shard of another namespace.
func (s *session) volumesElsewhere(ctx context.Context, release string, volumes []string) []string {
	ctx, cancel := context.WithTimeout(ctx, foreignTimeout)
	defer cancel()
	claims, err := s.own.CoreV1().PersistentVolumeClaims("").List(ctx, metav1.ListOptions{LabelSelector: composepod.ProjectLabel})
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(volumes, func(volume string) bool {
		return !slices.ContainsFunc(claims.Items, func(claim corev1.PersistentVolumeClaim) bool {
			project := claim.Labels[composepod.ProjectLabel]
			id, isVolume := strings.CutPrefix(claim.Annotations[releaseapi.ClaimSourceAnnotation], "volume ")
			isCopy := project == release || strings.HasPrefix(project, release+"-") && id == volume // a stage has volumes of its own
			return isVolume && claim.Namespace != s.namespace && !isCopy && (id == volume || isNameInProject(volume, project, id))
		})
	})
}

// isNameInProject reports whether a name is PROJECT_KEY. The project's label has dashes for its underscores.
func isNameInProject(name, project, key string) bool {
	prefix, hasKey := strings.CutSuffix(name, "_"+key)
	return hasKey && strings.ReplaceAll(prefix, "_", "-") == project
}
