package localengine

import (
	"fmt"
	"path"
	"slices"
)

// subordinateIDs is the size of the range that useradd and Docker give a user.
const subordinateIDs = 65536

// dockerInfo is the part of `docker info` that tells whether containers see other owners than this machine does.
type dockerInfo struct {
	SecurityOptions []string
	DockerRootDir   string
}

func (i dockerInfo) has(option string) bool {
	return slices.Contains(i.SecurityOptions, "name="+option)
}

// Remaps reports whether the engine's containers have a user namespace by default, as with userns-remap and in rootless mode.
func (e *Engine) Remaps() bool {
	return e.podman != nil && e.podman.Security.Rootless || e.docker.has("userns") || e.docker.has("rootless")
}

// dockerMappings returns those for the output of `docker cp`. A rootless daemon shares its containers' user namespace, and needs none. With
// userns-remap, the daemon's directory is named after the IDs of the containers' root: https://docs.docker.com/engine/security/userns-remap/
func (e *Engine) dockerMappings() (idMappings, error) {
	if !e.docker.has("userns") {
		return idMappings{}, nil
	}
	var uid, gid int
	if _, err := fmt.Sscanf(path.Base(e.docker.DockerRootDir), "%d.%d", &uid, &gid); err != nil {
		return idMappings{}, fmt.Errorf("%s has userns-remap, and its mapping is unknown; archive the files with tar in a container, "+
			"and load them with `peer volume import`", e.Command)
	}
	from := func(first int) idMap { return idMap{fmt.Sprintf("0:%d:%d", first, subordinateIDs)} }
	return idMappings{UIDMap: from(uid), GIDMap: from(gid)}, nil
}
