package compose

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/networks"
)

func membershipOf(service *corev1.Service) (m networks.Membership) {
	if service != nil && service.Annotations[networks.Annotation] != "" {
		if member, _ := networks.Of(service); member != nil { // an invalid membership offers nothing
			return member.Membership
		}
	}
	return m
}

// reserveNames tells the nodes that the stage's names on shared networks rank below the parent's.
func (c *converter) reserveNames(ofParent []Object) {
	offers := map[string]map[string]string{}
	for _, object := range ofParent {
		if service, is := object.Object.(*corev1.Service); is {
			m := membershipOf(service)
			offers[m.Network] = m.Offers
		}
	}
	for _, object := range c.result.Objects {
		service, _ := object.Object.(*corev1.Service)
		m := membershipOf(service)
		if m.Network == "" || m.OffersOnly {
			continue
		}
		m.Stage = c.Parent.Stage
		m.Parent = c.Parent.Name
		if !c.Parent.Elsewhere {
			m.Reserved = c.reservedNames(object.Source, m, membershipOf(c.namespaceService(service.Name)), offers[m.Network])
		}
		if len(m.Reserved) > 0 {
			c.note(object.Source, "these names stay those of project %s, also while it is down: %s; other projects reach the stage as SERVICE.%s",
				c.Parent.Name, strings.Join(m.Reserved, ", "), c.Namespace)
		}
		text, _ := json.Marshal(m) // only strings
		service.Annotations[networks.Annotation] = string(text)
	}
}

// reservedNames returns the names of a membership that the parent offers too. old is the deployed membership.
func (c *converter) reservedNames(key string, m, old networks.Membership, ofParent map[string]string) (reserved []string) {
	for _, name := range sortedKeys(m.Offers) {
		s := c.services[slices.IndexFunc(c.services, func(s *service) bool { return s.name == m.Offers[name] })]
		wasReserved := slices.Contains(old.Reserved, name)
		switch aliases := c.Parent.Named[s.key(key+".aliases")]; {
		case ofParent[name] == "", slices.Contains(aliases, name), !wasReserved && !c.Parent.runs(ofParent[name]):
		case old.Offers[name] != "" && !wasReserved && len(c.Parent.Workloads) == 0:
			// The parent may never be deployed, and the name may lead to a stage called production.
			alias := ServiceLine(s.Name, "networks", fmt.Sprintf("{%s: {aliases: [%s]}}", strings.TrimPrefix(key, "networks."), name))
			c.refuseUnless(RiskLostName, key, fmt.Sprintf("to keep the name on purpose, add `%s` to %s; to give it up, deploy the stage while "+
				"that project runs, as a user who may view it", alias, c.Parent.File),
				"stage %s loses the name %s, by which other projects reach it while project %s is down", c.Parent.Stage, name, c.Parent.Name)
			fallthrough
		default:
			reserved = append(reserved, name)
		}
	}
	return reserved
}

// runs reports whether the parent is known to enable a service, by the name of its objects.
func (p *Parent) runs(name string) bool {
	profiles := strings.FieldsFunc(p.Project.Environment[consts.ComposeProfiles], func(r rune) bool { return r == ',' || r == ' ' })
	for _, service := range p.Project.Services {
		if ServiceName(service.Name) == name && service.HasProfile(profiles) {
			return true
		}
	}
	return slices.ContainsFunc(p.Workloads, func(w Workload) bool { return w.Labels[ServiceLabel] == name })
}
