package compose

import (
	"fmt"
	"slices"

	"shoal/internal/warning"
)

// The values of --allow by which a stage shares a resource with its parent.
const (
	RiskSameURL        = "same-url"
	RiskSharedResource = "shared-resource"
)

// RiskLostName is the value of --allow by which a deployed stage gives its names on a shared network up.
const RiskLostName = "lost-name"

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
}

// Override has the two lines of which the stage's file needs one: Own replaces an inherited resource, and Share names it.
type Override struct{ Own, Share string }

// inherited is something of the parent that the stage's file does not mention.
type inherited struct {
	Override
	key, what string
	risk      string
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
			if own.kind == externalPort && c.MayDisplace {
				found.risk = RiskTakenPort
			}
			c.reportInherited(found, "would share "+found.what+" with project "+c.Parent.Name)
		}
	}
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

// reportInherited refuses it also if the stage is deployed with it. what follows the stage's name.
func (c *converter) reportInherited(found inherited, what string) {
	if slices.Contains(c.Allowed, found.risk) {
		c.warn(warning.Accepted, found.key, "%s shares %s with project %s", c.subject(), found.what, c.Parent.Name)
	} else {
		c.refuse(found.key, c.Parent.remedy(found.Override)+", or pass --allow "+found.risk, "%s %s", c.subject(), what)
	}
}
