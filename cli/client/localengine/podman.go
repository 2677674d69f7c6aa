package localengine

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// podman is the part of `podman info` that decides how data is read.
type podman struct {
	// BuildahVersion is empty if Docker's client speaks to Podman's socket.
	BuildahVersion  string
	ServiceIsRemote bool
	Security        struct{ Rootless bool }
}

// identify tells Docker from Podman. Podman's own client reports a version of Buildah, and its Docker API lists "Podman Engine".
func (e *Engine) identify(ctx context.Context) error {
	version, err := e.run(ctx, nil, "version", "--format", "{{json .}}")
	if err != nil {
		return err
	}
	var info struct {
		dockerInfo
		Host podman
	}
	if err := e.runJSON(ctx, &info, "info", "--format", "{{json .}}"); err != nil {
		return err
	}
	if info.Host.BuildahVersion == "" && !strings.Contains(version, "Podman Engine") {
		e.docker = info.dockerInfo
	} else {
		e.podman = &info.Host
	}
	return nil
}

func (e *Engine) runJSON(ctx context.Context, into any, args ...string) error {
	out, err := e.run(ctx, nil, args...)
	if err != nil {
		return err
	}
	if err := json.Unmarshal([]byte(out), into); err != nil {
		return fmt.Errorf("%s %s: %w", e.Command, args[0], err)
	}
	return nil
}

// IsRemotePodman reports whether the command reaches Podman through a socket, as with `podman machine`. Such an engine can read no data.
func (e *Engine) IsRemotePodman() bool {
	return e.podman != nil && (e.podman.ServiceIsRemote || e.podman.BuildahVersion == "")
}

// Check returns the reason why Archive would refuse the data, or nil.
func (e *Engine) Check(ctx context.Context, data Data) (err error) {
	if e.podman != nil {
		_, err = e.podmanDir(ctx, data)
	} else {
		_, err = e.dockerMappings()
	}
	return err
}

// podmanDir returns the directory of this machine that has the data.
func (e *Engine) podmanDir(ctx context.Context, data Data) (string, error) {
	const remedy = "; archive the files with `podman volume export` or tar where Podman runs, and load them with `peer volume import`"
	if e.IsRemotePodman() {
		return "", errors.New("a remote client of Podman cannot read the owners of files" + remedy)
	}
	if data.Volume == "" {
		return data.Dir, nil
	}
	var volumes []struct {
		Driver, Mountpoint string
		Options            map[string]string
	}
	if err := e.runJSON(ctx, &volumes, "volume", "inspect", data.Volume); err != nil {
		return "", err
	}
	if len(volumes) != 1 || volumes[0].Mountpoint == "" && volumes[0].Driver == "local" {
		return "", fmt.Errorf("%s volume: the answer names no directory", e.Command)
	}
	volume := volumes[0]
	if volume.Driver != "local" || volume.Options["device"] != "" || volume.Options["type"] != "" { // its directory is empty while no container runs
		return "", errors.New("the volume has a driver or a device" + remedy)
	}
	return volume.Mountpoint, nil
}

// archiveFromPodman runs tar in Podman's user namespace. `podman cp` gives all files to root, and leaves out dev, proc and sys at the top.
// `podman volume export` leaves out the owner and mode of the volume's own directory, without which PostgreSQL does not start.
func (e *Engine) archiveFromPodman(ctx context.Context, data Data, use func(io.Reader) error) error {
	dir, err := e.podmanDir(ctx, data)
	if err != nil {
		return err
	}
	args := []string{"tar", "-c", "-f", "-", "--numeric-owner", "-C", dir, "."}
	if e.podman.Security.Rootless {
		args = append([]string{e.Command, "unshare"}, args...)
	}
	return stream(ctx, tarCommand{args: args, top: ".", ids: e.mappingsOf(data)}, use)
}

// idMappings are those of a container with a user namespace, as with --userns=keep-id.
type idMappings struct{ UIDMap, GIDMap idMap }

// idMap has ranges in the form CONTAINER:HOST:SIZE. For a rootless Podman, HOST is an ID in the namespace of `podman unshare`.
type idMap []string

// inContainer leaves an ID outside the ranges as it is.
func (m idMap) inContainer(id int) int {
	for _, text := range m {
		var container, host, size int
		if _, err := fmt.Sscanf(text, "%d:%d:%d", &container, &host, &size); err == nil && id >= host && id < host+size {
			return container + id - host
		}
	}
	return id
}

// mappingsOf returns the mappings of the first container that can write to the data. With the mount option idmap, the disk has the container's IDs.
func (e *Engine) mappingsOf(data Data) idMappings {
	for _, c := range e.Containers {
		for _, m := range c.Mounts {
			if !m.RW || m.Name != data.Volume || data.Volume == "" && canonical(m.Source) != canonical(data.Dir) {
				continue
			}
			if slices.ContainsFunc(m.Options, func(option string) bool { return strings.HasPrefix(option, "idmap") }) {
				return idMappings{}
			}
			return c.HostConfig.IDMappings
		}
	}
	return idMappings{}
}
