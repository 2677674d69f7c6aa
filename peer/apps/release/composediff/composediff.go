// Package composediff describes the changes of a release in the terms of its Compose file, such as "web: ./site/index.html changed".
//
// Plans and the revisions in the web UI both use it. It is pure, and names variables and files but never their values.
package composediff

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
	"shoal/internal/rules/networks"
	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

// revision is one side of a comparison.
type revision struct {
	objects  map[manifest.Key]manifest.Object
	services map[string]manifest.Object // the workloads, by service
	sources  Sources
	readable func(manifest.Object) bool
}

func newRevision(objects []manifest.Object, readable func(manifest.Object) bool) revision {
	r := revision{objects: map[manifest.Key]manifest.Object{}, services: map[string]manifest.Object{}, readable: readable}
	for _, o := range objects {
		r.objects[manifest.KeyOf(o.Ref())] = o
		if service := serviceOf(o); service != "" && manifest.HasPods(o.Kind()) {
			r.services[service] = o
		}
		if IsSources(o) && readable(o) {
			r.sources = readSources(o)
		}
	}
	return r
}

func serviceOf(o manifest.Object) string { return o.GetLabels()[composepod.ServiceLabel] }

func isConverted(o manifest.Object) bool { return o.GetLabels()[composepod.ProjectLabel] != "" }

// typed converts an object that the API has accepted, or is about to check.
func typed[T any](o manifest.Object) *T {
	out := new(T)
	_ = runtime.DefaultUnstructuredConverter.FromUnstructured(o.Object, out) // what cannot be read is not described
	return out
}

// comparison has the manifests before and after some changes.
type comparison struct {
	before, after revision
	// workloadActions are by service.
	workloadActions map[string]releaseapi.Action
}

// Describe sets Subject, Details and Generated in the changes that lead from the manifests before to those after. It leaves the changes of
// objects that are not from a Compose file as they are. The details come only from objects that are readable.
func Describe(changes []releaseapi.Change, before, after []manifest.Object, readable func(manifest.Object) bool) {
	if !slices.ContainsFunc(before, isConverted) && !slices.ContainsFunc(after, isConverted) {
		return
	}
	c := comparison{
		before: newRevision(before, readable), after: newRevision(after, readable), workloadActions: map[string]releaseapi.Action{},
	}
	for _, change := range changes {
		if o, found := c.objectOf(change); found && manifest.HasPods(o.Kind()) && change.Action != releaseapi.Unchanged {
			c.workloadActions[serviceOf(o)] = change.Action
		}
	}
	for i := range changes {
		change := &changes[i]
		switch o, found := c.objectOf(*change); {
		case change.Action == releaseapi.Unchanged:
		case !found: // an earlier revision left it behind
			change.Generated = manifest.KeyOf(change.Ref).GroupKind == manifest.Secret
		case isConverted(o):
			c.describe(change, o)
		}
	}
}

func (c comparison) objectOf(change releaseapi.Change) (o manifest.Object, found bool) {
	if o, found = c.after.objects[manifest.KeyOf(change.Ref)]; !found {
		o, found = c.before.objects[manifest.KeyOf(change.Ref)]
	}
	return o, found
}

func (c comparison) describe(change *releaseapi.Change, o manifest.Object) {
	service := serviceOf(o)
	withWorkload := c.workloadActions[service] != ""
	leaves := change.Action == releaseapi.Delete || change.Action == releaseapi.Prune
	var lines []string
	switch kind := o.Kind(); {
	case kind == manifest.Secret:
		change.Generated = true
	case kind == manifest.Claim:
		describeClaim(change, o, c.after.readable(o))
	case kind == manifest.Job && slices.Equal(change.Fields, []string{inAnnotations + releaseHash}) && change.Action == releaseapi.Update:
		change.Subject = "service " + service
		lines = []string{"does not run again; only an annotation changes"}
	case kind == manifest.Service && o.GetAnnotations()[networks.Annotation] != "":
		describeNetwork(change, o, c.after.readable(o))
	case manifest.HasPods(kind):
		change.Subject = "service " + service
		_, stays := c.after.services[service]
		change.Generated = leaves && stays && kind == manifest.Job && change.Reason == "" // each release has its own Job
		if !leaves && c.after.readable(o) {
			lines = c.workloadLines(*change, o)
		}
	case kind == manifest.Service && o.Text("spec", "type") != string(corev1.ServiceTypeLoadBalancer):
		change.Generated = withWorkload && !slices.Contains(change.Fields, trafficDistribution)
		lines = serviceLines(*change, o)
	case kind.Kind == "NetworkPolicy":
		change.Generated = withWorkload && change.Action != releaseapi.Update
		lines = []string{"network isolation changed"}
	case !c.after.readable(o):
	case kind == manifest.Service && slices.Equal(change.Fields, []string{trafficDistribution}):
		change.Generated = true // the service's other Service has the same change
	case kind == manifest.Service:
		lines = []string{choose(leaves, "no longer publishes ", "publishes ") + publishedPorts(o)}
	case kind.Kind == "Ingress" && change.Action == releaseapi.Update:
		lines = []string{"the route " + routes(o) + " changed"}
	case kind.Kind == "Ingress" && o.GetAnnotations()[releaseapi.RedirectAnnotation] != "":
		lines = []string{choose(leaves, "no longer redirects ", "redirects ") + routes(o)}
	case kind.Kind == "Ingress":
		lines = []string{choose(leaves, "no longer serves ", "serves ") + routes(o)}
	}
	if !change.Generated {
		for _, line := range lines {
			change.Details = append(change.Details, cmp.Or(service, o.Ref().String())+": "+line)
		}
	}
}

// trafficDistribution is the field of x-shoal.prefer_same_node.
const trafficDistribution = "spec.trafficDistribution"

// serviceLines describe a change of the Service by which other services reach a service.
func serviceLines(change releaseapi.Change, service manifest.Object) (lines []string) {
	for _, field := range change.Fields {
		switch field {
		case inAnnotations + annotations.EndpointMode:
			toReplicas := service.GetAnnotations()[annotations.EndpointMode] != ""
			lines = append(lines, "its names now resolve to "+choose(toReplicas, "its replicas", "a virtual IP"))
		case trafficDistribution:
			prefers := service.Text("spec", "trafficDistribution") != ""
			lines = append(lines, choose(prefers, "connections now prefer", "connections no longer prefer")+" a replica on the caller's node")
		case "spec.publishNotReadyAddresses":
			lines = append(lines, "the routing to unready pods changed")
		default:
			lines = append(lines, "aliases or exposed ports changed")
		}
	}
	if len(lines) == 0 {
		return []string{"aliases or exposed ports changed"}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// describeNetwork describes the Service by which a project joins a network.
func describeNetwork(change *releaseapi.Change, service manifest.Object, readable bool) {
	member, _ := networks.Of(typed[corev1.Service](service)) // what cannot be read is not described
	if !readable || member == nil {
		return
	}
	change.Subject = "network " + quoted(member.Network)
	line := "no longer shares names with other projects"
	switch change.Action {
	case releaseapi.Create:
		line = "shares the services' names with the projects that join it"
	case releaseapi.Update:
		line = "the shared names changed"
	}
	change.Details = append(change.Details, change.Subject+": "+line)
}

func choose(condition bool, then, otherwise string) string {
	if condition {
		return then
	}
	return otherwise
}

func describeClaim(change *releaseapi.Change, claim manifest.Object, readable bool) {
	if !readable {
		return
	}
	change.Subject = "volume " + volumeName(claim)
	if change.Action != releaseapi.Update {
		return
	}
	for _, field := range change.Fields {
		switch {
		case strings.HasPrefix(field, "metadata.annotations."+ownPrefix):
		case field == "spec.resources.requests.storage":
			change.Details = append(change.Details, change.Subject+": the size is now "+claim.Text("spec", "resources", "requests", "storage"))
		default:
			change.Details = append(change.Details, change.Subject+": "+field+" changed")
		}
	}
	change.Generated = len(change.Details) == 0
}

// ownPrefix begins the annotations by which one conversion informs the next.
const ownPrefix = "compose.shoal.io/"

// releaseHash is the annotation by which a conversion keeps a Job that has run for its release.
const releaseHash = ownPrefix + "release-hash"

func volumeName(claim manifest.Object) string {
	return quoted(releaseapi.VolumeName(claim.GetName(), claim.GetAnnotations()[releaseapi.ClaimSourceAnnotation]))
}

// quoted keeps a file name with a line break from looking like another line of the plan.
func quoted(name string) string {
	if strings.ContainsFunc(name, unicode.IsControl) {
		return strconv.Quote(name)
	}
	return name
}

func publishedPorts(service manifest.Object) string {
	var ports []string
	for _, port := range typed[corev1.Service](service).Spec.Ports {
		ports = append(ports, fmt.Sprintf("%d/%s", port.Port, port.Protocol))
	}
	return strings.Join(ports, ", ")
}

func routes(ingress manifest.Object) string {
	var all []string
	for _, rule := range typed[networkingv1.Ingress](ingress).Spec.Rules {
		if rule.HTTP == nil {
			continue
		}
		for _, match := range rule.HTTP.Paths {
			path, _, _ := strings.Cut(match.Path, "(") // a regular expression counts up to its first group
			all = append(all, rule.Host+path)
		}
	}
	return strings.Join(slices.Compact(all), ", ")
}
