package volumes

import (
	"os"
	"path/filepath"
	"slices"
	"strings"

	"shoal/internal/atomicfile"
)

// migratedFile has a line for each volume whose claim has moved to another volume. It is for a host that can no longer ask its cluster.
const migratedFile = ".migrated"

// Migrated returns the names of the last SetMigrated.
func (l *Local) Migrated() []string {
	text, _ := os.ReadFile(filepath.Join(l.dir, migratedFile)) // without the file, every volume counts as the only copy
	return strings.Fields(string(text))
}

// SetMigrated records which volumes are only the leftovers of migrations.
func (l *Local) SetMigrated(names []string) error {
	switch path := filepath.Join(l.dir, migratedFile); {
	case slices.Equal(names, l.Migrated()):
		return nil
	case len(names) == 0:
		return os.Remove(path)
	default:
		return atomicfile.Write(path, []byte(strings.Join(names, "\n")+"\n"), atomicfile.Durable)
	}
}
