package backupadmin

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/diskspace"
	"shoal/internal/rules/guest"
	"shoal/internal/warning"
	"shoal/peer/backup/localvol"
	"shoal/peer/backup/manifest"
	"shoal/peer/backup/target"
	"shoal/peer/host/datadir"
	"shoal/peer/state/backupfile"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/setting"
)

// SetKey changes the public key that backups are encrypted for. The key cannot be removed while backups are on.
func (b Service) SetKey(ctx context.Context, key string, progress func(string)) error {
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
	// For 0.7: as the meta leader it runs no migrations, so the last backup may lack its keys.
	if before.To != "" && before.For != key {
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

// targetTimeout bounds the checks of a new backup target.
const targetTimeout = 20 * time.Second

// SetTarget changes backup-to. It checks the target first, so that a user is still there to read why the target cannot work.
func (b Service) SetTarget(ctx context.Context, to string, progress func(string)) error {
	serving, err := b.Serving()
	if err != nil {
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
	checking, cancel := context.WithTimeout(ctx, targetTimeout)
	defer cancel()
	address, err := target.ParseAddress(to)
	if err == nil && address.Folder != "" {
		err = b.checkDirectory(checking, to, progress)
	}
	if err == nil {
		inspecting, cancel := context.WithTimeout(checking, targetTimeout/2)
		defer cancel()
		var warnings []string
		warnings, err = serving.Scheduler.Inspect(inspecting, to)
		for _, text := range warnings {
			progress(warning.Relayed.Linef("%s", text))
		}
	}
	if err == nil {
		err = serving.Scheduler.Mark(checking, to)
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

// checkDirectory refuses a backup directory inside a volume. It warns of one on the data's disk, and of one that other peers do not share.
func (b Service) checkDirectory(ctx context.Context, dir string, progress func(string)) error {
	serving, err := b.Serving()
	if err != nil || serving.Nodes == nil {
		return err
	}
	if err := target.CheckDirectory(dir); err != nil {
		return err
	}
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	pvs, err := b.Records.PersistentVolumes(ctx)
	if err != nil {
		return err
	}
	for _, volume := range b.volumeDirs(pvs) {
		if strings.HasPrefix(resolved+"/", volume+"/") || strings.HasPrefix(filepath.Clean(dir)+"/", volume+"/") {
			return fmt.Errorf("%s is inside a local volume, so each backup would contain the earlier ones", dir)
		}
	}
	if text := b.sameDisk(pvs, dir); text != "" {
		progress(warning.Relayed.Linef("%s", text))
	}
	marker := filepath.Join(dir, ".shoal-shared-"+rand.Text())
	if err := os.WriteFile(marker, nil, 0o600); err != nil {
		return err
	}
	defer os.Remove(marker)
	hosts, _ := Restores{b}.probe(ctx, func(*corev1.Node) localvol.Probe { return localvol.Probe{Paths: []string{marker}} }) // it only warns
	for _, name := range slices.Sorted(maps.Keys(hosts)) {
		if h := hosts[name]; h.err == nil && !guest.Is(h.node) && len(h.Existing) == 0 {
			progress(warning.Failed.Linef("node %s does not see the files in %s: mount the same storage there, or backups will fail", name, dir))
		}
	}
	return nil
}

// volumeDirs returns the directories of the local volumes, and the default one for new volumes.
func (b Service) volumeDirs(pvs []*corev1.PersistentVolume) []string {
	dirs := []string{datadir.Dir(b.DataDir).LocalVolumes()}
	for _, pv := range pvs {
		if pv.Spec.ClaimRef != nil && manifest.Describe(pv).Kind == backupplan.Local {
			dirs = append(dirs, pv.Spec.Local.Path)
		}
	}
	return dirs
}

// sameDisk returns a warning if the loss of one disk of this host would take both data and a backup directory, and otherwise "".
func (b Service) sameDisk(pvs []*corev1.PersistentVolume, dir string) string {
	if !slices.ContainsFunc(append(b.volumeDirs(pvs), b.DataDir), func(data string) bool { return diskspace.SameDisk(data, dir) }) {
		return ""
	}
	return warning.Surprise.Textf("%s is on the same disk as the data of node %s, so both would be lost together. Is the storage mounted?", dir,
		b.Self.Name)
}
