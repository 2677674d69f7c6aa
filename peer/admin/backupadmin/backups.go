package backupadmin

import (
	"context"
	"errors"
	"fmt"
	"io"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/record"

	"shoal/consensus"
	"shoal/internal/bytesize"
	"shoal/peer/backup/scheduler"
	"shoal/peer/backup/target"
	"shoal/peer/state/backupfile"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
)

// NewScheduler returns this peer's scheduler, which creates scheduled backups while the peer leads the meta shard, and others on request.
func (b Service) NewScheduler(client kubernetes.Interface, events record.EventRecorder, node *corev1.ObjectReference) *scheduler.Scheduler {
	return &scheduler.Scheduler{
		Cluster: b.Self.Cluster().ID, Peer: b.Self.Name, Source: source{b.Records.BackupBook(), b, client, events, node}, Now: b.Now,
		Log: b.Log, OpenDepot: target.Open, CheckSpace: b.checkSpace, Confirm: consensus.ConfirmAuthority,
	}
}

// source implements scheduler.Source.
type source struct {
	records.BackupBook
	backups Service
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
	secret, err := s.client.CoreV1().Secrets(metav1.NamespaceSystem).Get(ctx, target.SecretName, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return target.Credentials{}, fmt.Errorf("%w: run `kubectl create secret generic %s -n %s --from-literal=%s=… --from-literal=%s=…`",
			target.ErrNoCredentials, target.SecretName, metav1.NamespaceSystem, target.AccessKeyName, target.SecretKeyName)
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

// Make creates a backup now, outside the schedule.
func (b Service) Make(ctx context.Context, progress func(string)) error {
	serving, err := b.Serving()
	if err != nil {
		return err
	}
	made, err := serving.Scheduler.Make(ctx)
	if err == nil {
		progress(fmt.Sprintf("%s, %s", made.Name, bytesize.Format(made.Size)))
	}
	return b.explainOff(ctx, err)
}

// List returns the status and the files for `peer backup list`.
func (b Service) List(ctx context.Context) (*adminapi.BackupStatus, error) {
	serving, err := b.Serving()
	if err != nil {
		return nil, err
	}
	status, err := b.Status(ctx)
	if err != nil {
		return nil, err
	}
	if status == nil {
		return nil, b.explainOff(ctx, scheduler.ErrOff)
	}
	if status.Files, err = serving.Scheduler.List(ctx, status.To); err == nil && !target.IsBucket(status.To) {
		pvs, _ := b.Records.PersistentVolumes(ctx) // an unreadable meta shard is a problem of its own
		status.Warning = b.sameDisk(pvs, status.To)
	}
	if keep, invalid := backupplan.ParseKeep(status.Keep); invalid == nil { // the retention of a newer version removes nothing here
		status.Displaced = keep.Displaced(status.Files, b.Now())
	}
	return status, err
}

// Write writes a backup that is encrypted with a passphrase.
func (b Service) Write(ctx context.Context, passphrase string, to io.Writer) error {
	lock, err := backupfile.PassphraseLock(passphrase)
	if err != nil {
		return err
	}
	return b.write(ctx, lock, to)
}

// write writes the whole cluster at one revision.
func (b Service) write(ctx context.Context, lock backupfile.Lock, to io.Writer) error {
	shards, at, err := b.Store.Snapshot(ctx)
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
		if err := b.Store.Export(ctx, shard, at, file.Keys); err != nil {
			if errors.Is(err, consensus.ErrCompacted) {
				err = fmt.Errorf("%w: the revision of the backup was compacted meanwhile; retry on a peer with replicas of more shards", err)
			}
			return err
		}
	}
	_, err = file.Close()
	return err
}
