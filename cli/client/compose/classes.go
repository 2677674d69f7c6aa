package compose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

const (
	// The built-in storage classes.
	localClass      = "local"
	replicatedClass = "replicated"
	// fileSize is the default size of a replicated claim that stores one file. A replicated volume reserves its size on each of its nodes.
	fileSize = "1Gi"
)

// volumeDefaults is x-shoal.volumes at the top level. It applies to all claims of the project that say nothing else, also the implicit ones.
type volumeDefaults struct {
	Class string `json:"class" help:"The StorageClass, such as local or replicated."`
	// Size also grows the existing claims that are smaller.
	Size *resource.Quantity `json:"size" help:"The size of each claim, such as 5Gi."`
}

// Migration moves the files of an existing claim to the class that the Compose file asks for.
type Migration struct {
	// Key is the path in the Compose file that the claim comes from.
	Key, Claim string
	// From is empty if an interrupted migration has left no claim.
	From, To string
	Size     resource.Quantity
}

// ownClaim is a claim of the project. Its class is final only after chooseClasses.
type ownClaim struct {
	*corev1.PersistentVolumeClaim
	key      string
	settings volumeExtension
	// old is nil for a new claim.
	old *corev1.PersistentVolumeClaim
	// implicit is set unless the claim is a named volume. isFile is set if it stores a single file.
	implicit, isFile bool
	// class is the one that the claim has after the release and its migrations.
	class string
}

func classOf(claim *corev1.PersistentVolumeClaim) string {
	return *cmp.Or(claim.Spec.StorageClassName, new(""))
}

func (c *converter) isLocalClass(class string) bool {
	return class == localClass || slices.Contains(c.Cluster.Storage.Local, class)
}

func (c *converter) isReplicatedClass(class string) bool {
	return class == replicatedClass || slices.Contains(c.Cluster.Storage.Replicated, class)
}

// finalClass returns the class of any claim that a service mounts, or "" if that is unknown.
func (c *converter) finalClass(name string) string {
	if own := c.claims[name]; own != nil {
		return own.class
	}
	if old := c.claimNamed(name); old != nil {
		return classOf(old)
	}
	return ""
}

func claimsOf(group []*service) (names []string) {
	for _, s := range group {
		names = append(names, s.claims...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// chooseClasses completes the project's claims. The class of a claim is the first of:
//
//  1. the volume's x-shoal.class, then the project's x-shoal.volumes.class;
//  2. the class that the claim has;
//  3. for an implicit claim, that of a replicated claim on the same node: one local claim would pin the whole group;
//  4. the cluster's setting compose-storage-class, then local.
//
// A guest has only local volumes, so the defaults do not apply to services that are pinned to one.
func (c *converter) chooseClasses() {
	for _, group := range c.groups(true) {
		project, cluster := c.volumeDefaults.Class, c.Cluster.Storage.Default
		if slices.ContainsFunc(group, func(s *service) bool { return c.isGuest(s.node) }) {
			project = ""
			cluster = ""
		}
		names := claimsOf(group)
		for _, s := range group {
			names = append(names, s.replicaClaims...)
		}
		for _, name := range names {
			if own := c.claims[name]; own != nil {
				c.keepOrChangeClass(own, cmp.Or(own.settings.Class, project))
			}
		}
		sibling := ""
		if i := slices.IndexFunc(names, func(name string) bool { return c.isReplicatedClass(c.finalClass(name)) }); i >= 0 {
			sibling = c.finalClass(names[i])
		}
		for _, name := range names {
			if own := c.claims[name]; own != nil && own.old == nil {
				c.completeNewClaim(own, sibling, cluster)
			}
		}
	}
}

func (c *converter) completeNewClaim(own *ownClaim, sibling, cluster string) {
	if !own.implicit {
		sibling = ""
	}
	own.class = cmp.Or(own.class, sibling, cluster, localClass)
	size := c.sizeOf(own, resource.MustParse(defaultSize))
	own.Spec = claimSpec(own.class, size)
	if c.isReplicatedClass(own.class) && size.CmpInt64(1<<20) < 0 {
		c.refuse(own.key, "write a number and a unit, such as 500Mi or 10Gi", "a replicated volume has at least 1Mi, not %s bytes", size.AsDec())
	}
	if c.isReplicatedClass(own.class) && own.settings.Class == "" {
		c.note(own.key, "the new claim %s gets the class %s, which reserves and enforces its size of %s", own.Name, own.class, &size)
	}
}

// sizeOf returns the size for a new volume of a claim.
func (c *converter) sizeOf(own *ownClaim, otherwise resource.Quantity) resource.Quantity {
	if own.isFile && c.isReplicatedClass(own.class) {
		otherwise = resource.MustParse(fileSize)
	}
	return *cmp.Or(own.settings.Size, c.volumeDefaults.Size, &otherwise)
}

// keepOrChangeClass applies the class that the file asks for, if any. An existing claim changes only by a migration, which precedes the release.
func (c *converter) keepOrChangeClass(own *ownClaim, wanted string) {
	own.class = wanted
	migrating := slices.Contains(c.Cluster.Storage.Migrating, own.Name)
	if old := own.old; old == nil || old.DeletionTimestamp != nil {
		switch {
		case migrating && c.MayMigrate && c.isReplicatedClass(wanted):
			c.migrate(own, "", resource.MustParse(defaultSize))
		case migrating:
			c.refuse(own.key, "complete it with --allow migration, or with `peer volume migrate`",
				"a migration of the claim %s was interrupted", own.Name)
		case old != nil:
			c.refuse(own.key, "wait until the claim is gone", "the claim %s is being deleted", own.Name)
		}
		return
	}
	class, size := classOf(own.old), *own.old.Spec.Resources.Requests.Storage()
	own.class = cmp.Or(wanted, class)
	// A claim without a volume has no files to move, and a local volume needs a choice of its node.
	movable := c.isReplicatedClass(wanted) && own.old.Spec.VolumeName != "" && (c.isLocalClass(class) || c.isReplicatedClass(class))
	switch {
	case own.class != class && movable && c.MayMigrate:
		c.migrate(own, class, size)
	case own.class != class:
		remedy := "keep the class, or move the data first with `peer volume migrate`"
		if movable {
			remedy = "keep the class, or move the data with `peer up --allow migration` or `peer volume migrate`"
		}
		c.refuse(own.key, remedy, "the claim %s has the class %s, which cannot change", own.Name, class)
	default:
		size = c.resize(own, size)
	}
	own.Spec = claimSpec(class, size)
}

// resize returns the next request of an existing claim. Kubernetes lets a request be lowered as long as it stays above the volume's capacity.
func (c *converter) resize(own *ownClaim, requested resource.Quantity) resource.Quantity {
	asked, capacity := cmp.Or(own.settings.Size, c.volumeDefaults.Size, &requested), own.old.Status.Capacity.Storage()
	growing := !capacity.IsZero() && capacity.Cmp(requested) < 0
	switch {
	case asked.Cmp(requested) >= 0, growing && asked.Cmp(*capacity) > 0:
		return *asked
	case growing:
		c.warn(warning.Ignored, own.key, "the claim %s keeps asking for %s; only a size above its present %s replaces that request", own.Name,
			&requested, capacity)
	case own.settings.Size != nil:
		c.refuse(own.key, "keep the size", "the claim %s cannot shrink from %s", own.Name, &requested)
	}
	return requested
}

func (c *converter) migrate(own *ownClaim, from string, size resource.Quantity) {
	c.result.Migrations = append(c.result.Migrations, Migration{Key: own.key, Claim: own.Name, From: from, To: own.class, Size: c.sizeOf(own, size)})
}

// hasSeveralHosts reports whether a service could fail over at all. A guest cannot take a replicated volume.
func (c *converter) hasSeveralHosts() bool {
	return c.Cluster.Storage.SeveralHosts || len(slices.DeleteFunc(slices.Clone(c.Cluster.Nodes), func(n Node) bool { return n.Guest })) > 1
}

// warnOfPins names the services of a group that stay down while their host does. What the file asks for in so many words is only a note.
func (c *converter) warnOfPins(group []*service, node string) {
	pins := slices.DeleteFunc(claimsOf(group), func(name string) bool { return !c.isLocalClass(c.finalClass(name)) })
	if !c.hasSeveralHosts() || node == "" && len(pins) == 0 {
		return
	}
	finding := Finding{Severity: Note, Message: "does not survive its host, because it must run on " + node}
	if node == "" {
		volumes := slices.Clone(pins)
		for i, name := range pins {
			if own := c.claims[name]; own != nil {
				volumes[i] = releaseapi.VolumeName(name, own.Annotations[SourceAnnotation])
			}
		}
		finding.Message = fmt.Sprintf("does not survive its host, because the volume %s is local", volumes[0])
		if len(volumes) > 1 {
			finding.Message = fmt.Sprintf("does not survive its host, because the volumes %s are local", strings.Join(volumes, ", "))
		}
		if slices.ContainsFunc(pins, func(name string) bool {
			return c.claims[name] != nil && cmp.Or(c.claims[name].settings.Class, c.volumeDefaults.Class) == ""
		}) {
			finding.Severity, finding.Message = Warning, warning.Downtime.Textf("%s", finding.Message)
			finding.Remedy = "set `x-shoal: {volumes: {class: replicated}}` at the top level, or `class: local` to accept that"
		}
	}
	for _, s := range group {
		finding.Key = s.key("")
		if !s.job && !s.global && s.GetScale() > 0 {
			c.result.Findings = append(c.result.Findings, finding)
		}
	}
}
