package compose

import (
	"encoding/json"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/networks"
	"shoal/internal/warning"
)

// networkExtension is x-shoal of a network.
type networkExtension struct {
	Projects []string `json:"projects" help:"The only other projects whose names are wanted, and which the network's policies admit."`
}

// isShared reports whether a Compose file says that other projects use a network. Any tenant could join the others, so they resolve no foreign name.
func isShared(project *Project, name string) bool {
	network := project.Networks[name]
	return bool(network.External) || network.Name != "" && network.Name != project.Name+"_"+name || network.Extensions[extension] != nil
}

// HasSharedNetwork reports whether the conversion of a project needs Cluster.Services.
func HasSharedNetwork(project *Project) bool {
	return slices.ContainsFunc(project.NetworkNames(), func(name string) bool { return isShared(project, name) })
}

// readPartners returns the namespaces of a network's x-shoal.projects.
func (c *converter) readPartners(name string) (namespaces []string) {
	var settings networkExtension
	key := "networks." + name + "." + extension
	c.readExtension(key, c.Project.Networks[name].Extensions, &settings)
	if written, _ := c.Project.Networks[name].Extensions[extension].(map[string]any); len(written) > 0 && len(settings.Projects) == 0 {
		// An unset variable must not open the network to all.
		c.refuse(key+".projects", "list a project, or remove the key", "%s has no project here", c.fileOf(key+".projects"))
	}
	for _, project := range settings.Projects {
		namespaces = append(namespaces, Name(project))
	}
	slices.Sort(namespaces)
	return slices.Compact(namespaces)
}

// joinNetworks adds a Service for each network that other projects can use. isolated is set if the services get NetworkPolicies.
func (c *converter) joinNetworks(used []string, isolated bool) {
	if c.Project.Preview != nil { // it reaches no other project
		return
	}
	var memberships []*corev1.Service
	for _, name := range used {
		network, key, shared := c.Project.Networks[name], "networks."+name, isShared(c.Project, name)
		// Nobody could connect to an isolated project or to a preview, and package networks implies the membership of the default network.
		if !shared && (isolated || c.Project.Preview != nil || name == "default") {
			continue
		}
		m := networks.Membership{Network: network.Name, Offers: c.namesOn(name), OffersOnly: !shared, From: c.partners[name]}
		for _, s := range c.services {
			if shared && !s.job {
				m.Own = slices.Concat(m.Own, []string{s.name}, s.aliases)
			}
		}
		m.Own = slices.DeleteFunc(m.Own, func(own string) bool { return m.Offers[own] != "" })
		text, _ := json.Marshal(m) // only strings
		service := &corev1.Service{ObjectMeta: c.meta(nil, c.membershipName(name))}
		service.Spec = corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, ClusterIPs: []string{corev1.ClusterIPNone}}
		service.Annotations = map[string]string{networks.Annotation: string(text)}
		c.add(key, corev1.SchemeGroupVersion, service)
		if !shared {
			continue
		}
		memberships = append(memberships, service)
		switch {
		case len(m.From) > 0:
		case isolated && !bool(network.External):
			c.note(key, "the network's policies keep other projects out; x-shoal.projects of the network admits them")
		default:
			c.note(key, "any project may join %s, connect to its services, and offer names that are still free; see `peer why -n %s service/%s`",
				network.Name, c.Namespace, service.Name)
		}
	}
	c.reportSharedNames(memberships)
}

func (o Object) isMembership() bool {
	service, is := o.Object.(*corev1.Service)
	return is && service.Annotations[networks.Annotation] != ""
}

// namespaceService returns a Service that exists in the namespace, or nil.
func (c *converter) namespaceService(name string) *corev1.Service {
	if i := slices.IndexFunc(c.Cluster.NamespaceServices, func(s corev1.Service) bool { return s.Name == name }); i >= 0 {
		return &c.Cluster.NamespaceServices[i]
	}
	return nil
}

// membershipName names the Service of a network: network-KEY, with a hash if a service, an alias, another network or another release has that
// name. A deployed Service keeps its name, because its age decides who gets a DNS name.
func (c *converter) membershipName(network string) string {
	plain := Name("network-" + network)
	hashed := withHash(plain, hash(nil, []string{c.release, network})[:6])
	isDeployed := func(name string) bool {
		old := c.namespaceService(name)
		return old != nil && old.Labels[ProjectLabel] == c.release && old.Annotations[networks.Annotation] != ""
	}
	other, isAdded := c.added["Service/"+plain]
	isAlias := slices.ContainsFunc(c.services, func(s *service) bool { return slices.Contains(s.aliases, plain) })
	switch {
	case isDeployed(hashed), other.isMembership():
		return hashed
	case isDeployed(plain):
		return plain
	case isAdded || isAlias || c.namespaceService(plain) != nil:
		return hashed
	}
	return plain
}

// fitServiceQuota leaves out the new Services of networks that a quota would refuse. The project itself works without them.
func (c *converter) fitServiceQuota() {
	if c.Cluster.FreeServices == nil {
		return
	}
	isNew := func(o Object) bool {
		service, is := o.Object.(*corev1.Service)
		return is && c.namespaceService(service.Name) == nil
	}
	free := *c.Cluster.FreeServices
	for _, object := range c.result.Objects {
		if isNew(object) && !object.isMembership() {
			free--
		}
	}
	var fitting []Object
	for _, object := range c.result.Objects {
		if isNew(object) && object.isMembership() {
			if free <= 0 {
				c.warn(warning.Unavailable, object.Source, "no names are shared with other projects on this network, because that needs one more "+
					"Service than the namespace's quota allows; use SERVICE.PROJECT, or raise the quota")
				continue
			}
			free--
		}
		fitting = append(fitting, object)
	}
	c.result.Objects = fitting
}

// namesOn returns the names that Docker resolves on a network, with their Services. The names of links are private to the project.
func (c *converter) namesOn(network string) map[string]string {
	offers := map[string]string{}
	for _, s := range c.services {
		if s.job || !slices.Contains(s.networks(), network) {
			continue
		}
		names := append([]string{s.Name, s.ContainerName, s.Hostname}, c.containerNames(s)...)
		if settings := s.Networks[network]; settings != nil {
			names = append(names, settings.Aliases...)
		}
		for _, name := range names {
			switch name = strings.ToLower(name); {
			case name != s.name && !slices.Contains(s.aliases, name), offers[name] != "": // assignAliases has warned
			case len(offers) == networks.MaxNames:
				c.warn(warning.Unavailable, "networks."+network, "other projects get only the first %d names", networks.MaxNames)
			default:
				offers[name] = s.name
			}
		}
	}
	return offers
}

// reportSharedNames warns of the names that the project will not resolve, and of those that it offers in vain.
func (c *converter) reportSharedNames(memberships []*corev1.Service) {
	future := time.Unix(1<<40, 0)
	all := slices.DeleteFunc(slices.Clone(c.Cluster.Services), func(s *corev1.Service) bool { return s.Namespace == c.Namespace })
	var taken []string
	for _, membership := range memberships {
		next := membership.DeepCopy()
		next.Namespace = c.Namespace
		next.CreationTimestamp = metav1.NewTime(future)
		own, _ := networks.Of(next) // joinNetworks wrote it
		for _, s := range c.Cluster.Services {
			if s.Namespace == next.Namespace && s.Name == next.Name {
				next.CreationTimestamp = s.CreationTimestamp
				networks.Stamp(next, s, future)
			} else if other, _ := networks.Of(s); own != nil && other != nil && other.Network == own.Network && s.Namespace != c.Namespace {
				for name := range own.Offers {
					if other.Offers[name] != "" {
						taken = append(taken, name+" ("+s.Namespace+")")
					}
				}
			}
		}
		all = append(all, next)
	}
	if names := networks.Ambiguous(networks.ResolveAmong(c.Namespace, all)); len(names) > 0 {
		c.warn(warning.Unavailable, "networks", "these names do not resolve, because several projects have them: %s; use SERVICE.PROJECT, or choose "+
			"with x-shoal.projects of the network", strings.Join(names, ", "))
	}
	slices.Sort(taken)
	if len(taken) > 0 {
		c.note("networks", "other projects have the same names, so a third project may not reach this one by them: %s",
			strings.Join(slices.Compact(taken), ", "))
	}
}
