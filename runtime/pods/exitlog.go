package pods

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/internal/atomicfile"
	"shoal/internal/rules/annotations"
	"shoal/runtime/plan"
)

// exitLogSize is enough for about 250 Jobs.
const exitLogSize = 512 << 10

// exitLog keeps a finished container from running again after a power cut, which can leave its pod's checkpoint stale, empty or missing.
//
// It is a write-ahead log for the checkpoints: one JSON line per exit, in a file that was filled with zeros. An entry therefore changes no
// metadata, and costs a block or two. Syncing the checkpoint would commit the file system's journal, which has some 40 blocks after a pod's start.
type exitLog struct {
	path string
	// recovered has the newest plan.Record of each pod in the file at startup, until take.
	recovered sync.Map

	mu        sync.Mutex
	end, size int
}

type exitEntry struct {
	UID    types.UID
	Record plan.Record
}

// openExitLog reads the log. The first entry creates the file.
func openExitLog(path string, log *slog.Logger) *exitLog {
	data, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		log.Warn("the exit log is unreadable; pods resume from their checkpoints", "error", err)
	}
	used := bytes.TrimRight(data, "\x00")
	l := &exitLog{path: path, end: len(used), size: len(data)}
	for line := range bytes.Lines(used) {
		var entry exitEntry
		if json.Unmarshal(line, &entry) == nil { // a torn entry was never reported
			l.recovered.Store(entry.UID, entry.Record)
		}
	}
	return l
}

// take sets record to the pod's entry from before this process, if there is one.
func (l *exitLog) take(uid types.UID, record *plan.Record) {
	if found, ok := l.recovered.LoadAndDelete(uid); ok {
		*record = found.(plan.Record)
	}
}

// add returns when the entry is durable. The pod's checkpoint must have been written before.
func (l *exitLog) add(entry exitEntry) error {
	data, err := json.Marshal(entry)
	if err != nil {
		return err
	}
	line := slices.Concat([]byte("\n"), data, []byte("\n")) // the previous entry may be torn
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.end+len(line) > l.size {
		if err := l.reset(max(exitLogSize, len(line))); err != nil {
			return err
		}
	}
	file, err := os.OpenFile(l.path, os.O_WRONLY|unix.O_DSYNC, 0)
	if err != nil {
		l.size = 0 // the next entry re-creates the file
		return err
	}
	_, err = file.WriteAt(line, int64(l.end))
	l.end += len(line)
	return errors.Join(err, file.Close())
}

// reset empties the log, after it has synced the checkpoints that its entries protect.
func (l *exitLog) reset(size int) error {
	if old, err := os.Open(l.path); err == nil {
		if err := errors.Join(unix.Syncfs(int(old.Fd())), old.Close()); err != nil {
			return err
		}
	}
	if err := atomicfile.Write(l.path, make([]byte, size), atomicfile.Durable); err != nil {
		return err
	}
	l.end = 0
	l.size = size
	return nil
}

// logExits adds the pod's record to the exit log if a container has newly exited; mu is held. The sync runs in the background, so that a slow
// disk does not delay fencing.
func (w *worker) logExits() {
	status := &w.state.Record.Status
	// A static pod has the same UID whenever its manifest returns, and must then run again. Exits that the API knows were logged
	// before.
	if w.state.Removed || plan.IsStatic(w.pod) || !mayFinish(w.pod) || knowsExits(&w.logged, status) || knowsExits(&w.pod.Status, status) {
		return
	}
	pod, entry := w.pod, exitEntry{UID: w.uid, Record: w.state.Record}
	previous, done := w.logging, make(chan struct{})
	w.logged = *status
	w.logging = done
	w.tasks.Go(func() {
		defer close(done)
		if previous != nil {
			<-previous
		}
		if err := w.host.exits.add(entry); err != nil {
			w.host.log.Error("cannot log a container's exit; it may run again after a power cut", "pod", plan.PodText(pod), "error", err)
		}
	})
}

// logLaunch returns when it is durable that a container of the pod may have started.
func (w *worker) logLaunch() {
	w.awaitExitLog()
	w.mu.Lock()
	pod, entry := w.pod, exitEntry{UID: w.uid, Record: w.state.Record}
	w.mu.Unlock()
	entry.Record.Launched = true
	if err := w.host.exits.add(entry); err != nil {
		w.host.log.Error("cannot log a container's start; it may run again after a power cut", "pod", plan.PodText(pod), "error", err)
	}
}

// awaitExitLog must precede the report of a status, so that no exit is known in the cluster before it is durable on the node.
func (w *worker) awaitExitLog() {
	w.mu.Lock()
	done := w.logging
	w.mu.Unlock()
	if done != nil {
		<-done
	}
}

// mayFinish reports whether the pod has a container that is not restarted after every exit.
func mayFinish(pod *corev1.Pod) bool {
	policy := pod.Spec.RestartPolicy
	return policy == corev1.RestartPolicyNever || policy == corev1.RestartPolicyOnFailure || pod.Annotations[annotations.OnExit] != "" ||
		slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.RestartPolicy != nil })
}

// knowsExits reports whether status has seen the exit of every container that is terminated in other.
func knowsExits(status, other *corev1.PodStatus) bool {
	knows := func(list, others []corev1.ContainerStatus) bool {
		for i := range others {
			exited := &others[i]
			if exited.State.Terminated != nil && !slices.ContainsFunc(list, func(c corev1.ContainerStatus) bool { return knowsExit(&c, exited) }) {
				return false
			}
		}
		return true
	}
	return knows(status.ContainerStatuses, other.ContainerStatuses) && knows(status.InitContainerStatuses, other.InitContainerStatuses)
}

func knowsExit(c, exited *corev1.ContainerStatus) bool {
	return c.Name == exited.Name && (c.RestartCount > exited.RestartCount || c.RestartCount == exited.RestartCount && c.State.Terminated != nil)
}
