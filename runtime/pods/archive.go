package pods

import (
	"context"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/runtime/engine"
	"shoal/runtime/logarchive"
)

// namespaceTimeout bounds the wait for a namespace's UID. A container starts without it, and IdentifyLogs tries again.
const namespaceTimeout = time.Second

// archiveStart registers an attempt that is about to start with the archive, and archives the attempt whose log is about to be
// removed.
func (w *worker) archiveStart(ctx context.Context, pod *corev1.Pod, container string, attempt int) {
	archive, dir := w.host.cfg.Archive, w.host.paths.logs(pod)
	if archive == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, namespaceTimeout)
	defer cancel()
	archive.Track(dir, w.describe(ctx, pod))
	archive.RetireRun(dir, container, attempt-2)
	archive.Start(dir, container, attempt)
}

// describe adds the namespace's UID only for a pod that is known to exist. The namespace of any other may have been re-created since.
func (w *worker) describe(ctx context.Context, pod *corev1.Pod) logarchive.Pod {
	meta := logarchive.Describe(pod)
	w.mu.Lock()
	exists := w.state.Bound && !w.state.Removed && !w.unconfirmed
	w.mu.Unlock()
	if cfg := w.host.cfg; exists && cfg.NamespaceUID != nil && !cfg.Archive.Identified(w.host.paths.logs(pod)) {
		meta.NamespaceUID = cfg.NamespaceUID(ctx, pod.Namespace)
	}
	return meta
}

// IdentifyLogs records the namespace's UID for the pods that lack it: those that started without the cluster, or without an archive.
func (a *Agent) IdentifyLogs(ctx context.Context) {
	if a.cfg.Archive == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, namespaceTimeout)
	defer cancel()
	for _, w := range a.allWorkers() {
		w.mu.Lock()
		pod := w.pod
		w.mu.Unlock()
		if dir := a.paths.logs(pod); !a.cfg.Archive.Identified(dir) {
			a.cfg.Archive.Identify(dir, w.describe(ctx, pod).NamespaceUID)
		}
	}
}

// archiveAdopted makes the logs of an earlier process's pod searchable.
func (h *host) archiveAdopted(pod *corev1.Pod, containers []engine.ContainerState) {
	if h.cfg.Archive == nil {
		return
	}
	h.cfg.Archive.Track(h.paths.logs(pod), logarchive.Describe(pod))
	for _, c := range containers {
		h.archiveExit(pod, c, false)
	}
}

func (h *host) archiveExit(pod *corev1.Pod, c engine.ContainerState, removed bool) {
	if h.cfg.Archive == nil || c.Status != engine.StatusExited {
		return
	}
	exit := logarchive.Exit{Time: c.FinishedAt, Code: c.ExitCode, OOMKilled: c.OOMKilled, Stopped: removed || pod.DeletionTimestamp != nil}
	if exit.Time.IsZero() {
		exit.Time = time.Now()
	}
	h.cfg.Archive.Exited(h.paths.logs(pod), c.Name, c.Attempt, exit)
}

// archiveLogs must precede the removal of a pod's log directory.
func (h *host) archiveLogs(dir string) {
	if h.cfg.Archive != nil {
		h.cfg.Archive.Retire(dir)
	}
}
