package volumefile

import (
	"context"
	"slices"
	"time"

	"shoal/peer/backup/integrity"
	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
	"shoal/placement/replvol"
)

// Stored returns the files of a chain in a volume's record.
func Stored(chain []replvol.BackupFile) (files []backupplan.Stored) {
	for _, file := range chain {
		files = append(files, backupplan.Stored{Name: file.Name, Size: file.Size, Version: file.Version, Sum: file.Sum})
	}
	return files
}

// CheckChain compares a volume's files, from [List], with its backup state. It returns the state with Broken and the files' versions brought up
// to date. Its error means that the location has failed.
func CheckChain(ctx context.Context, check integrity.Check, files []target.VolumeFile, last replvol.Backup) (replvol.Backup, error) {
	last.Broken = ""
	if last.File == "" {
		return last, nil
	}
	if !last.HasChain() {
		last.Broken = checkNames(files, last)
		return last, nil
	}
	check.Listed = map[string]backupplan.Stored{}
	for _, file := range files {
		check.Listed[file.Name] = file.Stored()
	}
	checked, damage, err := check.Run(ctx, Stored(last.Chain))
	last.Broken = damage
	last.Chain = slices.Clone(last.Chain)
	for i, file := range checked {
		last.Chain[i].Version = file.Version
	}
	return last, err
}

// Continues reports whether an incremental backup may follow a state that CheckChain has returned. It must follow the volume's newest file,
// because the catalog takes the files since a full backup for one chain.
func Continues(last replvol.Backup, settings backupplan.Settings, files []target.VolumeFile, now time.Time) bool {
	return last.To == settings.To && last.For == settings.For && !last.NeedsFull(now) && files[len(files)-1].Name == last.File
}
