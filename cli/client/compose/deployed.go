package compose

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/hostdata"
	"shoal/peer/apps/release/variables"
)

// Annotations by which one conversion informs the next.
const (
	// conversionAnnotation is on every pod template.
	conversionAnnotation = "compose.shoal.io/conversion"
	conversion           = "2"
	// releaseAnnotation is on a Job, with the hash of the release for which the Job runs.
	releaseAnnotation = variables.JobAnnotation
	// syncAnnotation is "true" on a claim that gets local files.
	syncAnnotation = "compose.shoal.io/sync"
	// mountsAnnotation lists, one a line, the SERVICE:TARGET that last mounted a claim. It outlasts `peer down`.
	mountsAnnotation = "compose.shoal.io/mounts"
)

// Workload is a deployed Deployment, DaemonSet, Job or CronJob of the project.
type Workload struct {
	corev1.PodTemplateSpec
	// Completed is set for a Job that has succeeded, and Scheduled for a CronJob.
	Completed, Scheduled bool
	// JobName is the name of a Job, and ReleaseHash its releaseAnnotation.
	JobName, ReleaseHash string
	// Exited is set if a pod of the workload's service has exited for good.
	Exited bool
	// Nodes have the pods of the workload's service.
	Nodes []string
	// Replicas are the running pods of the service's ReplicaSets.
	Replicas []*corev1.Pod
	// DataNode is the node that an earlier conversion or the shard leader has recorded for the host paths.
	DataNode string
}

// WorkloadOf describes a deployed object. It reports false for other kinds.
func WorkloadOf(object runtime.Object) (Workload, bool) {
	var w Workload
	switch o := object.(type) {
	case *appsv1.Deployment:
		w = Workload{PodTemplateSpec: o.Spec.Template}
	case *appsv1.DaemonSet:
		w = Workload{PodTemplateSpec: o.Spec.Template}
	case *batchv1.CronJob:
		w = Workload{PodTemplateSpec: o.Spec.JobTemplate.Spec.Template, Scheduled: true}
	case *batchv1.Job:
		w = Workload{
			PodTemplateSpec: o.Spec.Template, Completed: o.Status.Succeeded > 0, JobName: o.Name, ReleaseHash: o.Annotations[releaseAnnotation],
		}
	default:
		return w, false
	}
	recorded := object.(metav1.Object).GetAnnotations()
	w.DataNode = cmp.Or(recorded[hostdata.ComposeNode], recorded[hostdata.Node])
	return w, true
}

// deployedAs returns the last of a service's workloads, or nil.
func (c *converter) deployedAs(name string) *Workload {
	for i, w := range slices.Backward(c.Cluster.Workloads) {
		if w.Labels[ServiceLabel] == name {
			return &c.Cluster.Workloads[i]
		}
	}
	return nil
}

// storage is data that outlives a pod. The zero value is a mount without such data.
type storage struct {
	// volume is "claim NAME", "host path PATH" or "NFS share SERVER:PATH".
	volume, claim, subPath string
}

func (st storage) String() string {
	if dir, _ := cutDir(st.subPath, dataDir); dir != "" {
		return fmt.Sprintf("%s of the %s", dir, st.volume)
	}
	return "the " + st.volume
}

func mountAt(pod *corev1.PodSpec, target string) (mount corev1.VolumeMount, source corev1.VolumeSource) {
	for _, m := range pod.Containers[0].VolumeMounts {
		if i := slices.IndexFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == m.Name }); m.MountPath == target && i >= 0 {
			return m, pod.Volumes[i].VolumeSource
		}
	}
	return mount, source
}

func storageAt(pod *corev1.PodSpec, target string) storage {
	switch mount, source := mountAt(pod, target); {
	case source.PersistentVolumeClaim != nil:
		return storage{"claim " + source.PersistentVolumeClaim.ClaimName, source.PersistentVolumeClaim.ClaimName, mount.SubPath}
	case composepod.FirstReplicaClaim(source) != "":
		first := composepod.FirstReplicaClaim(source)
		return storage{"claim " + first, first, mount.SubPath}
	case source.NFS != nil:
		return storage{volume: "NFS share " + source.NFS.Server + ":" + path.Join(source.NFS.Path, mount.SubPath)}
	case source.HostPath != nil && !mount.ReadOnly && !isOnEveryNode(source.HostPath.Path):
		return storage{volume: hostPathPrefix + source.HostPath.Path}
	}
	return storage{}
}

// sees reports whether a service mounts some data, at any target.
func (s *service) sees(data storage) bool {
	return slices.ContainsFunc(s.container.VolumeMounts, func(mount corev1.VolumeMount) bool {
		is := storageAt(&s.pod.Spec, mount.MountPath)
		return is.volume == data.volume && (is.subPath == "" || within(data.subPath, is.subPath))
	})
}

// findLosses lists the mount points that have data now, and would not show it after the release.
func (c *converter) findLosses() {
	for i := range c.Cluster.Workloads {
		old := &c.Cluster.Workloads[i]
		if name := old.Labels[ServiceLabel]; c.deployedAs(name) == old && len(old.Spec.Containers) > 0 {
			for _, mount := range old.Spec.Containers[0].VolumeMounts {
				if was := storageAt(&old.Spec, mount.MountPath); was.volume != "" && (was.claim == "" || c.claimNamed(was.claim) != nil) {
					c.checkMountPoint(name, mount, was)
				}
			}
		}
	}
	for _, claim := range c.Cluster.Claims {
		for entry := range strings.SplitSeq(claim.Annotations[mountsAnnotation], "\n") {
			name, target, _ := strings.Cut(entry, ":")
			// Beside running services, a claim that an earlier release left behind concerns only a service of its old name.
			returns := len(c.Cluster.Workloads) == 0 || slices.ContainsFunc(c.services, func(s *service) bool { return s.name == name })
			if claim.Labels[ProjectLabel] == c.release && c.deployedAs(name) == nil && returns {
				c.checkNewServices(name, target, storage{"claim " + claim.Name, claim.Name, ""})
			}
		}
	}
	c.result.Losses = sortFindings(c.result.Losses)
}

func (c *converter) checkMountPoint(name string, old corev1.VolumeMount, was storage) {
	i := slices.IndexFunc(c.services, func(s *service) bool { return s.name == name })
	if i < 0 {
		c.checkNewServices(name, old.MountPath, was)
		return
	}
	s := c.services[i]
	switch mount, source := mountAt(&s.pod.Spec, old.MountPath); {
	case storageAt(&s.pod.Spec, old.MountPath) == was:
	case source.HostPath != nil && hostPathPrefix+source.HostPath.Path == was.volume: // it became read-only
	case mount.Name != "" || !old.ReadOnly && !s.sees(was):
		c.lose(s, old.MountPath, was)
	}
}

// checkNewServices finds the successor of a service that was renamed or removed, if it would start on a new claim at the same target.
func (c *converter) checkNewServices(name, target string, was storage) {
	inUse := slices.ContainsFunc(c.services, func(s *service) bool { return slices.Contains(s.claims, was.claim) || s.sees(was) })
	// A service of an inactive profile has no successor.
	stays := slices.ContainsFunc(c.services, func(s *service) bool { return s.name == name }) ||
		slices.ContainsFunc(c.Project.DisabledServiceNames(), func(other string) bool { return ServiceName(other) == name })
	for _, s := range c.services {
		if s.deployed != nil || s.name != name && (stays || inUse) {
			continue
		}
		if is := storageAt(&s.pod.Spec, target); is.claim != "" && c.claimNamed(is.claim) == nil {
			c.lose(s, target, was)
		}
	}
}

func (c *converter) lose(s *service, target string, was storage) {
	outcome := "would no longer show its data"
	if is := storageAt(&s.pod.Spec, target); is.claim != "" && c.claimNamed(is.claim) == nil && !slices.ContainsFunc(s.Volumes,
		func(v types.ServiceVolumeConfig) bool {
			return v.Target == target && slices.Contains([]PathKind{File, Directory}, c.Project.Paths[v.Source].Kind)
		}) {
		outcome = "starts empty"
	}
	remedy := "keep the old source"
	if was.claim != "" {
		remedy = fmt.Sprintf("keep the old name or path, or mount a volume with `{external: true, name: %s}`", was.claim)
	}
	message := fmt.Sprintf("%s %s; the data stays in %s", target, outcome, was)
	if s.sees(was) {
		message += ", which the service mounts at another path"
		remedy = "check that the service reads its data there"
	}
	c.result.Losses = append(c.result.Losses, Finding{Key: s.key("volumes"), Message: message, Remedy: remedy})
}

// annotateClaims records where the project's claims are mounted.
func (c *converter) annotateClaims() {
	entries := map[string][]string{}
	for _, s := range c.services {
		for _, mount := range s.container.VolumeMounts {
			claim := storageAt(&s.pod.Spec, mount.MountPath).claim
			entries[claim] = append(entries[claim], s.name+":"+mount.MountPath)
		}
	}
	for _, object := range c.result.Objects {
		if claim, isClaim := object.Object.(*corev1.PersistentVolumeClaim); isClaim {
			claim.Annotations[mountsAnnotation] = strings.Join(entries[claim.Name], "\n")
		}
	}
}

// homeOf returns the node that has the data of a local claim, or "".
func (c *converter) homeOf(name string) string {
	claim := c.claimNamed(name)
	if claim == nil || c.finalClass(name) != localClass {
		return ""
	}
	return claim.Annotations[selectedNode]
}

// StoredPath is a path of the user's machine whose data is in a claim.
type StoredPath struct {
	// Name is as in Path.
	Name, Claim string
	// Mounts are SERVICE:TARGET.
	Mounts []string
}

// StoredPaths returns the paths that the claims of a project stand for.
func StoredPaths(claims []corev1.PersistentVolumeClaim) (paths []StoredPath) {
	for _, claim := range claims {
		if name, isPath := strings.CutPrefix(claim.Annotations[SourceAnnotation], pathPrefix); isPath && claim.DeletionTimestamp == nil {
			mounts := strings.FieldsFunc(claim.Annotations[mountsAnnotation], func(r rune) bool { return r == '\n' })
			paths = append(paths, StoredPath{Name: name, Claim: claim.Name, Mounts: mounts})
		}
	}
	slices.SortFunc(paths, func(a, b StoredPath) int { return strings.Compare(a.Name, b.Name) })
	return paths
}
