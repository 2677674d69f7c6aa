package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/delivery"
	"shoal/runtime/filesync"
	"shoal/runtime/safefile"
)

const (
	// syncedMark says that annotations.Sync was applied, and lists the conflicts.
	// It is on tmpfs, because a reboot empties memory-backed volumes. No volume has this name.
	syncedMark = ".synced"
	// usersVolume is the image volume through which a pod's own image is read. No volume has this name.
	usersVolume = ".users"
	// maxNamedFiles is how many files an event lists.
	maxNamedFiles = 10
	// conflictsEvery is well below the hour for which events are kept.
	conflictsEvery     = 20 * time.Minute
	changedOnBothSides = "changed both in the volume and in its source; the volume's version was kept"
)

// sync applies annotations.Sync once for each pod. A container that restarts must not bring its files back over those of a newer pod.
func (m *Manager) sync(ctx context.Context, pod *corev1.Pod, sources map[string]source) error {
	rules, err := annotations.SyncRules(pod.Annotations, &pod.Spec)
	if len(rules) == 0 {
		return err
	}
	mark := m.memoryDir(pod.UID, syncedMark)
	if _, err := os.Stat(mark); err == nil {
		return nil
	}
	steps, err := delivery.ReadSteps(pod.Annotations)
	if err != nil {
		return err
	}
	writers, err := m.writers(ctx, pod)
	if err != nil {
		return err
	}
	var conflicts []string
	for _, rule := range rules {
		volume, prepared := sources[rule.Volume]
		if !prepared || volume.readOnly || volume.block {
			return fmt.Errorf("%s: the volume %q is not a writable file system", annotations.Sync, rule.Volume)
		}
		options := filesync.Options{Step: steps.Of(rule), Writers: writers, MountPoints: mountPoints(pod, rule)}
		options.MayPostpone = pod.Labels[composepod.OneOffLabel] != "" && isClaim(pod, rule.Volume)
		result, err := filesync.Apply(ctx, volume.path, sources[rule.From].path, rule, options)
		dir := containerPath(pod, rule)
		m.reportDiscarded(pod, rule.Path, dir, result.Discarded)
		if err != nil {
			return fmt.Errorf("copy files to %s: %w", dir, err)
		}
		if result.Displaced {
			m.scheduleTrims(pod)
		}
		m.report(pod, corev1.EventTypeWarning, annotations.SyncConflict, dir, result.Conflicts, changedOnBothSides)
		for _, name := range result.Conflicts {
			conflicts = append(conflicts, path.Join(dir, name))
		}
		for _, f := range result.Written[:min(len(result.Written), maxNamedFiles)] {
			m.report(pod, corev1.EventTypeWarning, annotations.SyncConflict, dir, []string{f.Path},
				"the service wrote to the file after another version had replaced it; `peer compose displaced "+serviceOf(pod)+" "+
					path.Join(dir, f.Path)+" --restore "+f.ID+"` brings the service's version back")
		}
		m.report(pod, corev1.EventTypeNormal, annotations.SyncRemoved, dir, result.Removed, "deleted from the volume, as in its source")
		m.report(pod, corev1.EventTypeNormal, delivery.SyncKept, dir, result.Kept, "not in the source any more, but kept in the volume as data")
		m.report(pod, corev1.EventTypeWarning, delivery.SyncPostponed, dir, result.Postponed,
			"not updated, because the volume is full; free some space, and restart the service")
	}
	return errors.Join(os.MkdirAll(filepath.Dir(mark), 0o750), os.WriteFile(mark, []byte(strings.Join(conflicts, "\x00")), 0o640))
}

// repeatConflicts reports the conflicts with which a pod has started again, and returns when to call it again. Events expire, but `peer up`
// must find a conflict for as long as the pod runs with it.
func (m *Manager) repeatConflicts(pod *corev1.Pod) (again time.Time) {
	if pod.Annotations[annotations.Sync] == "" {
		return again
	}
	mark, now := m.memoryDir(pod.UID, syncedMark), time.Now()
	info, err := os.Stat(mark)
	if err == nil && info.Size() == 0 {
		return again
	}
	if err == nil && now.Sub(info.ModTime()).Abs() >= conflictsEvery && os.Chtimes(mark, now, now) == nil {
		conflicts, _ := os.ReadFile(mark) // without it, nothing is reported
		names := strings.FieldsFunc(string(conflicts), func(r rune) bool { return r == 0 })
		m.report(pod, corev1.EventTypeWarning, annotations.SyncConflict, "", names, changedOnBothSides)
	}
	return now.Add(refreshEvery)
}

func serviceOf(pod *corev1.Pod) string {
	return cmp.Or(pod.Labels[composepod.ServiceLabel], pod.Labels[composepod.OneOffLabel], "SERVICE")
}

// maxPasswdSize bounds an image's list of users, in bytes.
const maxPasswdSize = 1 << 20

// writers returns the UIDs to which a pod's entrypoint may switch: those of delivery.WritersAnnotation, and those of the image. Such
// a process has lost the pod's supplemental groups. The result is nil without the annotation.
func (m *Manager) writers(ctx context.Context, pod *corev1.Pod) ([]uint32, error) {
	users, err := delivery.ReadWriters(pod.Annotations)
	if users == nil || m.cfg.Image == nil {
		return nil, err
	}
	image := &corev1.ImageVolumeSource{Reference: pod.Spec.Containers[0].Image, PullPolicy: corev1.PullIfNotPresent}
	if pod.Spec.Containers[0].ImagePullPolicy == corev1.PullNever {
		image.PullPolicy = corev1.PullNever
	}
	dir, err := m.cfg.Image(ctx, pod, &corev1.Volume{Name: usersVolume, VolumeSource: corev1.VolumeSource{Image: image}})
	if err != nil {
		return nil, fmt.Errorf("read the users of the image: %w", err)
	}
	passwd, _ := safefile.Read(dir, "etc/passwd", maxPasswdSize) // an image need not have users
	for line := range strings.Lines(string(passwd)) {
		if fields := strings.Split(line, ":"); len(fields) > 2 {
			if id, err := strconv.ParseUint(fields[2], 10, 31); err == nil {
				users = append(users, uint32(id))
			}
		}
	}
	return users, nil
}

func (m *Manager) report(pod *corev1.Pod, kind, reason, dir string, names []string, what string) {
	if m.cfg.Event == nil || len(names) == 0 {
		return
	}
	var paths []string
	for _, name := range names[:min(len(names), maxNamedFiles)] {
		paths = append(paths, path.Join(dir, name))
	}
	if more := len(names) - len(paths); more > 0 {
		paths = append(paths, fmt.Sprintf("and %d more", more))
	}
	m.cfg.Event(pod, kind, reason, strings.Join(paths, ", ")+": "+what)
}

// mountPoints are where the containers see the path of a rule.
func mountPoints(pod *corev1.Pod, rule annotations.SyncRule) (paths []string) {
	for _, c := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, mount := range c.VolumeMounts {
			if mount.Name == rule.Volume && mount.SubPath == rule.Path {
				paths = append(paths, mount.MountPath)
			}
		}
	}
	return paths
}

// containerPath names the path of a rule in messages.
func containerPath(pod *corev1.Pod, rule annotations.SyncRule) string {
	if paths := mountPoints(pod, rule); len(paths) > 0 {
		return paths[0]
	}
	return path.Join(rule.Volume, rule.Path)
}
