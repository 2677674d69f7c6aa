package annotations

import (
	"fmt"
	"strings"
)

// Backup says on a claim of a local volume how it is backed up.
const Backup = "shoal.io/backup"

// BackupMode is a value of [Backup].
type BackupMode string

// The modes.
const (
	BackupOn  BackupMode = "true"
	BackupOff BackupMode = "false"
	// BackupLive copies the files without freezing the pods.
	BackupLive BackupMode = "live"
)

// ParseBackup reads [Backup]. A mistyped value must not cost the backup, so it counts as [BackupOn].
func ParseBackup(annotations map[string]string) (BackupMode, error) {
	value, set := annotations[Backup]
	for _, mode := range []BackupMode{BackupOn, BackupOff, BackupLive} {
		if !set || strings.EqualFold(value, string(mode)) {
			return mode, nil
		}
	}
	return BackupOn, fmt.Errorf(`%s: unknown value %.40q, use "true", "false" or "live"; the volume is backed up`, Backup, value)
}
