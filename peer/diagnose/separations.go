package diagnose

import (
	"fmt"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/rules/exits"
	"shoal/placement"
)

// Separation is a Compose service with ready pods on other nodes than a database that it uses. The service works, so this is no problem.
type Separation struct {
	Workload Ref
	// Nodes are the service's nodes without a pod of the database, sorted. DatabaseNode is the first node of the database.
	Nodes        []string
	DatabaseNode string

	service, database string
	// apart is how many of the ready pods are on Nodes.
	apart, ready int
}

// Note describes the separation in two sentences. roundTrip is the longest from Nodes to DatabaseNode, or 0 if it is unknown.
func (s Separation) Note(roundTrip time.Duration) string {
	subject := s.service + " runs"
	if s.apart < s.ready {
		subject = fmt.Sprintf("%s runs %d of its %d replicas", s.service, s.apart, s.ready)
	}
	cost := "crosses the network"
	if roundTrip > 0 {
		cost += ", with a round trip of " + short(max(roundTrip.Seconds()*1000, 0.1)) + " ms"
	}
	return fmt.Sprintf("%s on %s, but %s and its data are on %s. Each query from there %s.", subject, join(s.Nodes), s.database, s.DatabaseNode, cost)
}

// SeparationsIn lists the separations of an app's services.
func (p *Snapshot) SeparationsIn(app *App) (found []Separation) {
	for _, s := range app.Services {
		found = append(found, p.separationsOf(s.workload)...)
	}
	return found
}

// SeparationsBehind lists the separations of an explanation's release, or of the workloads in its chain and of the services that they need.
func (p *Snapshot) SeparationsBehind(x *Explanation) (found []Separation) {
	if strings.EqualFold(x.About.Kind, kindRelease) {
		if app := p.App(x.About.Namespace, x.About.Name, p); app != nil {
			return p.SeparationsIn(app)
		}
	}
	var needed []*workload
	for _, link := range x.Chain {
		if w, _ := p.find(link.About); w != nil && !slices.Contains(needed, w) {
			needed = append(needed, w)
		}
	}
	for i := 0; i < len(needed); i++ {
		found = append(found, p.separationsOf(needed[i])...)
		for _, other := range p.dependenciesOf(needed[i]) {
			if !slices.Contains(needed, other) {
				needed = append(needed, other)
			}
		}
	}
	return found
}

// separationsOf leaves out the services that are meant to run elsewhere: global ones, and those that do not follow their project's data.
func (p *Snapshot) separationsOf(w *workload) (found []Separation) {
	nodes := readyNodes(w)
	if w.Kind != placement.KindDeployment || !slices.ContainsFunc(w.pods, composepod.Follows) {
		return nil
	}
	for _, database := range p.databasesOf(w) {
		homes := readyNodes(database)
		apart := slices.DeleteFunc(slices.Clone(nodes), func(node string) bool { return slices.Contains(homes, node) })
		if len(homes) == 0 || len(apart) == 0 {
			continue
		}
		s := Separation{
			Workload: w.Ref, DatabaseNode: homes[0], service: w.composeName(), database: database.composeName(), apart: len(apart), ready: len(nodes),
		}
		s.Nodes = slices.Compact(apart)
		found = append(found, s)
	}
	return found
}

// databasesOf returns the services with data in a service's depends_on. In a project without any depends_on, a service without data is taken to
// use all those with data.
func (p *Snapshot) databasesOf(w *workload) []*workload {
	used := p.dependenciesOf(w)
	if len(used) == 0 && !p.hasData(w) {
		used = slices.DeleteFunc(slices.Clone(p.indexed().workloadsIn[w.Namespace]), func(other *workload) bool {
			return other.labels[composepod.ProjectLabel] != w.labels[composepod.ProjectLabel]
		})
		if slices.ContainsFunc(used, func(other *workload) bool { return len(p.dependenciesOf(other)) > 0 }) {
			return nil
		}
	}
	return slices.DeleteFunc(used, func(other *workload) bool { return !p.hasData(other) })
}

// hasData reports whether a workload is a server with a claim that only one node can mount.
func (p *Snapshot) hasData(w *workload) bool {
	if w.Kind != placement.KindDeployment || len(w.pods) == 0 {
		return false
	}
	return slices.ContainsFunc(claimsOf(w.pods[0]), func(name string) bool {
		claim := lookup[*corev1.PersistentVolumeClaim](p.content, Ref{Kind: kindClaim, Namespace: w.Namespace, Name: name})
		return claim == nil || !slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteMany)
	})
}

// readyNodes returns the node of each ready pod, sorted.
func readyNodes(w *workload) (nodes []string) {
	for _, pod := range w.pods {
		if placement.Active(pod) && placement.Ready(pod) && !exits.IsTombstone(pod) {
			nodes = append(nodes, pod.Spec.NodeName)
		}
	}
	slices.Sort(nodes)
	return nodes
}
