package compose

import (
	"fmt"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
)

// The values of --allow by which a stage shares a resource with its parent.
const (
	RiskSameURL        = "same-url"
	RiskSharedResource = "shared-resource"
)

// Parent is the project of a stage or a preview without that stage, usually production. Compose merges the stage's file over the project's,
// so the stage inherits whatever its file leaves out. The conversion refuses the external resources among that.
type Parent struct {
	// Project is nil if the files are no project without the stage's. It has the services of all profiles, and no Paths.
	Project *Project
	// Name is that of the parent's release and namespace.
	Name string
	// Stage is the name of the stage, and File that of its Compose file.
	Stage, File string
	// Named has the values in the stage's file, by key. A list adds no element to the key: services.web.ports.published.
	Named map[string][]string
	// Borrowed has the values of the stage's variables that stand in for unknown ones of the parent, by the keys that use them.
	Borrowed map[string][]string
	// SecretFiles are those that both use, and that the stage's file does not name.
	SecretFiles []SecretFile
	// Elsewhere is set if the parent runs in another cluster.
	Elsewhere bool
	// Workloads and Secrets are the parent's in the cluster, as far as the user may read them.
	Workloads []Workload
	Secrets   SecretData
	// StageSecrets are those of the deployed stage.
	StageSecrets SecretData
	// Allowed are the values of --allow.
	Allowed []string
}

// Override has the two lines of which the stage's file needs one: Own replaces an inherited resource, and Share names it.
type Override struct{ Own, Share string }

// inherited is something of the parent that the stage's file does not mention.
type inherited struct {
	Override
	// service is nil for a network.
	service   *service
	key, what string
	risk      string
	// deployed is set if the stage has it already.
	deployed bool
}

// compareWithParent follows nameJobs, because its annotations must not rename a Job.
func (c *converter) compareWithParent() {
	if c.Parent == nil {
		return
	}
	for _, file := range c.Parent.SecretFiles {
		c.checkSecretFile(file)
	}
	c.withholdMoves()
	if c.Project.Preview != nil { // it has no external resources
		return
	}
	var ofParent []Object
	if c.Parent.Project != nil {
		ofParent = Convert(Input{Project: c.Parent.Project}).Objects
	}
	c.checkExternals(ofParent)
	c.reserveNames(ofParent)
}

func (c *converter) checkExternals(ofParent []Object) {
	var inFiles, inCluster []external
	for _, object := range ofParent {
		inFiles = append(inFiles, externalsOf(object.Object, c.Cluster.AddressPool)...)
	}
	for i := range c.Parent.Workloads {
		inCluster = append(inCluster, c.Parent.Workloads[i].externals()...)
	}
	all := slices.Concat(inFiles, inCluster)
	deployed := c.deployedExternals()
	for _, object := range c.result.Objects {
		for _, own := range externalsOf(object.Object, c.Cluster.AddressPool) {
			if !slices.ContainsFunc(all, own.equals) || own.isInCluster() && c.Parent.Elsewhere {
				continue
			}
			origin := c.originOf(object, own)
			if origin.isNamed(c.Parent.Named) || origin.isBorrowed(c.Parent.Borrowed) && !slices.ContainsFunc(inCluster, own.equals) {
				continue
			}
			found := origin.inherited
			found.deployed = slices.ContainsFunc(deployed, func(old external) bool {
				return own.equals(old) && (own.readOnly || !old.readOnly) && slices.ContainsFunc(all, old.equals)
			})
			if own.kind == externalPort && c.MayDisplace {
				found.risk = RiskTakenPort
			}
			if own.readOnly && !slices.ContainsFunc(all, func(other external) bool { return writesTo(other, own) }) {
				c.warn(warning.Exposure, found.key, "stage %s reads %s, as project %s does; %s", c.Parent.Stage, own, c.Parent.Name,
					c.Parent.remedy(found.Override))
			} else {
				c.reportInherited(found)
			}
		}
	}
}

// writesTo reports whether a mount can write what another one reads. A monitor's mount of / does not count.
func writesTo(writer, reader external) bool {
	return writer.kind == reader.kind && !writer.readOnly && overlap(hostPathPrefix+writer.id, hostPathPrefix+reader.id)
}

func (c *converter) deployedExternals() (found []external) {
	for i := range c.Cluster.Workloads {
		found = append(found, c.Cluster.Workloads[i].externals()...)
	}
	for i := range c.Cluster.OwnIngresses {
		found = append(found, externalsOf(&c.Cluster.OwnIngresses[i], false)...)
	}
	for i, service := range c.Cluster.NamespaceServices {
		if service.Labels[ProjectLabel] == c.release {
			found = append(found, externalsOf(&c.Cluster.NamespaceServices[i], false)...)
		}
	}
	return found
}

func (p *Parent) remedy(lines Override) string {
	return fmt.Sprintf("add `%s` to %s; to share it on purpose, add `%s`", lines.Own, p.File, lines.Share)
}

// subject names the stage in messages.
func (c *converter) subject() string {
	if c.Project.Preview != nil {
		return "the preview"
	}
	return "stage " + c.Parent.Stage
}

// reportInherited refuses what is new. What is deployed stays, with a warning and a problem in the cluster's status.
func (c *converter) reportInherited(found inherited) {
	p := c.Parent
	switch {
	case slices.Contains(p.Allowed, found.risk):
		c.warn(warning.Accepted, found.key, "%s shares %s with project %s", c.subject(), found.what, p.Name)
	case found.deployed:
		c.warn(warning.Exposure, found.key, "%s shares %s with project %s; %s", c.subject(), found.what, p.Name, p.remedy(found.Override))
		c.markInherited(found.service, found.what)
	default:
		remedy := p.remedy(found.Override) + ", or pass --allow " + found.risk
		c.refuse(found.key, remedy, "%s would share %s with project %s", c.subject(), found.what, p.Name)
	}
}

// markInherited adds a line to the annotation of a service's workload, or of the first workload for nil. That restarts no pod.
func (c *converter) markInherited(s *service, what string) {
	for _, object := range c.result.Objects {
		meta := object.Object.(metav1.Object)
		if _, is := WorkloadOf(object.Object); !is || s != nil && meta.GetLabels()[ServiceLabel] != s.name {
			continue
		}
		all := meta.GetAnnotations()
		lines := slices.Sorted(slices.Values(append(composepod.Inherited(all), what)))
		all[composepod.InheritedAnnotation] = strings.Join(slices.Compact(lines), "\n")
		return
	}
}
