package compose

// Some defaults have changed since 0.7, and so an unchanged project gets other pods. That must run no Job and no finished service again,
// and destroy no files. To tell such changes from the user's, the project is also converted as 0.7 did. Those objects are never deployed anew.

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
)

// hasNewDefault reports whether a service gets a default that 0.7 lacked. reason completes "restarts once, because …".
func (s *service) hasNewDefault(reason string) bool {
	if !s.as07 && !slices.Contains(s.newDefaults, reason) {
		s.newDefaults = append(s.newDefaults, reason)
	}
	return !s.as07
}

// mountCopyOf07 gives each pod a copy of a writable path.
func (c *converter) mountCopyOf07(s *service, v types.ServiceVolumeConfig) {
	modes := PreserveModes
	if s.copiesAsBefore(v) {
		modes = WritableModes
	}
	volume := s.mount("copy-"+c.Project.Paths[v.Source].Name, emptyDir, corev1.VolumeMount{MountPath: v.Target, SubPath: dataDir})
	c.deliver(s, v, annotations.SyncRule{Volume: volume, Path: dataDir}, modes)
}

// hasCopyAt reports whether the pods of a workload, which may be nil, have the result of mountCopyOf07.
func (w *Workload) hasCopyAt(target string) bool {
	if w == nil || len(w.Spec.Containers) == 0 {
		return false
	}
	mount, source := mountAt(&w.Spec, target)
	return source.EmptyDir != nil && mount.SubPath == dataDir && !mount.ReadOnly
}

// howToSave ends the remedy for a writable path whose deployed copies the remedy would destroy.
func (s *service) howToSave(target string) string {
	if !s.deployed.hasCopyAt(target) {
		return ""
	}
	return fmt.Sprintf("; first save what its pods wrote, with `peer compose cp %s:%s DESTINATION`", s.Name, target)
}

// introduceDefaults follows nameJobs. in is the input of Convert.
func (c *converter) introduceDefaults(in Input) {
	isAffected := func(s *service) bool {
		return len(s.newDefaults) > 0 ||
			slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return s.deployed.hasCopyAt(v.Target) })
	}
	if len(c.Cluster.Workloads) == 0 || !slices.ContainsFunc(c.services, isAffected) {
		return
	}
	former := convertServices(in, true)
	for i, s := range c.services {
		s.former = former.services[i]
		switch old := s.former; {
		case s.deployed == nil:
		case s.isScheduled():
			if s.isRenewed(old) {
				c.note(s.key(""), "its next run has other mounts, because %s", s.whyRenewed())
			}
		case s.job:
			c.keepJob(s, old)
		case s.deployed.Exited && s.deployed.isUnchanged(&old.pod):
			s.usePodOf(old)
		default:
			c.announceRestart(s, old)
		}
	}
	c.result.Losses = sortFindings(c.result.Losses)
}

func (s *service) usePodOf(other *service) {
	s.pod = other.pod
	s.container = &s.pod.Spec.Containers[0]
}

// keepJob keeps the name of a Job that has run for the same files, and its pod, which cannot change.
func (c *converter) keepJob(s, old *service) {
	i := slices.IndexFunc(c.Cluster.Workloads, func(w Workload) bool {
		// Once the Job has today's hash, an edit that 0.7 would overlook counts too.
		return w.JobName == s.workload || w.JobName == old.workload && (w.ReleaseHash == "" || w.ReleaseHash == old.releaseHash)
	})
	if i < 0 {
		return
	}
	s.workload = c.Cluster.Workloads[i].JobName
	if !c.Cluster.Workloads[i].hasMountsOf(&s.pod) {
		s.usePodOf(old)
	}
}

// hasMountsOf compares the parts of a pod that the new defaults change.
func (w *Workload) hasMountsOf(pod *corev1.PodTemplateSpec) bool {
	sameName := func(a, b corev1.Volume) bool { return a.Name == b.Name }
	return len(w.Spec.Containers) > 0 && w.Annotations[annotations.Tmpfs] == pod.Annotations[annotations.Tmpfs] &&
		w.Annotations[annotations.MaxRestarts] == pod.Annotations[annotations.MaxRestarts] &&
		w.Labels[groupLabel] == pod.Labels[groupLabel] && slices.EqualFunc(w.Spec.Volumes, pod.Spec.Volumes, sameName) &&
		equality.Semantic.DeepEqual(w.Spec.Containers[0].VolumeMounts, pod.Spec.Containers[0].VolumeMounts)
}

// isUnchanged reports whether a workload has a converted pod. It also has the API's defaults, and what commands have added.
func (w *Workload) isUnchanged(pod *corev1.PodTemplateSpec) bool {
	if !w.hasMountsOf(pod) {
		return false
	}
	pod = pod.DeepCopy()
	was, is := &w.Spec.Containers[0], &pod.Spec.Containers[0]
	for _, probe := range []*corev1.Probe{is.StartupProbe, is.ReadinessProbe} {
		if probe != nil {
			probe.SuccessThreshold = 1
		}
	}
	// DeepDerivative takes what is missing for a default.
	return slices.Equal(was.Command, is.Command) && slices.Equal(was.Args, is.Args) && len(was.EnvFrom) == len(is.EnvFrom) &&
		equality.Semantic.DeepDerivative(*pod, w.PodTemplateSpec)
}

// isRenewed reports whether the new defaults alone change the mounts of a deployed service. old is the service as 0.7 converts it.
func (s *service) isRenewed(old *service) bool {
	return s.deployed.hasMountsOf(&old.pod) && !s.deployed.hasMountsOf(&s.pod)
}

func (s *service) whyRenewed() string {
	return cmp.Or(strings.Join(s.newDefaults, ", and "), "it shares a volume with a service whose mounts have changed")
}

// announceRestart says why a service restarts without an edit, and asks for consent if its pods have files that the user expects to stay.
func (c *converter) announceRestart(s, old *service) {
	isRenewed := s.isRenewed(old)
	if isRenewed {
		c.warn(warning.Downtime, s.key(""), "restarts once, because %s", s.whyRenewed())
	}
	isForced := isRenewed && s.deployed.isUnchanged(&old.pod)
	for _, mount := range s.container.VolumeMounts {
		target := mount.MountPath
		before, source := mountAt(&s.deployed.Spec, target)
		becomesClaim := storageAt(&s.pod.Spec, target).claim != ""
		isChosen := slices.ContainsFunc(slices.Concat(s.shoal.Sync, s.shoal.Data), func(listed string) bool { return path.Clean(listed) == target })
		switch {
		case s.deployed.hasCopyAt(target) && becomesClaim && !mount.ReadOnly && !isChosen:
			c.loseFiles(s, target, "to the mounted path, from each replica (--index); or add :ro if the service only reads there")
			c.result.Copies = append(c.result.Copies, s.name)
		case before.Name == "" && becomesClaim && s.keepsImage() && slices.Contains(s.imageVolumes(), target),
			source.Ephemeral != nil && !before.ReadOnly && storageAt(&s.deployed.Spec, target).claim == "" && isForced:
			c.loseFiles(s, target, fromEachPod)
		}
	}
	for _, target := range s.imageVolumes() {
		if isForced && !s.mounted(target) && !s.keepsWritesAt(target) {
			c.loseFiles(s, target, fromEachPod)
		}
	}
}

const fromEachPod = "from each replica (--index), and copy it back afterwards"

func (c *converter) loseFiles(s *service, target, how string) {
	c.result.Losses = append(c.result.Losses, Finding{
		Key:     s.key("volumes"),
		Message: fmt.Sprintf("what the service wrote to %s is only in its pods, so the restart deletes it", target),
		Remedy: fmt.Sprintf("first save it with `peer compose cp %s:%s DESTINATION`, %s; once it is saved, deploy with `--allow empty-volume`",
			s.Name, target, how),
	})
}
