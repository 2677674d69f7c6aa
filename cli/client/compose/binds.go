package compose

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
)

// mountBind decides what a bind mount stands for: data in a claim, a path on a node, or a copy of files on this machine.
func (c *converter) mountBind(s *service, v types.ServiceVolumeConfig) {
	key := s.key("volumes")
	local, isLocal := c.Project.Paths[v.Source]
	root := c.rootOf(v)
	if isLocal {
		c.markLocal(s, v.Target)
	}
	switch {
	case IsDockerSocket(v.Source) && s.shoal.Socket == dropSocket:
		c.warn(warning.Ignored, key, "%s is not mounted, because nodes do not run Docker", v.Target)
	case IsDockerSocket(v.Source):
		c.refuse(key, "if the service works without it, set `x-shoal: {socket: drop}` on the service; to replace Traefik or nginx-proxy, set "+
			"`x-shoal: {ingress: labels}` at the top level; otherwise skip the service", "nodes do not run Docker, so there is no %s", v.Target)
	case root != nil && local.Kind == File && !c.delivers(root, c.bindName(v)):
		c.refuse(s.key(extension+".data"), "mount the file's directory", "%s is a file", local.Name)
	case root != nil:
		c.mountRoot(s, root, v)
	case !isLocal:
		c.mountHostPath(s, v)
	case c.isEmpty(v):
		c.mountEmpty(s, v)
	case local.Kind == Missing:
		c.refuse(key, "create it, or correct the path", "%s does not exist", local.Name)
	case local.Kind == Unreadable:
		c.refuse(key, dataRemedy(v), "%s cannot be read (%s)", local.Name, local.Problem)
	case local.Size > MaxUploadSize:
		c.refuse(key, dataRemedy(v), "%s has more than %d MiB, which is too much to copy", local.Name, MaxUploadSize>>20)
	case v.ReadOnly || c.as07:
		c.mountCopy(s, v)
	default: // every other writable path has a claim
		c.refuse(key, "mount its directory, or add :ro if the service only reads it"+s.howToSave(v.Target),
			"%s is a file in a claim that gets no local files, so what the service writes to it would be lost", local.Name)
	}
}

// IsDockerSocket reports whether the source of a bind mount is the socket of a container engine.
func IsDockerSocket(source string) bool {
	return slices.Contains([]string{"docker.sock", "podman.sock", "docker_engine"}, path.Base(strings.ReplaceAll(source, `\`, "/")))
}

func dataRemedy(v types.ServiceVolumeConfig) string {
	return fmt.Sprintf("if it holds data, copy it into a volume with --copy-data=all, or set `x-shoal: {data: [%s]}` for an empty one; "+
		"otherwise copy it into the image", v.Target)
}

var emptyDir = corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}

func (c *converter) mountEmpty(s *service, v types.ServiceVolumeConfig) {
	if len(c.rootsBelow(c.bindName(v))) == 0 {
		c.warn(warning.Surprise, s.key("volumes"), "%s has no files, so %s is empty", c.bindName(v), v.Target)
	}
	s.mount(v.Target, emptyDir, corev1.VolumeMount{MountPath: v.Target, ReadOnly: true})
}

// mountRoot mounts a path that a claim stores.
func (c *converter) mountRoot(s *service, root *dataRoot, v types.ServiceVolumeConfig) {
	key, name, local := s.key("volumes"), c.bindName(v), c.Project.Paths[v.Source]
	below, _ := c.below(root, name)
	subPath, delivers := path.Join(dataDir, below), c.delivers(root, name)
	claim := c.addClaim(key, root.claim(), pathPrefix+root.name, volumeExtension{}, root.syncs)
	if own := c.claims[claim]; own != nil && name == root.name && local.Kind == File {
		own.isFile = true
	}
	if root.syncs { // Docker copies nothing from the image into a bind mount
		v.Volume = &types.ServiceVolumeVolume{NoCopy: true}
	}
	volume := c.mountClaim(s, claim, subPath, v)
	if delivers && local.fitsUpload() {
		modes := PreserveModes
		if !v.ReadOnly && !c.as07 && s.copiesAsBefore(v) { // the service may rely on files that every user can write to
			s.recordCopy(v)
			modes = WritableModes
		}
		c.deliver(s, v, annotations.SyncRule{Volume: volume, Path: subPath}, modes)
	}
	if c.isMirrored(root) && !slices.Contains(c.result.Mirrored, claim) {
		c.result.Mirrored = append(c.result.Mirrored, claim)
	}
	if name == root.name && local.hasData() {
		c.addMove(Move{
			Claim: claim, Name: name, Path: v.Source,
			Delivered: delivers && local.fitsUpload(), Required: !local.fitsUpload() && !c.isDeclaredData(name),
		})
	}
	c.explainRoot(s, root, v)
	if delivers && (local.Kind == Missing || local.Kind == EmptyDirectory) {
		c.deliverOwner(s, v, annotations.SyncRule{Volume: volume, Path: subPath})
	}
}

// explainRoot says how a claim relates to the path on this machine. In Docker they are the same.
func (c *converter) explainRoot(s *service, root *dataRoot, v types.ServiceVolumeConfig) {
	key, name, local, claim := s.key("volumes"), c.bindName(v), c.Project.Paths[v.Source], root.claim()
	delivers, isNew := c.delivers(root, name), c.isUnused(claim)
	remedy := fmt.Sprintf("; `peer volume import %s --replace` replaces the claim's files with them", root.name)
	if isNew {
		remedy = fmt.Sprintf("; --copy-data=all copies them before the claim exists, and `peer volume import %s --replace` afterwards", root.name)
	}
	switch hasFiles := local.Kind == Directory || local.Kind == File || local.Kind == Unreadable; {
	case hasFiles && delivers && !local.fitsUpload() && s.getsFilesAt(v.Target):
		c.refuse(key, fmt.Sprintf("if it holds data, set `x-shoal: {data: [%s]}`; otherwise move the cause out of it, or copy it into the image",
			v.Target), "the edits of %s cannot be delivered any more (%s)", name, local.obstacle())
	case hasFiles && (!delivers || !local.fitsUpload()):
		reason := ""
		if !local.fitsUpload() {
			reason = " (" + local.obstacle() + ")"
		} else if !c.isDeclaredData(name) {
			reason = fmt.Sprintf(" without `x-shoal: {sync: [%s]}`", v.Target)
		}
		if !local.IsDir {
			remedy = ""
		}
		if !isNew || !c.MayCopyData || !local.IsDir {
			c.warn(warning.Surprise, key, "%s is stored in the claim %s; the files on this machine are not copied%s%s", name, claim, reason,
				remedy)
		}
	case name != root.name:
	case isNew && hasFiles:
		allows := "rolling updates"
		if s.GetScale() > 1 {
			allows = "replicas on several nodes"
		}
		c.note(key, "%s becomes the new claim %s, which starts with its files, and nothing is copied back; "+
			"with :ro, it would be a copy that allows %s", name, claim, allows)
	case isNew:
		c.note(key, "%s becomes the new claim %s, and nothing is copied back", name, claim)
	case len(c.Cluster.Workloads) == 0 && local.Kind != File:
		c.warn(warning.Surprise, key, "%s continues with the data in the claim %s, whatever this machine has there; "+
			"`peer volume import %[1]s --replace` replaces that data, and `peer down --all-volumes` deletes it", name, claim)
	}
}

// obstacle says why a path does not fit an upload.
func (p Path) obstacle() string {
	return cmp.Or(p.Problem, fmt.Sprintf("they have more than %d MiB", MaxUploadSize>>20))
}

// getsFilesAt reports whether local files are delivered to a mount point of the deployed service.
func (s *service) getsFilesAt(target string) bool {
	if s.deployed == nil {
		return false
	}
	mount, _ := mountAt(&s.deployed.Spec, target)
	rules, _ := annotations.SyncRules(s.deployed.Annotations, &s.deployed.Spec) // this package wrote them
	return slices.ContainsFunc(rules, func(r annotations.SyncRule) bool {
		return r.From != "" && r.Volume == mount.Name && r.Path == mount.SubPath
	})
}

// deliverOwner gives an empty directory its owner and mode. A machine that lacks the directory, as a fresh checkout does, changes neither.
func (c *converter) deliverOwner(s *service, v types.ServiceVolumeConfig, rule annotations.SyncRule) {
	local := c.Project.Paths[v.Source]
	if local.Kind == EmptyDirectory {
		rule.Owner = c.Project.Owners.Map(local.Owner)
	}
	if old := s.deployed; old != nil {
		rules, _ := annotations.SyncRules(old.Annotations, &old.Spec) // this package wrote them
		for _, before := range rules {
			switch {
			case before.Volume != rule.Volume || before.Path != rule.Path:
			case before.From != "":
				c.warn(warning.Surprise, s.key("volumes"),
					"%s has no files on this machine; those copied earlier stay in its claim until it has another file", local.Name)
			case rule.Owner == nil:
				rule.Owner = before.Owner
			case before.Owner != nil && c.Project.Owners.HasOpenUmask() && local.Owner.Mode == 0o777: // the service may need what is deployed
				rule.Owner.Mode = before.Owner.Mode
			}
		}
	}
	if rule.Owner != nil {
		s.addRule(rule)
	}
}

func (s *service) addRule(rule annotations.SyncRule) {
	if !slices.ContainsFunc(s.rules, func(other annotations.SyncRule) bool { return other.Volume == rule.Volume && other.Path == rule.Path }) {
		s.rules = append(s.rules, rule)
	}
}

// deliver completes a rule with the files of a bind mount. A small file travels in a Secret, because it may be a key.
func (c *converter) deliver(s *service, v types.ServiceVolumeConfig, rule annotations.SyncRule, modes Modes) {
	local := c.Project.Paths[v.Source]
	c.checkFiles(s, local)
	if c.Project.Owners == nil {
		modes = WritableModes
	}
	if modes == WritableModes {
		s.restrictWriters()
	}
	if local.Kind == File {
		s.files = append(s.files, v.Target)
	}
	if local.Kind == File && local.Size <= MaxSecretSize {
		secret := c.addSecret(s.key("volumes"), nil, local.Name, map[string][]byte{contentKey: append([]byte{}, local.Content...)})
		rule.From = s.addSource(local.Name, corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: secret}})
		rule.Owner = &annotations.Owner{Mode: uint32(fileMode(local)) | 0o222}
		if modes == PreserveModes {
			rule.Owner = c.Project.Owners.Map(local.Owner)
		}
	} else {
		rule.From = s.addSource(local.Name, imageSource(c.addUpload(Upload{Source: v.Source, Modes: modes, Omit: c.storedElsewhere(local.Name)})))
	}
	s.addRule(rule)
}

// restrictWriters names the users that the service can become, for the files that must not be world-writable, such as my.cnf. Many
// entrypoints create their user from a variable such as PUID.
func (s *service) restrictWriters() {
	users := []int64{0}
	for name, value := range s.Environment {
		if id := numericID(ptr.Deref(value, "")); id != nil && (strings.Contains(name, "UID") || strings.Contains(name, "USER")) {
			users = append(users, *id)
		}
	}
	slices.Sort(users)
	users = slices.Compact(users)
	ids := strings.Fields(strings.Trim(fmt.Sprint(users[:min(len(users), delivery.MaxWriters)]), "[]"))
	s.pod.Annotations[delivery.WritersAnnotation] = strings.Join(ids, ",")
	security := cmp.Or(s.pod.Spec.SecurityContext, &corev1.PodSecurityContext{})
	if !slices.Contains(security.SupplementalGroups, delivery.WritersGroup) {
		security.SupplementalGroups = append(security.SupplementalGroups, delivery.WritersGroup)
	}
	s.pod.Spec.SecurityContext = security
}

func (c *converter) checkFiles(s *service, local Path) {
	key := s.key("volumes")
	if IsCRLFScript(local.Content) {
		c.warnOfCRLF(key, local.Name)
	}
	if local.CRLFScript != "" {
		c.warnOfCRLF(key, local.Name+"/"+local.CRLFScript)
	}
	if len(local.Withheld) > 0 {
		c.note(key, "not copied from %s, because they belong to the project or to another stage: %s", local.Name, strings.Join(local.Withheld, ", "))
	}
	if len(local.Skipped) > 0 {
		c.warn(warning.Inherent, key, "not copied from %s, because they are no files, directories or links: %s", local.Name,
			strings.Join(local.Skipped, ", "))
	}
}

// mountCopy gives each pod a read-only copy of local files.
func (c *converter) mountCopy(s *service, v types.ServiceVolumeConfig) {
	key, local := s.key("volumes"), c.Project.Paths[v.Source]
	asBefore := s.copiesAsBefore(v)
	if asBefore {
		s.recordCopy(v)
	}
	if root := c.innermostRoot(local.Name); root != nil {
		c.reportSplitFile(s, v, root)
	}
	isSmall := local.Kind == File && local.Size <= MaxSecretSize
	mount := corev1.VolumeMount{MountPath: v.Target, SubPath: dataDir, ReadOnly: v.ReadOnly}
	switch {
	case !v.ReadOnly:
		c.mountCopyOf07(s, v)
		return
	case isSmall && !asBefore && c.Project.Owners != nil && local.Owner.Mode&0o004 == 0: // the files of a Secret volume belong to root
		memory := corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}
		c.deliver(s, v, annotations.SyncRule{Volume: s.mount("private-"+local.Name, memory, mount), Path: dataDir}, PreserveModes)
		return
	}
	c.checkFiles(s, local)
	if isSmall {
		c.mountContent(s, key, local.Name, local.Content, v.Target, fileMode(local))
	} else {
		s.uploads = append(s.uploads, v)
	}
}

// reportSplitFile is for a file in a directory whose claim gets no local files. The service would not see what others write to the file there.
func (c *converter) reportSplitFile(s *service, v types.ServiceVolumeConfig, root *dataRoot) {
	const split = "%s is a copy from this machine, not the file in the claim %s"
	if (bind{ServiceVolumeConfig: v}).listedIn(s.shoal.Sync) {
		c.note(s.key("volumes"), split, v.Target, root.claim())
	} else {
		c.refuse(s.key("volumes"), fmt.Sprintf("if a service writes the file, mount its directory; if you edit it, set `x-shoal: {sync: [%s]}`",
			v.Target), split, v.Target, root.claim())
	}
}

// mountNestedRoots shows, in each mounted directory, the claims that store paths below it.
func (c *converter) mountNestedRoots(s *service) {
	for _, v := range s.Volumes {
		if v.Type != types.VolumeTypeBind || !s.mounted(v.Target) {
			continue
		}
		_, isLocal := c.Project.Paths[v.Source]
		outer := c.rootOf(v)
		for _, root := range c.rootsBelow(c.bindName(v)) {
			below, _ := cutDir(c.locate(root.name), c.locate(c.bindName(v)))
			inner := types.ServiceVolumeConfig{Source: c.sourceOf(root.name), Target: path.Join(v.Target, below), ReadOnly: v.ReadOnly}
			switch {
			case s.covers(v.Target, inner.Target):
			case outer == nil && (!isLocal || s.global || !c.isEmpty(v) && s.mustStayCopy(v)):
				remedy := fmt.Sprintf("to see them, mount %s at %s; to do without them, add `tmpfs: [%[2]s]`", root.name, inner.Target)
				c.refuse(s.key("volumes"), remedy, "%s would not show the files of %s, which are in the claim %s",
					inner.Target, root.name, root.claim())
			default:
				c.note(s.key("volumes"), "%s shows %s from the claim %s", inner.Target, root.name, root.claim())
				s.addMountPoint(inner.Target, c.Project.Paths[inner.Source].Kind == File)
				c.mountNested(s, root, inner)
			}
		}
	}
}

// mountNested mounts a root that the project may no longer name.
func (c *converter) mountNested(s *service, root *dataRoot, v types.ServiceVolumeConfig) {
	if v.Source != "" {
		c.mountRoot(s, root, v)
		return
	}
	v.Volume = &types.ServiceVolumeVolume{NoCopy: true}
	c.mountClaim(s, c.addClaim(s.key("volumes"), root.claim(), pathPrefix+root.name, volumeExtension{}, root.syncs), dataDir, v)
}

// covers reports whether one of the file's mounts below the directory outer hides target.
func (s *service) covers(outer, target string) bool {
	return s.mounted(target) || slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool {
		return v.Target != outer && within(v.Target, outer) && within(target, v.Target)
	})
}

// addMountPoint creates a directory in the read-only claim or emptyDir around it, where the runtime cannot. Uploads get theirs in the image.
func (s *service) addMountPoint(target string, isFile bool) {
	around, inUpload := s.mountAround(target)
	if below, _ := cutDir(target, around.MountPath); around.ReadOnly && !inUpload && !isFile {
		s.addRule(annotations.SyncRule{Volume: around.Name, Path: path.Join(around.SubPath, below)})
	}
}

// mountAround returns the innermost mount that has a path, and whether an upload lies between them.
func (s *service) mountAround(target string) (around corev1.VolumeMount, inUpload bool) {
	for _, mount := range s.container.VolumeMounts {
		if within(target, mount.MountPath) && len(mount.MountPath) > len(around.MountPath) {
			around = mount
		}
	}
	return around, slices.ContainsFunc(s.uploads, func(v types.ServiceVolumeConfig) bool {
		return within(target, v.Target) && len(v.Target) > len(around.MountPath)
	})
}
