package adminserver

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/consensus"
	"shoal/peer/backup/backupplan"
	"shoal/peer/backup/scheduler"
	"shoal/peer/backup/target"
	"shoal/peer/ops/adminapi"
	"shoal/peer/state/backupfile"
	"shoal/peer/state/records"
	"shoal/peer/state/setting"
	"shoal/placement/replvol"
)

// backupSecret, in kube-system, has the keys of the bucket for backups.
const backupSecret = "backup-bucket"

// Backups are those of the whole cluster.
type Backups struct{ *Peer }

// NewScheduler is what makes the cluster's own backups on this peer: by itself while it leads the meta shard, and when it is asked to.
func (b Backups) NewScheduler(client kubernetes.Interface, events record.EventRecorder, node *corev1.ObjectReference) *scheduler.Scheduler {
	return &scheduler.Scheduler{
		Cluster: b.Self.Cluster().ID, Peer: b.Self.Name, Source: source{b.Records.BackupBook(), b, client, events, node}, Now: b.Clock.Now,
		Log: b.Log, OpenDepot: target.Open, CheckSpace: b.checkSpace, Confirm: consensus.ConfirmAuthority,
	}
}

// source is scheduler.Source.
type source struct {
	records.BackupBook
	backups Backups
	client  kubernetes.Interface
	events  record.EventRecorder
	node    *corev1.ObjectReference
}

// Export implements scheduler.Source.
func (s source) Export(ctx context.Context, lock backupfile.Lock, to io.Writer) error {
	return s.backups.write(ctx, lock, to)
}

// Credentials implements scheduler.Source.
func (s source) Credentials(ctx context.Context) (target.Credentials, error) {
	secret, err := s.client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, backupSecret, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return target.Credentials{}, fmt.Errorf("%w: run `kubectl create secret generic %s -n %s --from-literal=%s=… --from-literal=%s=…`",
			target.ErrNoCredentials, backupSecret, metav1.NamespaceSystem, target.AccessKeyName, target.SecretKeyName)
	}
	if err != nil {
		return target.Credentials{}, fmt.Errorf("cannot read the bucket credentials: %w", err)
	}
	return target.FromSecret(secret.Data), nil
}

// Failed implements scheduler.Source.
func (s source) Failed(err error) {
	s.events.Event(s.node, corev1.EventTypeWarning, "BackupFailed", err.Error())
}

// Make makes one now, beside those of the schedule.
func (b Backups) Make(ctx context.Context, progress func(string)) error {
	serving, err := b.serving()
	if err != nil {
		return err
	}
	made, err := serving.Backups.Make(ctx)
	if err == nil {
		progress(fmt.Sprintf("%s, %s", made.Name, replvol.Bytes(made.Size)))
	}
	return b.explainOff(ctx, err)
}

// List is what `peer backups` shows.
func (b Backups) List(ctx context.Context) (*adminapi.BackupStatus, error) {
	serving, err := b.serving()
	if err != nil {
		return nil, err
	}
	status, _, err := b.status(ctx)
	if err != nil {
		return nil, err
	}
	if status == nil {
		return nil, b.explainOff(ctx, scheduler.ErrOff)
	}
	if status.Files, err = serving.Backups.List(ctx, status.To); err == nil && !target.IsBucket(status.To) {
		pvs, _ := b.Records.PersistentVolumes(ctx) // an unreadable meta shard is a problem of its own
		status.Warning = b.sameDisk(pvs, status.To)
	}
	return status, err
}

// SetKey changes the key that backups are encrypted for. There is always one while they are made.
func (b Backups) SetKey(ctx context.Context, key string, progress func(string)) error {
	before, _, err := b.Records.BackupBook().Backups(ctx)
	switch {
	case err != nil:
		return err
	case key == setting.Off && before.To != "":
		return fmt.Errorf("backups to %s need a key: disable them first with `peer set %s %s`, or set another key", before.To,
			setting.BackupTo.Name, setting.Off)
	case key == setting.Off:
		key = ""
	default:
		if _, err := backupfile.PublicLock(key); err != nil {
			return fmt.Errorf("%s: %w", setting.BackupKey.Name, err)
		}
	}
	if before.To != "" && before.For != key { // a leader of version 0.4 has not recorded the keys of the last backup
		err = b.Records.BackupBook().NoteBackup(ctx, func(s *backupplan.State) { s.Last.For = cmp.Or(s.Last.For, before.For) })
	}
	if err == nil {
		err = b.Records.BackupBook().Change(ctx, func(s *backupplan.Settings) { s.For = key })
	}
	if err == nil && before.To != "" && before.For != key {
		progress("a full backup for the new key starts within a minute. Keep the old secret key: the existing backups still need it")
	}
	return err
}

// placeTimeout bounds how long a place for backups may take to show what it holds.
const placeTimeout = 20 * time.Second

// SetTarget looks at the place first: what cannot work is refused while somebody is there to read why.
func (b Backups) SetTarget(ctx context.Context, to string, progress func(string)) error {
	if _, err := b.serving(); err != nil {
		return err
	}
	change := func(to string) error {
		return b.Records.BackupBook().Change(ctx, func(s *backupplan.Settings) {
			s.To = to
			s.Suspended = ""
			s.RestoredFrom = ""
		})
	}
	if to == setting.Off {
		return change("")
	}
	settings, _, err := b.Records.BackupBook().Backups(ctx)
	if err != nil {
		return err
	}
	if settings.For == "" {
		return fmt.Errorf("backups contain all Secrets and must be encrypted: create a key with `peer backup key FILE`, "+
			"and pass its public key to `peer set %s`", setting.BackupKey.Name)
	}
	serving, err := b.serving()
	if err != nil {
		return err
	}
	looking, cancel := context.WithTimeout(ctx, placeTimeout)
	defer cancel()
	address, err := target.ParseAddress(to)
	if err == nil && address.Folder != "" {
		err = b.checkDirectory(looking, to, progress)
	}
	if err == nil {
		err = serving.Backups.Mark(looking, to)
	}
	if err != nil {
		return fmt.Errorf("%s: %w; nothing was changed", setting.BackupTo.Name, err)
	}
	if err := change(to); err != nil {
		return err
	}
	progress("the first backup starts within a minute: `peer backup list` shows what it has, and what it leaves out")
	return nil
}

// Write writes one that a passphrase opens.
func (b Backups) Write(ctx context.Context, passphrase string, to io.Writer) error {
	lock, err := backupfile.PassphraseLock(passphrase)
	if err != nil {
		return err
	}
	return b.write(ctx, lock, to)
}

// write writes the whole cluster at one revision.
func (b Backups) write(ctx context.Context, lock backupfile.Lock, to io.Writer) error {
	shards, at, err := b.Host.Snapshot(ctx)
	if err != nil {
		return fmt.Errorf("a backup needs every shard: %w", err)
	}
	secrets, err := b.Self.Cluster().MarshalJSON()
	if err != nil {
		return err
	}
	format := backupfile.FirstFormat
	if b.Self.Cluster().Generation > 0 {
		format = backupfile.Format
	}
	file, err := backupfile.NewWriter(to, lock, backupfile.Head{
		Format: format, Cluster: b.Self.Cluster().ID, Version: b.Version, At: at, Time: at.Time(), Shards: shards, WithData: true,
	}, secrets)
	if err != nil {
		return err
	}
	for _, shard := range shards {
		if err := file.Shard(shard); err != nil {
			return err
		}
		if err := b.Host.Export(ctx, shard, at, file.Keys); err != nil {
			if errors.Is(err, consensus.ErrCompacted) {
				err = fmt.Errorf("%w: the revision of the backup was compacted meanwhile; retry on a peer with replicas of more shards", err)
			}
			return err
		}
	}
	_, err = file.Close()
	return err
}
