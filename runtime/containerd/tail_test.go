//go:build linux

package containerd

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"shoal/runtime/containerd/crilog"
	"shoal/runtime/engine"
)

func TestTailFromStartSkipsNothing(t *testing.T) {
	target := crilog.Target{Path: filepath.Join(t.TempDir(), "0.log"), MaxBytes: 1, MaxFiles: 5} // a file for each line
	log, err := crilog.Open(target)
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	stream := log.Stream("stdout")
	fmt.Fprint(stream, "a\nb\n")
	tail, err := openTailFromStart(target.Path, target.MaxFiles)
	if err != nil {
		t.Fatal(err)
	}
	defer tail.close()
	for _, lines := range [][2]string{{"c\n", "a\nb\nc\n"}, {"d\ne\nf\ng\n", "d\ne\nf\ng\n"}} {
		var out strings.Builder
		fmt.Fprint(stream, lines[0])
		if err := tail.read(engine.Stdio{Out: &out}); err != nil || out.String() != lines[1] {
			t.Fatalf("read %q, %v; want %q", &out, err, lines[1])
		}
	}
	fmt.Fprint(stream, "1\n2\n3\n4\n5\n6\n")
	_, late := openTailFromStart(target.Path, target.MaxFiles)
	if behind := tail.read(engine.Stdio{}); !errors.Is(behind, errOutputLost) || !errors.Is(late, errOutputLost) {
		t.Errorf("a reader that is behind gets %v, and a late one %v", behind, late)
	}
}
