package calendar

import (
	"context"
	"io"
	"testing"
	"time"

	"shoal/peer/backup/backupkey"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/scheduler"
	"shoal/peer/backup/target"
	"shoal/peer/health/alerts"
	"shoal/peer/state/backupfile"
	"shoal/peer/wire/backupplan"
)

// backups takes real backups of an empty cluster into a directory, with the default schedule and retention.
type backups struct {
	t         *testing.T
	scheduler *scheduler.Scheduler
	settings  backupplan.Settings
	state     backupplan.State
	taken     int
}

func newBackups(t *testing.T, cluster string) *backups {
	_, public, err := backupkey.New()
	b := &backups{t: t, settings: backupplan.Settings{To: t.TempDir(), For: must(public, err), Changed: time.Now()}}
	b.scheduler = &scheduler.Scheduler{Cluster: cluster, Peer: "founder", Source: b, OpenDepot: target.Open, Now: time.Now, Log: quiet}
	return b
}

// tick takes a backup if one is due, and checks which backups the retention keeps.
func (b *backups) tick() {
	if time.Now().Before(backupplan.Next(b.settings, b.state)) {
		return
	}
	must(b.scheduler.Make(b.t.Context()))
	b.taken++
	// This is the work of package runner, which needs a whole cluster. Package sim/backups tests it.
	place := must(b.scheduler.Open(b.t.Context(), b.settings.To))
	retention := catalog.Retention{Cluster: b.scheduler.Cluster, Now: time.Now(), Keep: must(backupplan.ParseKeep(backupplan.DefaultKeep))}
	for _, name := range must(catalog.List(b.t.Context(), place)).Garbage(retention) {
		if err := place.Remove(b.t.Context(), name); err != nil {
			b.t.Fatal(err)
		}
	}
	kept := must(b.scheduler.List(b.t.Context(), b.settings.To))
	// The default is within=48h,last=3,daily=7,weekly=4.
	if oldest := time.Since(kept[0].Time); b.taken > 30 && (len(kept) < 7 || len(kept) > 11 || oldest < 14*day || oldest > 28*day) {
		b.t.Fatalf("after %d backups %d are kept, and the oldest is %s old", b.taken, len(kept), oldest)
	}
}

func (b *backups) metrics() *alerts.Backups {
	return &alerts.Backups{Last: b.state.Last.Time, Due: backupplan.Due(b.settings, b.state), Failed: b.state.Failed != ""}
}

func (b *backups) Backups(context.Context) (backupplan.Settings, backupplan.State, error) {
	return b.settings, b.state, nil
}

func (b *backups) NoteBackup(_ context.Context, change func(*backupplan.State)) error {
	change(&b.state)
	return nil
}

func (b *backups) Export(_ context.Context, lock backupfile.Lock, to io.Writer) error {
	w, err := backupfile.NewWriter(to, lock, backupfile.Head{Cluster: b.scheduler.Cluster, Shards: []uint64{0}}, []byte("{}"))
	if err == nil {
		err = w.Shard(0)
	}
	if err == nil {
		_, err = w.Close()
	}
	return err
}

func (*backups) Credentials(context.Context) (target.Credentials, error) {
	return target.Credentials{}, nil
}

func (b *backups) Failed(err error) { b.t.Errorf("a backup failed: %v", err) }
