package target

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"time"

	"shoal/peer/backup/backupplan"
)

// The beginnings of the names that version 0.3 does not know, and so leaves alone. The cluster's ID follows each.
const (
	// FilesPrefix is for local volumes: files-CLUSTER-VOLUME-TIME.tree and files-CLUSTER-VOLUME-TIME.N.data.
	FilesPrefix = "files-"
	// BlobPrefix is for the registry: blob-CLUSTER-KEYS-ALGORITHM-DIGEST. KEYS changes with backup-key, so that blobs are stored again.
	BlobPrefix = "blob-"
	// ManifestPrefix is for manifests: manifest-CLUSTER-TIME.complete or manifest-CLUSTER-TIME.incomplete.
	ManifestPrefix = "manifest-"
)

// isData reports whether a name is that of a volume's or a blob's file, whose upload may take days.
func isData(name string) bool {
	return strings.HasPrefix(name, VolumePrefix) || strings.HasPrefix(name, FilesPrefix) || strings.HasPrefix(name, BlobPrefix)
}

// FilesStem begins the names of one backup of a local volume.
func FilesStem(cluster, volume string, at time.Time) string {
	return FilesPrefix + cluster + "-" + volume + "-" + at.UTC().Format("20060102T150405.000Z")
}

// BlobName is the name of a blob that is encrypted for some public keys.
func BlobName(cluster, keys, digest string) string {
	sum := sha256.Sum256([]byte(keys))
	return BlobPrefix + cluster + "-" + hex.EncodeToString(sum[:4]) + "-" + strings.Replace(digest, ":", "-", 1)
}

// BlobDigest reads the digest from a BlobName.
func BlobDigest(name string) string {
	parts := strings.Split(name, "-")
	return strings.Join(parts[max(len(parts)-2, 0):], ":")
}

// ManifestName is the name of the manifest of a cluster backup. state is backupplan.Complete or backupplan.Incomplete.
func ManifestName(backup, state string) string {
	return ManifestPrefix + strings.TrimSuffix(strings.TrimPrefix(backup, namePrefix), nameSuffix) + "." + state
}

// Manifest is a manifest in a listing.
type Manifest struct {
	Name string
	// Of is its cluster backup, without a size.
	Of backupplan.File
}

// Manifests lists the manifests of a cluster, or with "" of all clusters, the oldest first. Of two for one backup, the complete one is last.
func Manifests(ctx context.Context, place Depot, cluster string) (all []Manifest, err error) {
	entries, err := place.Files(ctx, ManifestPrefix+cluster)
	for _, state := range []string{backupplan.Incomplete, backupplan.Complete} {
		for _, entry := range entries {
			middle, matches := strings.CutSuffix(strings.TrimPrefix(entry.Name, ManifestPrefix), "."+state)
			if of, valid := ParseName(namePrefix + middle + nameSuffix); matches && valid {
				of.State = state
				all = append(all, Manifest{entry.Name, of})
			}
		}
	}
	slices.SortStableFunc(all, func(a, b Manifest) int { return a.Of.Time.Compare(b.Of.Time) })
	return all, err
}

// Backups is Depot.List with the state of each backup that has a manifest.
func Backups(ctx context.Context, place Depot) ([]backupplan.File, error) {
	files, err := place.List(ctx)
	if err != nil {
		return nil, err
	}
	manifests, err := Manifests(ctx, place, "")
	states := map[string]string{}
	for _, m := range manifests {
		states[m.Of.Name] = m.Of.State
	}
	for i := range files {
		files[i].State = states[files[i].Name]
	}
	return files, err
}

// DataFiles lists a cluster's files of local volumes and blobs, by name.
func DataFiles(ctx context.Context, place Depot, cluster string) (map[string]backupplan.Stored, error) {
	listed := map[string]backupplan.Stored{}
	for _, prefix := range []string{FilesPrefix, BlobPrefix} {
		entries, err := place.Files(ctx, prefix+cluster+"-")
		if err != nil {
			return nil, err
		}
		for _, entry := range entries {
			listed[entry.Name] = backupplan.Stored(entry)
		}
	}
	return listed, nil
}
