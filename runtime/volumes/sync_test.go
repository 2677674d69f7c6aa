package volumes

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/annotations"
)

func TestConflictsOutlastTheirEvents(t *testing.T) {
	var events []string
	m, pod := siteIn(t.TempDir())
	m.cfg.Dir = t.TempDir()
	m.cfg.Event = func(_ runtime.Object, _, reason, message string) { events = append(events, reason+" "+message) }
	pod.Annotations[annotations.Sync] = "[]"
	mark, then := m.memoryDir(pod.UID, syncedMark), time.Now().Add(-conflictsEvery)
	started := func(conflicts string) {
		err := errors.Join(os.MkdirAll(filepath.Dir(mark), 0o750), os.WriteFile(mark, []byte(conflicts), 0o640), os.Chtimes(mark, then, then))
		if err != nil {
			t.Fatal(err)
		}
	}
	started("")
	if again := m.repeatConflicts(pod); !again.IsZero() || len(events) > 0 {
		t.Errorf("without conflicts, the events are %q, and the next call is at %v", events, again)
	}
	started("/html/a\x00/html/b")
	m.repeatConflicts(pod)
	again := m.repeatConflicts(pod)
	if want := []string{"SyncConflict /html/a, /html/b: " + changedOnBothSides}; !slices.Equal(events, want) || again.IsZero() {
		t.Errorf("the events are %q, want %q; the next call is at %v", events, want, again)
	}
}
