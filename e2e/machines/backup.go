package main

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"
)

// The first host keeps the backups and their secret key.
const (
	backupDir = "/mnt/backups"
	backupKey = "/root/backup.key"
)

// archive has a local and a replicated volume. It writes all the time, so that a backup has to freeze its cgroup.
const archive = `
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: archive}
spec:
  replicas: 1
  selector: {matchLabels: {app: archive}}
  template:
    metadata: {labels: {app: archive}}
    spec:
      nodeSelector: {kubernetes.io/arch: ` + runtime.GOARCH + `}
      terminationGracePeriodSeconds: 1
      containers:
      - name: archive
        image: shoal.local/web:demo
        securityContext: {runAsUser: 0}
        command: [/busybox, sh, -c, "while :; do echo >>/local/log; usleep 200000; done"]
        volumeMounts: [{name: local, mountPath: /local}, {name: replicated, mountPath: /replicated}, {name: busybox, mountPath: /busybox}]
      volumes: [{name: busybox, hostPath: {path: /bin/busybox}}]
  volumeClaimTemplates:
  - metadata: {name: local}
    spec: {storageClassName: local, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
  - metadata: {name: replicated}
    spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}
`

var archiveClaims = []string{"local-archive-0", "replicated-archive-0"}

// Scripts for the pod of archive.
const (
	fillArchive = "for dir in /local /replicated; do head -c 2000000 /dev/urandom >$dir/data; done; sync"
	sumArchive  = "md5sum /local/data /replicated/data"
)

// backup backs up the cluster and two volumes to an NFS share, checks the backup, overwrites the volumes and restores them.
func (m *machines) backup(ctx context.Context) error {
	if len(m.hosts) < 2 {
		return errors.New("a replicated volume takes two hosts")
	}
	if err := errors.Join(m.shareBackups(ctx), m.apply(ctx, archive)); err != nil {
		return err
	}
	if err := m.scaleArchive(ctx, 1); err != nil {
		return err
	}
	saved, err := m.inArchive(ctx, fillArchive+"; "+sumArchive)
	if err != nil {
		return err
	}
	if err := m.createBackup(ctx); err != nil {
		return err
	}
	if _, err := m.inArchive(ctx, fillArchive); err != nil {
		return err
	}
	if err := m.restoreVolumes(ctx); err != nil {
		return err
	}
	restored, err := m.inArchive(ctx, sumArchive)
	if err != nil {
		return err
	}
	if restored != saved {
		return fmt.Errorf("the backup had\n%sand the restored volumes have\n%s", saved, restored)
	}
	m.note("restored files that differ", "none")
	if err := m.content(ctx); err != nil {
		return err
	}
	return m.endBackups(ctx)
}

// shareBackups exports an empty directory from the first host, and mounts it on the others. The kernel mounts NFS 4 without `nfs-common`.
func (m *machines) shareBackups(ctx context.Context) error {
	first := m.hosts[0]
	const export = "peer set backup-to off && mkdir -p " + backupDir + " && find " + backupDir + " -mindepth 1 -delete && " +
		"exportfs -o rw,no_root_squash,no_subtree_check '*:" + backupDir + "'"
	if _, err := first.run(ctx, export); err != nil {
		return err
	}
	mount := fmt.Sprintf("mkdir -p %[1]s && { mountpoint -q %[1]s || mount --internal-only -t nfs4 -o vers=4.2,addr=%[2]s %[2]s:%[1]s %[1]s; }",
		backupDir, first.address())
	return m.among(m.hosts[1:], func(h *host) error {
		_, err := h.run(ctx, mount)
		return err
	})
}

// createBackup types the commands of the manual on the first host.
func (m *machines) createBackup(ctx context.Context) error {
	first := m.hosts[0]
	const enable = "rm -f " + backupKey + " && peer set backup-key $(peer backup key " + backupKey + ") && peer set backup-to " + backupDir
	if _, err := first.run(ctx, enable); err != nil {
		return err
	}
	for _, command := range []struct{ what, line, want string }{
		{"`peer backup create --wait`, with a local and a replicated volume", "peer backup create --wait", "The backup is complete."},
		{"`peer backup check`", "peer backup check --key-file " + backupKey + " " + backupDir, "The backup is whole and can be restored"},
	} {
		err := m.timed(command.what, m.hosts[:1], func(h *host) error {
			out, err := h.run(ctx, command.line)
			if err != nil {
				return err
			}
			for _, want := range append([]string{command.want}, archiveClaims...) {
				if !strings.Contains(strings.Join(strings.Fields(out), " "), want) {
					return fmt.Errorf("%s does not print %q: %s", command.line, want, out)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// restoreVolumes stops the pod, restores both of its claims, and starts it again.
func (m *machines) restoreVolumes(ctx context.Context) error {
	if err := m.scaleArchive(ctx, 0); err != nil {
		return err
	}
	return m.timed("`peer backup restore-volume` of both, until the pod is ready", m.hosts[:1], func(h *host) error {
		for _, claim := range archiveClaims {
			if _, err := h.run(ctx, "peer backup restore-volume default/"+claim+" "+backupDir+" --key-file "+backupKey+" --yes"); err != nil {
				return err
			}
		}
		return m.scaleArchive(ctx, 1)
	})
}

// endBackups leaves no volume and no mount for the later steps.
func (m *machines) endBackups(ctx context.Context) error {
	if _, err := m.hosts[0].run(ctx, "peer set backup-to off"); err != nil {
		return err
	}
	for _, objects := range [][]string{{"statefulset", "archive"}, append([]string{"pvc"}, archiveClaims...)} {
		if _, err := m.kubectl(ctx, "", append([]string{"delete"}, objects...)...); err != nil {
			return err
		}
	}
	return m.among(m.hosts[1:], func(h *host) error {
		_, err := h.run(ctx, "umount "+backupDir)
		return err
	})
}

// scaleArchive sets the number of pods, and waits for them.
func (m *machines) scaleArchive(ctx context.Context, replicas int) error {
	client, err := m.client(m.hosts[0])
	if err != nil {
		return err
	}
	if _, err := m.kubectl(ctx, "", "scale", "statefulset", "archive", fmt.Sprintf("--replicas=%d", replicas)); err != nil {
		return err
	}
	_, err = m.await(ctx, 3*time.Minute, fmt.Sprintf("the StatefulSet has %d pods", replicas), podsReady(client, "app=archive", replicas))
	return err
}

func (m *machines) inArchive(ctx context.Context, script string) (string, error) {
	return m.kubectl(ctx, "", "exec", "archive-0", "--", "/busybox", "sh", "-ec", script)
}
