package pods

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// linkName returns the name by which log collectors find and label a container's log: POD_NAMESPACE_CONTAINER-ID.log.
// https://kubernetes.io/docs/concepts/cluster-administration/logging/#log-location-node
func linkName(pod *corev1.Pod, container, id string) string {
	return fmt.Sprintf("%s_%s_%s-%s.log", pod.Name, pod.Namespace, container, id)
}

// link creates the link to one attempt's log, and removes the pod's dangling links.
func (p paths) link(pod *corev1.Pod, container string, attempt int, id string) error {
	if p.linkDir == "" {
		return nil
	}
	if err := errors.Join(os.MkdirAll(p.linkDir, 0o755), p.unlink(pod, false)); err != nil {
		return err
	}
	err := os.Symlink(p.log(pod, container, attempt), filepath.Join(p.linkDir, linkName(pod, container, id)))
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// unlink removes the links to a pod's logs: all of them, or only the dangling ones.
func (p paths) unlink(pod *corev1.Pod, all bool) error {
	if p.linkDir == "" {
		return nil
	}
	links, err := filepath.Glob(filepath.Join(p.linkDir, linkName(pod, "*", "*")))
	if err != nil {
		return err
	}
	logs := p.logs(pod) + string(filepath.Separator)
	for _, link := range links {
		target, err := os.Readlink(link)
		if err != nil || !strings.HasPrefix(target, logs) {
			continue // it belongs to another pod with the same name
		}
		if _, err := os.Stat(link); all || errors.Is(err, fs.ErrNotExist) {
			if err := os.Remove(link); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
	}
	return nil
}

// adoptLogs links a pod's log directory to its logs in the data directory, if it has any there. Those are stored data: the first release kept
// all logs there, and the logs of a finished pod outlast reboots.
func (p paths) adoptLogs(pod *corev1.Pod) error {
	here := p.logs(pod)
	before := filepath.Join(p.root, "logs", filepath.Base(here))
	if before == here {
		return nil
	}
	if _, err := os.Stat(before); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err := os.MkdirAll(p.logDir, 0o755); err != nil {
		return err
	}
	if err := os.Symlink(before, here); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// removeLogs deletes a pod's logs and the links to them.
func (p paths) removeLogs(pod *corev1.Pod) error {
	return errors.Join(p.unlink(pod, true), os.RemoveAll(p.logs(pod)), os.RemoveAll(filepath.Join(p.root, "logs", filepath.Base(p.logs(pod)))))
}

// removeLogsOf archives and deletes the logs of a pod of which only the UID is known.
func (h *host) removeLogsOf(uid types.UID) error {
	dirs, err := filepath.Glob(filepath.Join(h.paths.logDir, "*_*_"+string(uid)))
	for _, dir := range dirs {
		h.archiveLogs(dir)
		err = errors.Join(err, os.RemoveAll(dir))
	}
	return err
}

// DropLogs removes the logs of all pods and the archive, for a node that leaves the cluster permanently.
func (a *Agent) DropLogs() error {
	var err error
	if a.cfg.Archive != nil {
		err = a.cfg.Archive.Drop()
	}
	for _, w := range a.allWorkers() {
		w.mu.Lock()
		pod := w.pod
		w.mu.Unlock()
		err = errors.Join(err, a.paths.removeLogs(pod))
	}
	return err
}
