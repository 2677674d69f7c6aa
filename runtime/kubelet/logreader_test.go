package kubelet

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func writeLog(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "0.log")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestReadingALogAllocatesNothingPerLine(t *testing.T) {
	const lines = 20_000
	path := writeLog(t, strings.Repeat("2026-01-02T03:04:05.123456789Z stdout F text\n", lines))
	reader := logReader{path: path, options: logOptions{tail: -1, timestamps: true, stream: "stdout", since: time.Unix(1, 0)}}
	allocations := testing.AllocsPerRun(3, func() {
		if err := reader.copy(t.Context(), io.Discard); err != nil {
			t.Error(err)
		}
	})
	if allocations > lines/10 {
		t.Errorf("%.0f allocations for %d lines", allocations, lines)
	}
}

func TestALogLineMayExceedTheBuffer(t *testing.T) {
	const head = "2026-01-02T03:04:05Z stdout F "
	long := strings.Repeat("0123456789", copyBuffer/4) + "\n"
	reader := logReader{path: writeLog(t, head+"a\n"+head+long+head+"b\n"+head+"unfinished"), options: logOptions{tail: -1}}
	var out strings.Builder
	if err := reader.copy(t.Context(), &out); err != nil || out.String() != "a\n"+long+"b\n" {
		t.Errorf("%d bytes, want %d: %v", out.Len(), len(long)+4, err)
	}
}
