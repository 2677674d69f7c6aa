// Package integrity checks the files of a backup without decrypting them, which a peer cannot do. It compares the location with the cluster's
// own records, so keys that only list and write find a missing or truncated file too.
package integrity

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"
	"slices"

	"github.com/cespare/xxhash/v2"

	"shoal/peer/backup/target"
	"shoal/peer/wire/backupplan"
)

// sumSize is how much of a hash is recorded, at most.
const sumSize = 12

// Put stores a file, and returns what a Check needs to know about it. The arguments are those of Depot.Put.
func Put(ctx context.Context, place target.Depot, name string, maxSize int64, write func(io.Writer) error) (backupplan.Stored, error) {
	sum := hashFor(name)
	size, err := place.Put(ctx, name, maxSize, func(to io.Writer) error { return write(io.MultiWriter(to, sum)) })
	if err != nil {
		return backupplan.Stored{}, err
	}
	stored := backupplan.Stored{Name: name, Size: size, Sum: format(sum)}
	if listed, _ := place.Files(ctx, name); len(listed) > 0 && listed[0].Name == name { // otherwise a Check fills it in
		stored.Version = listed[0].Version
	}
	return stored, nil
}

// hashFor returns the hash of a file. The checksum only finds accidents, because age authenticates the contents. Released versions verify the
// files of replicated volumes with SHA-256.
func hashFor(name string) hash.Hash {
	if _, isReplicated := target.ParseVolumeFile(target.Entry{Name: name}); isReplicated {
		return sha256.New()
	}
	return xxhash.New()
}

func format(h hash.Hash) string { return hex.EncodeToString(h.Sum(nil)[:min(h.Size(), sumSize)]) }

// Check verifies files against a listing.
type Check struct {
	Place  target.Depot
	Listed map[string]backupplan.Stored
	// ReadAll compares the checksums of all files. Otherwise a file is read only if its ETag or modification time has changed.
	ReadAll bool
	// Progress is called whenever data was read. It may be nil.
	Progress func()
}

// Run returns the files with their versions brought up to date, and what is wrong with the first bad file. Its error means that the location
// has failed, and says nothing about the files.
func (c Check) Run(ctx context.Context, files []backupplan.Stored) (checked []backupplan.Stored, damage string, err error) {
	checked = slices.Clone(files)
	for i := range checked {
		found, err := c.check(ctx, &checked[i])
		if err != nil {
			return files, "", err
		}
		damage = cmp.Or(damage, found)
	}
	return checked, damage, nil
}

func (c Check) check(ctx context.Context, file *backupplan.Stored) (damage string, err error) {
	listed, exists := c.Listed[file.Name]
	if !exists || listed.Size != file.Size || !c.ReadAll && file.IsDamaged(listed) {
		return file.Damage(c.Listed), nil
	}
	if listed.Archived {
		return fmt.Sprintf("backup file %s %v", file.Name, target.ErrArchived), nil
	}
	file.Version = cmp.Or(file.Version, listed.Version)
	rewritten := file.Version != listed.Version
	if file.Sum == "" || !rewritten && !c.ReadAll { // without a recorded checksum, only the size can be checked
		return "", nil
	}
	switch sum, err := c.sum(ctx, file.Name); {
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, target.ErrArchived):
		return err.Error(), nil
	case err != nil && (!rewritten || ctx.Err() != nil):
		return "", err
	case err != nil: // no new backup may depend on it, until a later check has read it
		return fmt.Sprintf("%v, and it has changed since it was stored", err), nil
	case sum != file.Sum:
		file.MarkDamaged(listed)
	default:
		file.Version = listed.Version
	}
	return file.Damage(c.Listed), nil
}

// progressStep is how much is read between two calls of Progress.
const progressStep = 1 << 20

func (c Check) sum(ctx context.Context, name string) (string, error) {
	sum := hashFor(name)
	err := target.Read(ctx, c.Place, name, func(file io.Reader) error {
		for ctx.Err() == nil {
			if _, err := io.CopyN(sum, file, progressStep); err == io.EOF { // a connection that was cut wraps it
				return nil
			} else if err != nil {
				return err
			}
			if c.Progress != nil {
				c.Progress()
			}
		}
		return ctx.Err()
	})
	return format(sum), err
}
