package compose

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/rules/annotations"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// maxName leaves room in a DNS label for a suffix such as "-public" or a hash.
const maxName = 50

var notInLabel = regexp.MustCompile(`[^a-z0-9]+`)

// Name turns a Compose name into a DNS label of at most 50 characters. A name that is such a label stays as it is.
func Name(text string) string {
	name := text
	if !isLabel.MatchString(name) {
		name = strings.Trim(notInLabel.ReplaceAllString(strings.ToLower(text), "-"), "-")
	}
	if name == "" || len(name) > maxName {
		return strings.TrimLeft(withHash(name, hash(nil, text)), "-")
	}
	return name
}

var isLabel = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]*[a-z0-9])?$`)

// withHash appends a hash, and shortens the name so that the result has at most maxName characters.
func withHash(name, sum string) string {
	return strings.TrimRight(name[:min(len(name), maxName-len(sum)-1)], "-") + "-" + sum
}

// ServiceName returns the name of a service's objects. The name of a Service begins with a letter.
func ServiceName(text string) string {
	if name := Name(text); name[0] >= 'a' {
		return name
	}
	return Name("s-" + text)
}

// NoSuchService is the error for a name that is none of the services. It begins as Docker's.
func NoSuchService(name string, services []string) error {
	known := slices.Compact(slices.Sorted(slices.Values(services)))
	return fmt.Errorf("no such service: %s; the services are: %s", name, cmp.Or(strings.Join(known, ", "), "none"))
}

// ServiceOfContainer returns the service of the container that Docker would give a name: its container_name, or PROJECT-SERVICE-N. It may be "".
func ServiceOfContainer(project *types.Project, container string) string {
	all := project.AllServices()
	if _, isService := all[container]; isService || container == "" {
		return ""
	}
	unnumbered := strings.TrimRight(container, "0123456789")
	for _, name := range sortedKeys(all) {
		if all[name].ContainerName == container || unnumbered != container && unnumbered == project.Name+"-"+name+"-" {
			return name
		}
	}
	return ""
}

func hash(salt []byte, value any) string { return variables.Hash(salt, value) }

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

// maxContainerNames is how many of Docker's names PROJECT-SERVICE-N resolve.
const maxContainerNames = 16

// assignAliases gives each service the further DNS names that Docker would resolve to it.
func (c *converter) assignAliases() {
	owners := map[string]*service{}
	for _, s := range c.services {
		owners[s.name] = s
	}
	claim := func(s *service, key, alias string) {
		alias = strings.ToLower(alias)
		_, err := annotations.ExtraNames(map[string]string{annotations.Names: alias})
		switch owner := owners[alias]; {
		case alias == "" || owner == s || s.job:
		case err != nil || strings.ContainsAny(alias, ", \t\n"):
			c.warn(warning.Unavailable, key, "ignored: %q is not a DNS name", alias)
		case owner != nil:
			c.warn(warning.Surprise, key, "ignored: the name %s already leads to service %s", alias, owner.Name)
		default:
			owners[alias] = s
			s.aliases = append(s.aliases, alias)
		}
	}
	for _, s := range c.services {
		claim(s, s.key(""), s.Name)
	}
	for _, s := range c.services {
		claim(s, s.key("container_name"), s.ContainerName)
		claim(s, s.key("hostname"), s.Hostname)
		for _, network := range sortedKeys(s.Networks) {
			if settings := s.Networks[network]; settings != nil {
				for _, alias := range settings.Aliases {
					claim(s, s.key("networks."+network+".aliases"), alias)
				}
			}
		}
		for _, link := range s.Links {
			if target, alias, _ := strings.Cut(link, ":"); c.byName[target] != nil {
				claim(c.byName[target], s.key("links"), alias)
			}
		}
	}
	for _, s := range c.services {
		for _, name := range c.containerNames(s) {
			if owners[name] == nil {
				claim(s, s.key(""), name)
			}
		}
	}
}

// containerNames returns the names that Docker would generate for the containers of a service.
func (c *converter) containerNames(s *service) (names []string) {
	for i := range min(s.GetScale(), maxContainerNames) {
		name := strings.ToLower(fmt.Sprintf("%s-%s-%d", c.Project.Name, s.Name, i+1))
		if s.ContainerName == "" && len(name) <= validation.DNS1123LabelMaxLength {
			names = append(names, name)
		}
	}
	return names
}
