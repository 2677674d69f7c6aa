package scheduler

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/consensus/store"
	"shoal/internal/scheduled"
	"shoal/internal/testkit/s3server"
	"shoal/peer/backup/backupkey"
	"shoal/peer/backup/target"
	"shoal/peer/state/backupfile"
	"shoal/peer/wire/backupplan"
)

// cluster is what a keeper knows of one.
type cluster struct {
	*Scheduler
	settings backupplan.Settings
	state    backupplan.State
	key      backupfile.Key
	now      time.Time
	secret   string // for the bucket
	// size is how much there is to save; halfway is called in the middle of it.
	size    int
	halfway func()
	told    []error
}

func newCluster(t *testing.T, to string) *cluster {
	t.Helper()
	secret, public, err := backupkey.New()
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{
		now: time.Date(2026, 3, 1, 3, 0, 0, 0, time.UTC), secret: s3server.SecretKey, size: 1000, halfway: func() {},
	}
	if c.key, err = backupfile.SecretKey(secret); err != nil {
		t.Fatal(err)
	}
	c.settings = backupplan.Settings{To: to, For: public, Changed: c.now}
	c.Scheduler = &Scheduler{
		Cluster: "0123456789abcdef", Peer: "peer-1", Source: c, OpenDepot: target.Open,
		Now: func() time.Time { return c.now }, Log: slog.New(slog.DiscardHandler),
	}
	return c
}

func (c *cluster) Backups(context.Context) (backupplan.Settings, backupplan.State, error) {
	return c.settings, c.state, nil
}

func (c *cluster) NoteBackup(_ context.Context, change func(*backupplan.State)) error {
	change(&c.state)
	return nil
}

func (c *cluster) Credentials(context.Context) (target.Credentials, error) {
	return target.Credentials{AccessKey: s3server.AccessKey, SecretKey: c.secret}, nil
}

func (c *cluster) Failed(err error) { c.told = append(c.told, err) }

// Export writes a cluster whose state does not compress.
func (c *cluster) Export(_ context.Context, lock backupfile.Lock, to io.Writer) error {
	value := make([]byte, 1000)
	random := rand.NewChaCha8([32]byte{})
	w, err := backupfile.NewWriter(to, lock, backupfile.Head{Cluster: c.Cluster, Shards: []uint64{0}}, []byte("{}"))
	if err != nil {
		return err
	}
	if err := w.Shard(0); err != nil {
		return err
	}
	for n := 0; n < c.size; n += len(value) {
		_, _ = random.Read(value)
		if err := w.Keys([]store.KV{{Key: fmt.Sprint("k", n), Value: value}}); err != nil {
			return err
		}
		if n <= c.size/2 && c.size/2 < n+len(value) {
			c.halfway()
		}
	}
	_, err = w.Close()
	return err
}

// make makes a backup, a day after the last.
func (c *cluster) make(t *testing.T) error {
	t.Helper()
	c.now = c.now.Add(24 * time.Hour)
	_, err := c.Make(t.Context())
	return err
}

// days are those of which there are backups, each of them whole.
func (c *cluster) days(t *testing.T) string {
	t.Helper()
	place, err := c.Open(t.Context(), c.settings.To)
	if err != nil {
		t.Fatal(err)
	}
	files, err := c.List(t.Context(), c.settings.To)
	if err != nil {
		t.Fatal(err)
	}
	var days []string
	for _, listed := range files {
		days = append(days, fmt.Sprint(listed.Time.Day()))
		file, err := place.Open(t.Context(), listed.Name)
		if err != nil {
			t.Fatal(err)
		}
		if _, _, err := backupfile.Verify(file, c.key); err != nil {
			t.Errorf("%s: %v", listed.Name, err)
		}
		if err := file.Close(); err != nil {
			t.Error(err)
		}
	}
	return strings.Join(days, " ")
}

// small mounts a disk of a few megabytes.
func small(t *testing.T, dir string) {
	t.Helper()
	if err := errors.Join(os.MkdirAll(dir, 0o755), syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=3m")); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

func wantFailure(t *testing.T, c *cluster, what, want string) {
	t.Helper()
	before := len(c.told)
	err := c.make(t)
	if err == nil || !strings.Contains(err.Error(), want) || c.state.Failed != err.Error() || len(c.told) != before+1 {
		t.Errorf("%s: %v, noted %q, want %q", what, err, c.state.Failed, want)
	}
	if next := backupplan.Next(c.settings, c.state); next.Before(c.now) || next.After(c.now.Add(time.Hour)) {
		t.Errorf("%s: tried again at %s, failed at %s", what, next, c.now)
	}
}

func TestBackupsInABucket(t *testing.T) {
	server := s3server.Start(t, "backups")
	small(t, filepath.Join(server.Dir, "small"))
	address := func(bucket string) string { return "s3://" + bucket + "/of/ours?endpoint=http://" + server.Address }
	c := newCluster(t, address("backups"))
	for range 3 {
		if err := c.make(t); err != nil {
			t.Fatal(err)
		}
	}
	if days := c.days(t); days != "2 3 4" || c.state.Last.Size == 0 {
		t.Fatalf("there are those of %s: %+v", days, c.state)
	}

	c.settings.To = address("nowhere")
	wantFailure(t, c, "no bucket", "there is no bucket nowhere")
	c.settings.To = address("small")
	c.size = 10 << 20
	wantFailure(t, c, "a full bucket", "is full")
	c.settings.To = address("backups")
	c.secret = "wrong"
	wantFailure(t, c, "wrong keys", "refuses access")
	c.secret = s3server.SecretKey

	// The server dies when the first part has come, and stays away for longer than a part is retried.
	defer func(before time.Duration) { target.Patience = before }(target.Patience)
	target.Patience = 0
	c.size, c.halfway = 20<<20, server.Kill
	wantFailure(t, c, "no server any more", "cannot be reached")
	server.Boot(t)
	target.Patience = time.Minute
	c.halfway = func() {}
	if days := c.days(t); days != "2 3 4" {
		t.Errorf("after failures there are those of %s", days)
	}
	if err := c.make(t); err != nil || c.state.Failed != "" {
		t.Errorf("taken up again: %v, %+v", err, c.state)
	}
	if days := c.days(t); days != "2 3 4 9" {
		t.Errorf("afterwards there are those of %s", days)
	}
}

func TestBackupsInAFolder(t *testing.T) {
	dir := t.TempDir()
	c := newCluster(t, dir)
	// Another cluster's, one that was cut short by a crash, and a file that is none.
	foreign := target.NameFor("fedcba9876543210", c.now)
	for _, name := range []string{foreign, target.NameFor(c.Cluster, c.now) + ".partial", "notes.txt"} {
		old := filepath.Join(dir, name)
		if err := errors.Join(os.WriteFile(old, []byte("x"), 0o600), os.Chtimes(old, c.now, c.now)); err != nil {
			t.Fatal(err)
		}
	}
	c.now = c.now.Add(24 * time.Hour)
	for range 3 {
		if err := c.make(t); err != nil {
			t.Fatal(err)
		}
	}
	if days := c.days(t); days != "3 4 5" {
		t.Errorf("there are those of %s", days)
	}
	place, err := c.Open(t.Context(), dir)
	if err != nil || place.Tidy(t.Context(), c.now) != nil {
		t.Fatal("the unfinished file cannot be removed", err)
	}
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) != 6 { // with the marker
		t.Errorf("the directory holds %v, %v", entries, err)
	}

	c.settings.To = filepath.Join(dir, "missing")
	wantFailure(t, c, "no directory", "there is no directory")
	c.settings.To = filepath.Join(dir, "small")
	small(t, c.settings.To)
	c.size = 5 << 20
	wantFailure(t, c, "a full disk", "no space left")
	if entries, err := os.ReadDir(c.settings.To); err != nil || len(entries) != 1 { // the marker
		t.Errorf("half a backup stays: %v, %v", entries, err)
	}
}

// untilRecorded calls stop when a backup is recorded.
type untilRecorded struct {
	*cluster
	stop func()
}

func (u untilRecorded) NoteBackup(_ context.Context, change func(*backupplan.State)) error {
	change(&u.state)
	if u.state.Last.Name != "" || u.state.Failed != "" {
		u.stop()
	}
	return nil
}

// TestRunMakesWhatIsDue: and nothing more.
func TestRunMakesWhatIsDue(t *testing.T) {
	c := newCluster(t, t.TempDir())
	ctx, cancel := context.WithCancel(t.Context())
	made := 0
	c.halfway = func() { made++ }
	c.Source = untilRecorded{c, cancel}
	c.Run(ctx)
	if next := backupplan.Next(c.settings, c.state); made != 1 || !next.Equal(c.now.Add(24*time.Hour)) {
		t.Errorf("%d made, the next at %s", made, next)
	}
}

func TestWithoutScheduledWorkOnlyTheFirstBackupIsDue(t *testing.T) {
	t.Setenv(scheduled.Variable, string(scheduled.Off))
	c := newCluster(t, t.TempDir())
	if !c.isDue(c.settings, c.state) {
		t.Error("the first backup is not due")
	}
	if err := c.make(t); err != nil {
		t.Fatal(err)
	}
	c.now = c.now.Add(48 * time.Hour)
	for mode, want := range map[scheduled.Mode]bool{scheduled.Off: false, scheduled.On: true, "": true} {
		t.Setenv(scheduled.Variable, string(mode))
		if got := c.isDue(c.settings, c.state); got != want {
			t.Errorf("with the mode %q, the daily backup is due: %t", mode, got)
		}
	}
}

// TestHalfABackupIsNamed: storage may hold what somebody copied there in part.
func TestHalfABackupIsNamed(t *testing.T) {
	c := newCluster(t, t.TempDir())
	var whole bytes.Buffer
	lock, err := backupfile.PublicLock(c.settings.For)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Export(t.Context(), lock, &whole); err != nil {
		t.Fatal(err)
	}
	if _, _, err := backupfile.Verify(bytes.NewReader(whole.Bytes()[:whole.Len()-100]), c.key); !errors.Is(err, backupfile.ErrDamaged) {
		t.Errorf("half a backup: %v", err)
	}
}
