package filejob

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
)

// The first pass can take hours to upload, and the copy has what was written meanwhile.
func TestResultIsDatedByTheLastPass(t *testing.T) {
	dir := t.TempDir()
	key, err := age.GenerateX25519Identity()
	if err != nil || os.WriteFile(filepath.Join(dir, "file"), []byte("data"), 0o600) != nil {
		t.Fatal("cannot prepare the volume", err)
	}
	job, _ := json.Marshal(Job{For: key.Recipient().String(), IndexDir: t.TempDir(), Volumes: []Volume{{Name: "v", Dir: dir, Stem: "stem"}}})
	from, to := io.Pipe()
	go func() { _ = to.CloseWithError(Run(bytes.NewReader(job), to, func() {})) }()
	var firstPassBegan, treeBegan, treeWaited time.Time
	for reader := (FrameReader{From: from}); ; {
		kind, payload, err := reader.Next()
		var results []Result
		switch {
		case err != nil:
			t.Fatal(err)
		case kind == Begin && strings.HasSuffix(string(payload), DataSuffix):
			time.Sleep(20 * time.Millisecond) // wall time: the process waits for its reader, which separates the passes
			firstPassBegan = time.Now()
		case kind == Begin:
			treeBegan = time.Now()
			time.Sleep(20 * time.Millisecond) // wall time: the process waits for its reader, which separates the passes
			treeWaited = time.Now()
		case kind == Results && json.Unmarshal(payload, &results) == nil:
			if age := results[0].Age; age < treeWaited.Sub(treeBegan) || age > time.Since(firstPassBegan) {
				t.Errorf("the age is %s: %s since the first pass, and %s since the last", age, time.Since(firstPassBegan), time.Since(treeBegan))
			}
			return
		}
	}
}
