package up

import (
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/stdio"
	"shoal/internal/textfile"
	"shoal/peer/wire/releaseapi"
)

// namesake is the project in the directory that a release was deployed from, if it has more than this one. This one may be a later copy of it,
// so only a removal needs consent.
type namesake struct {
	dir string
	// own is the origin of this project.
	own *releaseapi.Origin
	// services and volumes are those that this project lacks.
	services, volumes []string
}

// noteNamesake sets t.namesake if the project in a directory has services or volumes that this one lacks. The release then keeps its origin:
// otherwise a command that removes nothing would clear the way for one that does.
func (t *target) noteNamesake(ctx context.Context, dir string, project *compose.Project) {
	n := &namesake{dir: dir, own: t.releases.Origin}
	options := load.Options{Dir: dir, Environ: os.Environ(), Profiles: []string{"*"}, Stored: t.stored, Stage: t.id.Stage}
	if other, _, err := load.Project(ctx, options); err == nil && len(project.AllServices()) > 0 {
		n.services = without(other.ServiceNames(), slices.Collect(maps.Keys(project.AllServices())))
		n.volumes = without(volumesOf(other), volumesOf(project))
	} else if id, err := load.Identify(options); err == nil { // one of them needs variables that this shell lacks
		n.services = without(writtenServices(id.Files), writtenServices(t.id.Files))
	}
	if len(n.lacking()) > 0 {
		t.namesake, t.releases.Origin = n, nil
	}
}

func without(all, others []string) []string {
	return slices.DeleteFunc(all, func(name string) bool { return slices.Contains(others, name) })
}

// writtenServices returns the services that Compose files spell out. A file that cannot be read has none.
func writtenServices(files []string) []string {
	names := map[string]any{}
	for _, file := range files {
		var document struct{ Services map[string]any }
		if text, err := textfile.Read(file); err == nil && yaml.Unmarshal([]byte(text), &document) == nil {
			maps.Copy(names, document.Services)
		}
	}
	return slices.Sorted(maps.Keys(names))
}

// volumesOf names a project's volumes as the sources of their claims do.
func volumesOf(project *compose.Project) (ids []string) {
	for _, key := range slices.Sorted(maps.Keys(project.Volumes)) {
		id := project.Volumes[key].Name
		if id == project.Name+"_"+key {
			id = key
		}
		ids = append(ids, id)
	}
	return ids
}

func servicesOf(parts []compose.Part) (services []string) {
	for _, part := range parts {
		if part.Pod != nil && !slices.Contains(services, part.Service) {
			services = append(services, part.Service)
		}
	}
	return services
}

// lacking names what only the namesake has. n may be nil.
func (n *namesake) lacking() (names []string) {
	if n == nil {
		return nil
	}
	for _, name := range n.services {
		names = append(names, "service "+name)
	}
	for _, key := range n.volumes {
		names = append(names, "volume "+key)
	}
	return names
}

// checkNamesake asks for consent if a deployment would take a namesake's services or volumes out of the release.
func (c *Command) checkNamesake(ctx context.Context, std stdio.Streams, d *deployment) error {
	if d.namesake == nil || d.scope != nil && !c.Docker.RemoveOrphans {
		return nil
	}
	_, parts, err := d.readCurrent(ctx)
	if err != nil {
		return err
	}
	deployed, removed := servicesOf(parts), *d.namesake
	removed.services = slices.DeleteFunc(slices.Clone(removed.services), func(name string) bool {
		return !slices.Contains(deployed, compose.ServiceName(name))
	})
	removed.volumes = slices.DeleteFunc(slices.Clone(removed.volumes), func(id string) bool {
		return !slices.ContainsFunc(parts, func(p compose.Part) bool { return p.Annotations[releaseapi.ClaimSourceAnnotation] == "volume "+id })
	})
	d.releases.Origin = d.namesake.own
	return c.consentToNamesake(ctx, std, d.target, removed.lacking())
}

// consentToNamesake asks before a removal, unless lacking is empty.
func (p *Project) consentToNamesake(ctx context.Context, std stdio.Streams, t *target, lacking []string) error {
	if len(lacking) == 0 {
		return nil
	}
	return p.consent(ctx, std, riskOtherOrigin,
		fmt.Sprintf("release %s was deployed from %s, which has what this project lacks (%s); this command would remove services or volumes "+
			"of that project", t.release, t.namesake.dir, strings.Join(lacking, ", ")),
		fmt.Sprintf("give this project a name of its own with -p; if it is the same, add `name: %s` to the Compose file", t.id.Base))
}
