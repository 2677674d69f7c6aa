package up

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"

	"shoal/cli/client/images"
	"shoal/cli/client/localengine"
	"shoal/cli/client/stdio"
	"shoal/internal/archive"
	"shoal/internal/warning"
)

// firstSubordinateID is the default of SUB_UID_MIN in login.defs(5).
const firstSubordinateID = 100000

// subordinateOwner returns an owner in a directory that probably stands for another one in a user namespace, or 0.
func (m *moveIn) subordinateOwner(dir string) (id uint32) {
	if dir == "" || m.files.Owners == nil {
		return 0
	}
	own := m.files.Owners.Checkout // a directory service gives its users high IDs too
	_ = archive.Walk(os.DirFS(dir), func(_ string, entry fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = entry.Info()
		}
		if err != nil {
			return nil // the copy reports what it cannot read
		}
		switch owner, _ := images.OwnerOf(info); {
		case owner.UID >= firstSubordinateID && owner.UID != own.UID:
			id = owner.UID
		case owner.GID >= firstSubordinateID && owner.GID != own.GID:
			id = owner.GID
		default:
			return nil
		}
		return fs.SkipAll
	})
	return id
}

// remappingEngine returns an engine that can translate subordinate IDs, or nil.
func (m *moveIn) remappingEngine() *localengine.Engine {
	if i := slices.IndexFunc(m.engines, func(e *localengine.Engine) bool { return e.Remaps() && !e.IsRemotePodman() }); i >= 0 {
		return m.engines[i]
	}
	return nil
}

// checkOwners names the directories that would arrive with other owners than their containers saw. If strict, it refuses one that an engine
// could copy correctly.
func (m *moveIn) checkOwners(out io.Writer, strict bool) error {
	for _, t := range m.transfers {
		name := stdio.Plain(t.Name)
		if t.Path != "" && !t.Delivered && m.files.Owners == nil {
			warning.Unavailable.Printf(out, "this system does not record the container's owners of %s; after a copy, "+
				"a service that is not root may need `peer compose run --user 0 SERVICE chown -R USER PATH`", name)
		}
		if !t.Delivered && t.engine != nil && t.engine.Remaps() {
			continue
		}
		switch id := m.subordinateOwner(t.Path); {
		case id == 0:
		case strict && m.remappingEngine() != nil:
			return fmt.Errorf("%s has files of the ID %d, which containers of %s see as another one: name the mount in `x-shoal.data` to copy it "+
				"with their owners, or pass --copy-data=none; nothing was changed", name, id, m.remappingEngine().Command)
		default:
			warning.Unavailable.Printf(out, "%s has files of the ID %d, which is not translated; if a container with a user namespace wrote them, "+
				"the service cannot write to them", name, id)
		}
	}
	return nil
}
