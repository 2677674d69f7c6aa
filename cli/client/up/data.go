package up

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/localvolume"
	"shoal/internal/warning"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/releaseapi"
)

// checkData fails if a claim of the release has lost its data. The pods that were running then stay ready.
func (d *deployment) checkData(ctx context.Context, out io.Writer, revision int) error {
	claims, err := d.api.CoreV1().PersistentVolumeClaims(d.namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		if !apierrors.IsForbidden(err) {
			warning.Incomplete.Printf(out, "the volumes were not checked: %s", stdio.Plain(err.Error()))
		}
		return nil
	}
	var losses []error
	for i := range claims.Items {
		claim := &claims.Items[i]
		loss, growth := localvolume.Loss(claim), pendingGrowth(claim)
		if loss == nil && growth == "" || !slices.ContainsFunc(d.manifests, func(m releaseapi.Manifest) bool { return usesClaim(m, claim.Name) }) {
			continue
		}
		if loss == nil {
			warning.Failed.Printf(out, "%s", stdio.Plain(growth))
		} else {
			losses = append(losses, errors.New(stdio.Plain(loss.Message)+". "+localvolume.Remedy(d.namespace+"/"+claim.Name)))
		}
	}
	if len(losses) == 0 {
		return nil
	}
	return fmt.Errorf("revision %d is deployed, but %w", revision, errors.Join(losses...))
}

// pendingGrowth says what a claim needs to get the size that it asks for, or returns "".
func pendingGrowth(claim *corev1.PersistentVolumeClaim) string {
	has, asked := claim.Status.Capacity.Storage(), claim.Spec.Resources.Requests.Storage()
	if has.IsZero() || has.Cmp(*asked) >= 0 {
		return ""
	}
	cause := "if `peer get pvc -n " + claim.Namespace + "` does not show the new size within two minutes, restart its service"
	for _, c := range claim.Status.Conditions {
		if c.Type == corev1.PersistentVolumeClaimControllerResizeError || c.Type == corev1.PersistentVolumeClaimNodeResizeError {
			cause = c.Message
		}
	}
	return fmt.Sprintf("the claim %s still has %s instead of %s: %s", claim.Name, has, asked, cause)
}

// usesClaim reports whether a manifest is a claim, or a pod or workload that mounts it.
func usesClaim(manifest releaseapi.Manifest, name string) bool {
	var object struct {
		Kind     string
		Metadata struct{ Name string }
		Spec     struct {
			appsv1.StatefulSetSpec // has the template of any workload
			Volumes                []corev1.Volume
			JobTemplate            batchv1.JobTemplateSpec
		}
	}
	_ = json.Unmarshal(manifest.Object, &object) // other kinds have other types in these fields
	if object.Kind == "PersistentVolumeClaim" {
		return object.Metadata.Name == name
	}
	mounts := func(v corev1.Volume) bool {
		return v.PersistentVolumeClaim != nil && v.PersistentVolumeClaim.ClaimName == name
	}
	stamps := func(template corev1.PersistentVolumeClaim) bool {
		return regexp.MustCompile(`^` + regexp.QuoteMeta(template.Name+"-"+object.Metadata.Name) + `-\d+$`).MatchString(name)
	}
	spec := &object.Spec
	volumes := slices.Concat(spec.Volumes, spec.Template.Spec.Volumes, spec.JobTemplate.Spec.Template.Spec.Volumes)
	return slices.ContainsFunc(volumes, mounts) || slices.ContainsFunc(spec.VolumeClaimTemplates, stamps)
}

// claimsWith returns the claims that a plan does one thing to, as NAMESPACE/NAME.
func (t *target) claimsWith(plan *releaseapi.Result, action releaseapi.Action) (claims []string) {
	for _, change := range plan.Changes {
		if change.Kind == "PersistentVolumeClaim" && change.Action == action {
			claims = append(claims, t.namespace+"/"+change.Name)
		}
	}
	return claims
}

// backups returns nil if the cluster's backups are off, or if the user may not read their state.
func (t *target) backups(ctx context.Context) *adminapi.BackupStatus {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	status, err := adminapi.NewRemoteClient(t.cluster.HTTP, t.cluster.Host).Status(ctx)
	if err != nil || status.Backups == nil || status.Backups.Runs == nil {
		return nil
	}
	return status.Backups
}

// lastBackup returns the time of a claim's data in the last backup, and the command that restores it. Both are empty if that backup has none.
func lastBackup(s *adminapi.BackupStatus, claim string) (taken, command string) {
	i := slices.IndexFunc(s.Runs.Last.Items, func(item backupplan.Item) bool { return item.Name == claim && !item.Time.IsZero() })
	if i < 0 {
		return "", ""
	}
	return backupplan.Stamp(s.Runs.Last.Items[i].Time), "peer backup restore-volume " + claim + " " + backupArguments(s)
}

func backupArguments(s *adminapi.BackupStatus) string {
	return stdio.Plain(connect.Quote(s.To)) + " --key-file KEY"
}

// printBackupsOfDeleted says which of the claims that a plan deletes can be restored, and how.
func (t *target) printBackupsOfDeleted(ctx context.Context, out io.Writer, plan *releaseapi.Result) {
	claims := t.claimsWith(plan, releaseapi.Delete)
	if len(claims) == 0 {
		return
	}
	status := t.backups(ctx)
	if status == nil {
		fmt.Fprintln(out, "If the claims have backups, `peer backup list-volumes LOCATION --key-file KEY` lists them.")
		return
	}
	var lacking []string
	for _, claim := range claims {
		if taken, command := lastBackup(status, claim); command != "" {
			fmt.Fprintf(out, "The backup of %s from %s stays until backup-retention removes it. To restore it, before the next `peer up`: %s\n",
				claim, taken, command)
		} else {
			lacking = append(lacking, claim)
		}
	}
	if len(lacking) > 0 {
		fmt.Fprintf(out, "The last backup does not have %s. To look for older ones: peer backup list-volumes %s\n", strings.Join(lacking, ", "),
			backupArguments(status))
	}
}

// consentToEmptyClaims asks before a plan creates a claim under a name that has data: in a volume that has outlasted its namespace, or in the
// last backup. That volume would expire, and the backups of the empty claim would displace those with the data.
func (c *Command) consentToEmptyClaims(ctx context.Context, std stdio.Streams, d *deployment, plan *releaseapi.Result) error {
	claims := slices.DeleteFunc(d.claimsWith(plan, releaseapi.Create), func(claim string) bool {
		return d.moveIn != nil && slices.ContainsFunc(d.moveIn.copied(), func(t transfer) bool { return d.namespace+"/"+t.Claim == claim })
	})
	if len(claims) == 0 {
		return nil
	}
	if d.storage == nil { // only a Compose project has surveyed the cluster
		storage, err := d.releases.Storage(ctx, d.release)
		if err != nil && !apierrors.IsForbidden(err) {
			return err
		}
		d.storage = &storage
	}
	status := d.backups(ctx)
	var reasons, undos, restores []string
	for _, claim := range claims {
		taken, restore := d.backupOf(status, claim)
		if kept, is := d.storage.Kept[path.Base(claim)]; is { // it is newer than any backup
			reasons = append(reasons, fmt.Sprintf("claim %s would be created empty, although its volume is kept since the deletion of the "+
				"namespace at %s", claim, backupplan.Stamp(kept.Deleted)))
			undos = append(undos, "`"+kept.Undo+"`")
		} else if restore != "" {
			reasons = append(reasons, fmt.Sprintf("claim %s would be created without the data of its backup from %s", claim, taken))
			restores = append(restores, "`"+restore+"`")
		}
	}
	if len(reasons) == 0 {
		return nil
	}
	slices.Sort(undos)
	commands := strings.Join(slices.Concat(slices.Compact(undos), restores), " and ")
	return c.consent(ctx, std, riskEmptyVolume, strings.Join(reasons, "; "), "have an administrator run "+commands+" first")
}

// backupOf is lastBackup for any role. status is nil unless the user is an administrator, who alone knows the location.
func (d *deployment) backupOf(status *adminapi.BackupStatus, claim string) (taken, command string) {
	if status != nil {
		return lastBackup(status, claim)
	}
	if at, has := d.storage.BackedUp[path.Base(claim)]; has {
		return backupplan.Stamp(at), "peer backup restore-volume " + claim + " LOCATION --key-file KEY"
	}
	return "", ""
}
