package peer

import (
	"context"

	"shoal/peer/backup/localvol"
	"shoal/peer/backup/manifest"
	"shoal/peer/backup/runner"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/fence"
)

// The wiring of the backups of local volumes and images. A simulated machine has neither.

func (b *base) fenceDir() fence.Dir { return fence.Dir(containerd.StateDir(b.Config.DataDir)) }

// thawAfterBackup thaws the pods that the previous process had frozen for a backup.
func (b *base) thawAfterBackup() {
	if b.Config.Machine.Simulated() || b.Config.Witness {
		return
	}
	if err := b.fenceDir().EndBackup(); err != nil {
		b.log.Error("cannot thaw the pods of an interrupted backup", "error", err)
	}
}

func (s *nodeHost) localVolumes() *localvol.Node {
	return &localvol.Node{Dir: s.Config.Dir(), Fence: s.fenceDir(), Pods: s.node, Space: &s.space, Log: s.log}
}

func (s *server) newUploader(ctx context.Context) *localvol.Uploader {
	own := s.localVolumes()
	own.Companions = s.volumeAgent
	nodes := localvol.Nodes{Self: s.Self.ID, Own: own, Calls: s.nodecalls}
	return &localvol.Uploader{Nodes: nodes, Capture: nodes.Capture, Life: ctx, Open: s.backups.Open, Now: s.clock.Now}
}

func (s *server) volumeNodes() *localvol.Nodes {
	if s.uploader == nil {
		return nil
	}
	return &s.uploader.Nodes
}

func (s *server) backupRunner() *runner.Runner {
	if s.uploader == nil {
		return nil
	}
	return &runner.Runner{
		Cluster: s.Self.Cluster().ID, Self: s.Self.ID, Book: s.records.BackupBook(), Open: s.backups.Open, Registry: s.registry,
		Objects: func(ctx context.Context) (*manifest.Objects, error) {
			objects, err := manifest.ListObjects(ctx, s.client)
			if err != nil {
				return nil, err
			}
			return objects, objects.ListMounts(ctx, s.client)
		},
		Replicated: s.volumes, Uploaders: s.uploader, IsAlive: func(id string) bool { return id == s.Self.ID || s.members.IsAlive(id) },
		Now: s.clock.Now, Log: s.log,
	}
}

// backupsOff reports whether no backup target is configured. A release with volumes then gets a warning.
func (s *server) backupsOff(ctx context.Context) bool {
	settings, _, err := s.records.BackupBook().Backups(ctx)
	return err == nil && settings.To == ""
}
