package target

import (
	"crypto/sha256"
	"encoding/hex"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"shoal/peer/wire/backupplan"
)

// The beginnings of the names of a backup's other files. The cluster's ID follows each.
const (
	// FilesPrefix is for local volumes: files-CLUSTER-VOLUME-TIME.tree and files-CLUSTER-VOLUME-TIME.N.data.
	FilesPrefix = "files-"
	// BlobPrefix is for the registry: blob-CLUSTER-KEYS-ALGORITHM-DIGEST. KEYS changes with backup-key, so that blobs are stored again.
	BlobPrefix = "blob-"
	// ManifestPrefix is for manifests: manifest-CLUSTER-TIME.complete or manifest-CLUSTER-TIME.incomplete.
	ManifestPrefix = "manifest-"
)

// BackupPrefix begins the names of scheduled cluster backups.
const BackupPrefix = namePrefix

// dataTime is the layout of the time in the names of volumes' files.
const dataTime = "20060102T150405.000Z"

// isData reports whether a name is that of a volume's or a blob's file, whose upload may take days.
func isData(name string) bool {
	return strings.HasPrefix(name, VolumePrefix) || strings.HasPrefix(name, FilesPrefix) || strings.HasPrefix(name, BlobPrefix)
}

// FilesStem begins the names of one backup of a local volume.
func FilesStem(cluster, volume string, at time.Time) string {
	return FilesPrefix + cluster + "-" + volume + "-" + at.UTC().Format(dataTime)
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

// ParseManifestName reads what ManifestName wrote. It returns the cluster backup with the manifest's state, and without a size.
func ParseManifestName(name string) (backupplan.File, bool) {
	rest, prefixed := strings.CutPrefix(name, ManifestPrefix)
	state := strings.TrimPrefix(path.Ext(rest), ".")
	file, valid := ParseName(namePrefix + strings.TrimSuffix(rest, "."+state) + nameSuffix)
	file.State = state
	return file, prefixed && valid && (state == backupplan.Complete || state == backupplan.Incomplete)
}

var filesName = regexp.MustCompile(`-([0-9T.]{19}Z)(\.tree|\.[0-9]+\.data)$`)

// ParseFilesName returns the time in the name of a local volume's file. It is false for any file but one of that cluster.
func ParseFilesName(cluster, name string) (time.Time, bool) {
	if !strings.HasPrefix(name, FilesPrefix+cluster+"-") {
		return time.Time{}, false
	}
	match := filesName.FindStringSubmatch(name)
	if match == nil {
		return time.Time{}, false
	}
	at, err := time.Parse(dataTime, match[1])
	return at, err == nil
}

// The ends of the names of a replicated volume's files. Package volumefile describes them.
const (
	fullSuffix        = ".whole"
	incrementalSuffix = ".changes"
	ownerSuffix       = ".owner"
)

// VolumeFile is the backup file of a replicated volume in a listing.
type VolumeFile struct {
	Entry
	Volume string
	Time   time.Time
	Full   bool
}

// VolumeFileName is the name of a replicated volume's backup.
func VolumeFileName(volume string, at time.Time, full bool) string {
	stem := VolumePrefix + volume + "-" + at.UTC().Format(dataTime)
	if full {
		return stem + fullSuffix
	}
	return stem + incrementalSuffix
}

// splitVolumeName splits volume-VOLUME-LAST.SUFFIX.
func splitVolumeName(name, suffix string) (volume, last string, ok bool) {
	rest, prefixed := strings.CutPrefix(name, VolumePrefix)
	rest, suffixed := strings.CutSuffix(rest, suffix)
	cut := strings.LastIndexByte(rest, '-')
	if !prefixed || !suffixed || cut < 1 {
		return "", "", false
	}
	return rest[:cut], rest[cut+1:], true
}

// ParseVolumeFile reads what VolumeFileName wrote.
func ParseVolumeFile(entry Entry) (VolumeFile, bool) {
	suffix := path.Ext(entry.Name)
	volume, stamp, ok := splitVolumeName(entry.Name, suffix)
	at, err := time.Parse(dataTime, stamp)
	return VolumeFile{entry, volume, at, suffix == fullSuffix}, ok && err == nil && (suffix == fullSuffix || suffix == incrementalSuffix)
}

// VolumeFiles returns the backup files of replicated volumes in a listing, the oldest first.
func VolumeFiles(entries []Entry) (files []VolumeFile) {
	for _, entry := range entries {
		if file, ok := ParseVolumeFile(entry); ok {
			files = append(files, file)
		}
	}
	slices.SortStableFunc(files, func(a, b VolumeFile) int { return a.Time.Compare(b.Time) })
	return files
}

// OwnerName is the name of the file that says which cluster a replicated volume belongs to.
func OwnerName(volume, cluster string) string {
	return VolumePrefix + volume + "-" + cluster + ownerSuffix
}

// ParseOwnerName reads what OwnerName wrote.
func ParseOwnerName(name string) (volume, cluster string, ok bool) {
	return splitVolumeName(name, ownerSuffix)
}

// Stored returns the entry as the cluster's records have it.
func (e Entry) Stored() backupplan.Stored {
	return backupplan.Stored{Name: e.Name, Size: e.Size, Version: e.Version, Archived: e.Archived}
}
