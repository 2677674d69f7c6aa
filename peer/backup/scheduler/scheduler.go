// Package scheduler takes the scheduled cluster backups. It runs on the leader of the meta shard. If the leader dies during a backup, its successor
// finds the backup still due. Package runner completes each backup, and applies the retention.
package scheduler

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"time"

	"shoal/internal/scheduled"
	"shoal/internal/sleep"
	"shoal/internal/stall"
	"shoal/peer/backup/catalog"
	"shoal/peer/backup/target"
	"shoal/peer/state/backupfile"
	"shoal/peer/wire/backupplan"
)

// Scheduler makes backups and lists them. Its fields are set once.
type Scheduler struct {
	// Cluster is the cluster's ID, Peer this peer's name.
	Cluster, Peer string
	Source        Source
	// Now is the cluster's clock.
	Now func() time.Time
	Log *slog.Logger
	// OpenDepot is target.Open.
	OpenDepot func(target.Address, target.Credentials) (target.Depot, error)
	// CheckSpace fails if a backup directory is on the node's own disk, and that is close to disk pressure. It may be nil.
	CheckSpace func(ctx context.Context, dir string) error
	// Confirm fails if ctx is that of a leader that no quorum confirms any more. It may be nil.
	Confirm func(ctx context.Context) error

	once    sync.Once
	running chan struct{} // full during a backup
}

// Source is the cluster as this peer reaches it.
type Source interface {
	// Backups reads settings and state, and NoteBackup changes the state.
	Backups(ctx context.Context) (backupplan.Settings, backupplan.State, error)
	NoteBackup(ctx context.Context, change func(*backupplan.State)) error
	// Export writes the whole cluster.
	Export(ctx context.Context, lock backupfile.Lock, to io.Writer) error
	// Credentials are those for a bucket.
	Credentials(ctx context.Context) (target.Credentials, error)
	// Failed is told of each attempt that made no backup.
	Failed(err error)
}

const (
	// interval is how often the settings, which any peer may change, are looked at.
	interval = 10 * time.Second
	// reserveRetry is the pause while another backup has the current second.
	reserveRetry = 250 * time.Millisecond
)

// Run makes backups when they are due, until ctx ends.
func (k *Scheduler) Run(ctx context.Context) {
	for {
		settings, state, err := k.Source.Backups(ctx)
		if err == nil && k.isDue(settings, state) && !k.isUnderWay(state) {
			_, _ = k.Make(ctx) // it is noted, logged and told
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(interval):
		}
	}
}

func (k *Scheduler) isDue(settings backupplan.Settings, state backupplan.State) bool {
	next := backupplan.Next(settings, state)
	isFirst := backupplan.Due(settings, state).Equal(settings.Changed) // new settings ask for it, and not the schedule
	return !next.IsZero() && !k.Now().Before(next) && (isFirst || scheduled.Enabled())
}

// isUnderWay reports whether `peer backup create` is probably writing the backup that is due. A second one would only overtake it.
func (k *Scheduler) isUnderWay(state backupplan.State) bool {
	return state.Begun.After(state.Last.Time) && state.Begun.After(state.FailedAt) && k.Now().Sub(state.Begun).Abs() < time.Minute
}

// ErrOff reports that nobody said where backups go.
var ErrOff = errors.New("scheduled backups are disabled: set a location with `peer set backup-to`")

// Make makes a backup now, or after the one that this peer is making.
func (k *Scheduler) Make(ctx context.Context) (backupplan.Made, error) {
	k.once.Do(func() { k.running = make(chan struct{}, 1) })
	select {
	case k.running <- struct{}{}:
		defer func() { <-k.running }()
	case <-ctx.Done():
		return backupplan.Made{}, ctx.Err()
	}
	settings, _, err := k.Source.Backups(ctx)
	if err != nil {
		return backupplan.Made{}, err
	}
	if settings.To == "" {
		return backupplan.Made{}, ErrOff
	}
	// A write to a hung NFS server never returns, and must not block the later backups.
	made, err := stall.Watch(ctx, func(ctx context.Context, progress func()) (backupplan.Made, error) {
		return k.write(ctx, settings, progress)
	})
	if err != nil {
		if ctx.Err() == nil { // else the next leader takes it up
			k.fail(ctx, settings, err)
		}
		return made, err
	}
	k.Log.Info("created a backup", "name", made.Name, "to", made.To, "size", made.Size)
	return made, k.Source.NoteBackup(ctx, func(s *backupplan.State) { s.Finish(made) })
}

func (k *Scheduler) fail(ctx context.Context, settings backupplan.Settings, err error) {
	k.Log.Error("backup failed", "error", err)
	k.Source.Failed(err)
	noted := k.Source.NoteBackup(ctx, func(s *backupplan.State) {
		if !s.FailedWith(settings) { // new settings end the back-off
			s.Attempts = 0
		}
		s.Failed, s.FailedAt, s.FailedOn = err.Error(), k.Now(), k.Peer
		s.Attempts++
	})
	if noted != nil {
		k.Log.Warn("cannot record the backup failure", "error", noted)
	}
}

// begin returns the time of a new backup, in a second that no other peer's backup has. If the meta shard accepts no write, the backup proceeds
// without a reservation: at worst it replaces another one of the same second. A deposed leader's backup does not proceed.
func (k *Scheduler) begin(ctx context.Context) (time.Time, error) {
	for {
		var now time.Time
		var reserved bool
		err := k.Source.NoteBackup(ctx, func(s *backupplan.State) {
			now = k.Now()
			reserved = s.Begin(now)
		})
		if err != nil {
			k.Log.Warn("cannot reserve the backup's name", "error", err)
			return k.Now(), k.confirm(ctx)
		}
		if reserved || sleep.For(ctx, reserveRetry) != nil {
			return now, nil
		}
	}
}

func (k *Scheduler) write(ctx context.Context, settings backupplan.Settings, progress func()) (backupplan.Made, error) {
	begun, err := k.begin(ctx)
	if err != nil {
		return backupplan.Made{}, err
	}
	made := backupplan.Made{Name: target.NameFor(k.Cluster, begun), To: settings.To, Time: begun, By: k.Peer, For: settings.For}
	lock, err := backupfile.PublicLock(settings.For)
	if err != nil {
		return made, err
	}
	place, err := k.Open(ctx, settings.To)
	if err != nil {
		return made, err
	}
	made.Size, err = place.Put(ctx, made.Name, 0, func(to io.Writer) error { return k.Source.Export(ctx, lock, stall.Writer(to, progress)) })
	return made, err
}

// openDepot opens any location, with the cluster's credentials if it is a bucket.
func (k *Scheduler) openDepot(ctx context.Context, to string) (target.Depot, target.Address, error) {
	address, err := target.ParseAddress(to)
	var credentials target.Credentials
	if err == nil && address.Bucket != "" {
		credentials, err = k.Source.Credentials(ctx)
	}
	if err != nil {
		return nil, address, err
	}
	place, err := k.OpenDepot(address, credentials)
	return place, address, err
}

// openUnverified is Open without the check of the marker.
func (k *Scheduler) openUnverified(ctx context.Context, to string) (target.Depot, error) {
	place, address, err := k.openDepot(ctx, to)
	if err != nil {
		return nil, err
	}
	if address.Folder != "" && k.CheckSpace != nil {
		place = sparing{place, func(ctx context.Context) error { return k.CheckSpace(ctx, address.Folder) }}
	}
	return confirming{place, k.confirm}, nil
}

// List returns the cluster's own backups, the oldest first.
func (k *Scheduler) List(ctx context.Context, to string) ([]backupplan.File, error) {
	return stall.Watch(ctx, func(ctx context.Context, _ func()) ([]backupplan.File, error) {
		place, err := k.Open(ctx, to)
		if err != nil {
			return nil, err
		}
		return catalog.ListBackups(ctx, place, k.Cluster)
	})
}
