package backups

import (
	"maps"
	"slices"
	"strings"
	"time"

	"shoal/peer/backup/recovery"
	"shoal/peer/backup/target"
)

// Only the test's own deletions and damage may explain a failed restore. The backup's own report may not.

// deletion records the deletion of a volume or an image.
type deletion struct {
	name string
	at   time.Time
	// version is the storage's newest version at that time.
	version int
}

// liveNames lists the cluster's volumes and images.
func (c *cluster) liveNames() (names []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.pods {
		for _, v := range p.volumes {
			names = append(names, v.name)
		}
	}
	for _, image := range c.images {
		names = append(names, image.Names()[0])
	}
	return names
}

// noteDeletions records the volumes and images that were deleted since liveNames returned before.
func (c *cluster) noteDeletions(before []string) {
	live := c.liveNames()
	c.place.mu.Lock()
	defer c.place.mu.Unlock()
	for _, name := range before {
		if !slices.Contains(live, name) {
			c.deletions = append(c.deletions, deletion{name, c.now(), c.place.versions})
		}
	}
}

// deletedDuring reports whether a volume or an image was deleted between a cluster backup and the upload of its manifest.
func (r restorer) deletedDuring(b *recovery.Backup, name string) bool {
	return slices.ContainsFunc(r.deletions, func(d deletion) bool {
		return d.name == name && !d.at.Before(b.Time) && d.version < r.storage.files[b.ManifestName()].uploaded
	})
}

// hasDamage reports whether the test has damaged a file that the pod may need.
func (r restorer) hasDamage(p *pod, since time.Time) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(r.storage.damaged)), func(name string) bool { return p.mayNeed(name, since) })
}

// mayNeed reports whether a file has data of the pod, or is a cluster backup or a manifest from since or later.
func (p *pod) mayNeed(name string, since time.Time) bool {
	backup, shared := target.ParseName(name)
	if !shared {
		backup, shared = target.ParseManifestName(name)
	}
	if shared {
		return !backup.Time.Before(since) && !backup.Time.Before(p.switched[0])
	}
	return strings.Contains(name, "-"+p.name+"-")
}
