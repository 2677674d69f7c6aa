package target

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/lifecycle"

	"shoal/internal/warning"
)

const versioningManual = " (peer help backup-restore versioning)"

// readPrefixes begin the names of the files that a restore reads.
var readPrefixes = []string{BackupPrefix, ManifestPrefix, FilesPrefix, VolumePrefix, BlobPrefix}

// CheckVersioning returns warnings about a bucket's versioning and lifecycle rules, as far as the keys may read them. A directory has none.
// The error is for a rule that would damage backups.
func CheckVersioning(ctx context.Context, place Depot) (warnings []string, err error) {
	b, isBucket := place.(*bucket)
	if !isBucket {
		return nil, nil
	}
	versioning, err := b.client.GetBucketVersioning(ctx, b.Bucket)
	if err == nil && !versioning.Enabled() {
		warnings = append(warnings,
			warning.Inherent.Textf("the bucket has no versioning, so the cluster's keys can overwrite every backup"+versioningManual))
	}
	config, err := b.client.GetBucketLifecycle(ctx, b.Bucket)
	if err != nil && minio.ToErrorResponse(err).Code != "NoSuchLifecycleConfiguration" {
		return warnings, nil
	}
	ruleWarnings, err := checkLifecycle(cmp.Or(config, &lifecycle.Configuration{}).Rules, b.Prefix, versioning.Enabled())
	return append(warnings, ruleWarnings...), err
}

// checkLifecycle judges the rules that apply to the files below a prefix.
func checkLifecycle(rules []lifecycle.Rule, prefix string, versioned bool) (warnings []string, err error) {
	var freesVersions, expiresBlobs bool
	var archiveClass string
	for _, rule := range rules {
		filter := rule.RuleFilter
		if rule.Status != "Enabled" || !filter.Tag.IsEmpty() || len(filter.And.Tags) > 0 { // backups have no tags
			continue
		}
		selected := cmp.Or(filter.Prefix, filter.And.Prefix, rule.Prefix)
		covers := func(name string) bool { return strings.HasPrefix(prefix+name, selected) }
		freesVersions = freesVersions || (covers(FilesPrefix) || covers(VolumePrefix)) && !rule.NoncurrentVersionExpiration.IsDaysNull()
		expiresBlobs = expiresBlobs || covers(BlobPrefix) && !rule.Expiration.IsDaysNull()
		if class := rule.Transition.StorageClass; isArchiveClass(class) && slices.ContainsFunc(readPrefixes, covers) {
			archiveClass = class
		}
	}
	if versioned && !freesVersions {
		warnings = append(warnings,
			warning.Cost.Textf("no lifecycle rule of the bucket expires noncurrent versions, so the retention frees no space"+versioningManual))
	}
	if expiresBlobs {
		err = fmt.Errorf("a lifecycle rule of the bucket expires the image blobs that newer backups still need: let no rule expire %s"+
			versioningManual, prefix+BlobPrefix)
	}
	if archiveClass != "" {
		warnings = append(warnings, warning.Cost.Textf("a lifecycle rule of the bucket moves backup files to %s, from where no restore can read "+
			"them, so newer backups must upload them again"+versioningManual, archiveClass))
	}
	return warnings, err
}
