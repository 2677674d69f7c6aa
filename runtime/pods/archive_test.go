package pods_test

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/logapi"
	"shoal/runtime/logarchive"
	"shoal/runtime/pods"
)

func (r *rig) openArchive() {
	r.archive = logarchive.Open(logarchive.Config{
		Dir: filepath.Join(r.dir, "archive"), Live: filepath.Join(r.dir, "agent", "logs"), MaxFiles: pods.LogMaxFiles, Log: slog.Default(),
	})
}

// print stands in for the shim.
func (r *rig) print(pod *corev1.Pod, attempt int, text string) {
	path := r.agent.LogPath(pod, "main", attempt)
	entry := time.Now().UTC().Format(time.RFC3339Nano) + " stdout F " + text + "\n"
	if os.MkdirAll(filepath.Dir(path), 0o755) != nil || os.WriteFile(path, []byte(entry), 0o600) != nil {
		r.t.Fatalf("cannot write %s", path)
	}
}

// wantLogs checks the lines and exit codes that a namespace's UID sees. An empty UID sees all.
func (r *rig) wantLogs(namespaceUID, want string) {
	r.t.Helper()
	var got []string
	query := &logapi.Query{Exits: true, Scope: &logapi.Scope{Namespaces: map[string]string{"default": namespaceUID}}}
	err := r.archive.Query(r.t.Context(), query, func(record *logapi.Record) error {
		if record.Line != nil {
			got = append(got, record.Line.Text)
		} else if record.Exit != nil && record.Exit.Code == 3 {
			got = append(got, "exit")
		}
		return nil
	})
	if err != nil || strings.Join(got, " ") != want {
		r.t.Errorf("the namespace %q has the logs %q, %v; want %q", namespaceUID, got, err, want)
	}
}

// https://github.com/stern/stern/issues/165
func TestLogsOutliveRestartsAndDeletion(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		pod := newPod("web")
		r.openArchive()
		r.start(pod)
		for attempt := range 4 {
			after(2 * time.Minute)
			r.print(pod, attempt, fmt.Sprint("crash-", attempt))
			r.engine.Exit(string(pod.UID), "main", 3, false)
		}
		after(time.Second)
		r.agent.Set(nil)
		after(time.Minute)
		if _, err := os.Stat(r.agent.LogDir(pod)); !os.IsNotExist(err) {
			t.Errorf("the pod's log directory stays: %v", err)
		}
		r.wantLogs("uid-of-default", "crash-0 exit crash-1 exit crash-2 exit crash-3 exit")
		if err := r.agent.DropLogs(); err != nil {
			t.Fatal(err)
		}
		r.wantLogs("", "")
	})
}

// TestLogsWithoutAnArchive adopts pods that started without one. Only a pod that the cluster confirms is tied to the present namespace.
func TestLogsWithoutAnArchive(t *testing.T) {
	bubble(t, func(t *testing.T, r *rig) {
		kept, deleted, orphan := newPod("kept"), newPod("deleted"), newPod("orphan")
		r.start(kept, deleted, orphan)
		for _, pod := range []*corev1.Pod{kept, deleted, orphan} {
			after(time.Second)
			r.print(pod, 0, pod.Name)
		}
		r.stop()
		if err := os.RemoveAll(filepath.Join(r.dir, "agent", "pods", string(orphan.UID))); err != nil {
			t.Fatal(err)
		}
		r.openArchive()
		r.start()
		after(time.Second)
		r.agent.IdentifyLogs(t.Context())
		r.agent.Set([]*corev1.Pod{kept})
		r.agent.IdentifyLogs(t.Context())
		after(2 * time.Minute)
		r.wantLogs("uid-of-default", "kept")
		r.wantLogs("", "kept deleted orphan")
	})
}
