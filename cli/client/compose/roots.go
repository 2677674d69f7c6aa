package compose

import (
	"cmp"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// dataRoot is a path whose files are stored in a claim. A bind mount at or below it mounts that claim; one above it shows the claim in its place.
type dataRoot struct {
	name string
	// syncs is set if local files are delivered to the claim. It is not for x-shoal.data, nor for a claim without syncAnnotation.
	syncs bool
}

func (r *dataRoot) claim() string { return withHash(Name(r.name), hash(nil, r.name)[:6]) }

// bind is a bind mount of a service.
type bind struct {
	types.ServiceVolumeConfig
	service *service
	name    string
}

func (b bind) listedIn(targets []string) bool {
	return slices.ContainsFunc(targets, func(target string) bool { return path.Clean(target) == b.Target })
}

// findRoots decides which paths are stored in claims. A path that has a claim keeps it, whatever this machine has there now. Of the directories
// that start empty, the outermost stores all below it. A writable path with files gets a claim of its own, so that an edit restarts few services.
func (c *converter) findRoots() {
	for _, s := range c.services {
		for _, v := range s.Volumes {
			if v.Type == types.VolumeTypeBind && !IsDockerSocket(v.Source) {
				c.binds = append(c.binds, bind{v, s, c.bindName(v)})
			}
		}
	}
	slices.SortStableFunc(c.binds, func(a, b bind) int { return cmp.Compare(len(c.locate(a.name)), len(c.locate(b.name))) })
	for _, claim := range c.Cluster.Claims {
		if name, isPath := strings.CutPrefix(claim.Annotations[SourceAnnotation], pathPrefix); isPath && claim.Labels[ProjectLabel] == c.release {
			c.roots = append(c.roots, &dataRoot{name: name, syncs: claim.Annotations[syncAnnotation] == "true"})
		}
	}
	for _, b := range c.binds {
		switch {
		case c.innermostRoot(b.name) != nil:
		case b.listedIn(b.service.shoal.Data) || c.isEmpty(b.ServiceVolumeConfig) && c.hasWriter(b.name):
			c.roots = append(c.roots, &dataRoot{name: b.name, syncs: !c.isDeclaredData(b.name)})
		case c.MayCopyData && c.needsMove(b):
			c.roots = append(c.roots, &dataRoot{name: b.name})
		}
	}
	var withFiles []*dataRoot
	for _, b := range c.binds {
		root, asked := c.innermostRoot(b.name), b.listedIn(b.service.shoal.Sync)
		local := c.Project.Paths[b.Source]
		switch {
		case asked && root != nil && local.Kind != File:
			root.syncs = true
		case root != nil, local.Kind != File && local.Kind != Directory, local.Size > MaxUploadSize:
		case slices.ContainsFunc(withFiles, func(other *dataRoot) bool { return other.name == b.name }):
		case asked || !b.ReadOnly && b.service.sharesWrites(b):
			withFiles = append(withFiles, &dataRoot{name: b.name, syncs: true})
		}
	}
	c.roots = append(c.roots, withFiles...)
	slices.SortFunc(c.roots, func(a, b *dataRoot) int { return cmp.Compare(a.name, b.name) })
}

// hasWriter reports whether a service can write in a directory, outside the roots found so far. Without a writer, an empty directory is
// configuration that this machine lacks.
func (c *converter) hasWriter(dir string) bool {
	return slices.ContainsFunc(c.binds, func(b bind) bool { return !b.ReadOnly && within(b.name, dir) && c.innermostRoot(b.name) == nil })
}

// isDeclaredData reports whether x-shoal.data covers a path.
func (c *converter) isDeclaredData(name string) bool {
	return slices.ContainsFunc(c.binds, func(b bind) bool { return b.listedIn(b.service.shoal.Data) && within(name, b.name) })
}

func (c *converter) delivers(root *dataRoot, name string) bool {
	return root.syncs && !c.isDeclaredData(name)
}

// avoidsClaim reports whether a claim would take rolling updates and the choice of a node from a service that relies on them.
func (s *service) avoidsClaim(v types.ServiceVolumeConfig) bool {
	return s.global || s.GetScale() > 1 || s.copiesAsBefore(v)
}

// mustStayCopy reports whether a mount does not show the claims below it. What a service writes needs a claim in any case.
func (s *service) mustStayCopy(v types.ServiceVolumeConfig) bool {
	return (v.ReadOnly || s.as07) && s.avoidsClaim(v)
}

// sharesWrites reports whether a writable path with files gets a claim. Releases up to 0.7 made a copy for each pod instead.
func (s *service) sharesWrites(b bind) bool {
	return !s.avoidsClaim(b.ServiceVolumeConfig) || s.hasNewDefault(b.name+" is now a claim, which keeps what the service writes")
}

// isMirrored reports whether replicas can write to a root. That is often code with a cache beside it, so a
// deletion must arrive whatever the service has written. x-shoal.sync marks the path as data.
func (c *converter) isMirrored(root *dataRoot) bool {
	ofReplicas := false
	for _, b := range c.binds {
		switch {
		case b.name != root.name:
		case b.listedIn(b.service.shoal.Sync):
			return false
		case !b.ReadOnly && b.service.GetScale() > 1:
			ofReplicas = true
		}
	}
	return ofReplicas
}

// locate returns the absolute, slash-separated path for a name on this machine.
func (c *converter) locate(name string) string {
	switch {
	case strings.HasPrefix(name, "~"):
		return path.Join(filepath.ToSlash(c.Project.Home), name[1:])
	case strings.HasPrefix(name, "."):
		return path.Join(filepath.ToSlash(c.Project.WorkingDir), name)
	}
	return name
}

// cutDir returns a slash-separated path relative to dir, and whether it is dir or below it.
func cutDir(name, dir string) (string, bool) {
	return strings.TrimPrefix(strings.TrimPrefix(name, dir), "/"), within(name, dir)
}

// below returns a path relative to a root that stores it. A root that gets no local files goes by names alone, so ".." does not cover "./a".
func (c *converter) below(root *dataRoot, name string) (string, bool) {
	if below, is := cutDir(name, root.name); is || !root.syncs || path.IsAbs(name) {
		return below, is && !strings.HasPrefix(below+"/", "../")
	}
	return cutDir(c.locate(name), c.locate(root.name))
}

func (c *converter) innermostRoot(name string) (found *dataRoot) {
	for _, root := range c.roots {
		if _, is := c.below(root, name); is && (found == nil || len(c.locate(root.name)) > len(c.locate(found.name))) {
			found = root
		}
	}
	return found
}

// rootOf returns the root that stores a bind mount, or nil. A file is in the claim of a directory only if it is delivered there.
func (c *converter) rootOf(v types.ServiceVolumeConfig) *dataRoot {
	name := c.bindName(v)
	root := c.innermostRoot(name)
	local, isLocal := c.Project.Paths[v.Source]
	if root != nil && root.name != name && isLocal && (local.Kind == File && !c.delivers(root, name) || local.Kind == Missing && !c.isEmpty(v)) {
		return nil
	}
	return root
}

// rootsBelow returns the roots inside a directory, outer ones first. A directory on a node does not contain this machine's paths.
func (c *converter) rootsBelow(dir string) (roots []*dataRoot) {
	for _, root := range c.roots {
		old := c.claimNamed(root.claim())
		below, is := cutDir(c.locate(root.name), c.locate(dir))
		if is && below != "" && path.IsAbs(dir) == path.IsAbs(root.name) && (old == nil || old.DeletionTimestamp == nil) {
			roots = append(roots, root)
		}
	}
	slices.SortStableFunc(roots, func(a, b *dataRoot) int { return cmp.Compare(len(c.locate(a.name)), len(c.locate(b.name))) })
	return roots
}

// storedElsewhere returns the relative paths in a directory that its upload leaves out: they have another claim, or must start empty.
func (c *converter) storedElsewhere(dir string) (names []string) {
	for _, root := range c.rootsBelow(dir) {
		below, _ := cutDir(c.locate(root.name), c.locate(dir))
		names = append(names, below)
	}
	for _, b := range c.binds {
		if below, is := cutDir(c.locate(b.name), c.locate(dir)); is && below != "" && b.listedIn(b.service.shoal.Data) {
			names = append(names, below)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// sourceOf returns the source of a bind mount with that name, or "".
func (c *converter) sourceOf(name string) string {
	if i := slices.IndexFunc(c.binds, func(b bind) bool { return b.name == name }); i >= 0 {
		return c.binds[i].Source
	}
	return ""
}

// fileSuffixes mark a missing source as a mistake. Docker would create a directory, and the service would fail to read its file.
var fileSuffixes = strings.Fields(`.cfg .cnf .conf .config .crt .db .env .ini .js .json .key .pem .php .properties .py .sh .sql .sqlite .toml
	.txt .xml .yaml .yml`)

// bindName is the name of a bind mount's source that is the same on every machine.
func (c *converter) bindName(v types.ServiceVolumeConfig) string {
	return cmp.Or(c.Project.Paths[v.Source].Name, path.Clean(v.Source))
}

// isEmpty reports whether the source of a bind mount is an empty local directory, or one that Docker would create.
func (c *converter) isEmpty(v types.ServiceVolumeConfig) bool {
	local, isLocal := c.Project.Paths[v.Source]
	base := path.Base(local.Name)
	looksLikeFile := slices.Contains(fileSuffixes, path.Ext(base)) && (path.Ext(base) != base || base == ".env") || strings.HasSuffix(base, "file")
	mayCreate := v.Bind == nil || bool(v.Bind.CreateHostPath)
	return isLocal && (local.Kind == EmptyDirectory || local.Kind == Missing && mayCreate && !looksLikeFile)
}
