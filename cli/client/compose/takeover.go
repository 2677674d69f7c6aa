package compose

import (
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/utils/ptr"
)

// Takeover is a new route with a URL that another project serves. The route would get that project's requests as soon as the project is down.
type Takeover struct {
	// Service is the name of the service's objects.
	Service string
	Reason  string
}

// Takeovers returns the new routes of a conversion that have the exact URL of another project.
func Takeovers(in Input, result *Result) (found []Takeover) {
	for _, object := range result.Objects {
		ingress, is := object.Object.(*networkingv1.Ingress)
		if !is {
			continue
		}
		for _, rule := range ingress.Spec.Rules {
			if rival := in.ownerOf(rule.Host, rule.HTTP.Paths[0]); rival != "" && rule.Host != "" {
				reason := fmt.Sprintf("%s: %s%s belongs to %s", object.Source, rule.Host, rule.HTTP.Paths[0].Path, rival)
				found = append(found, Takeover{Service: ingress.Labels[ServiceLabel], Reason: reason})
			}
		}
	}
	return found
}

// ownerOf names the other project that serves a URL. It is "" if there is none, or if this project has the route already.
func (in Input) ownerOf(host string, path networkingv1.HTTPIngressPath) (rival string) {
	release := Name(in.Project.Name)
	namespace := in.Namespace
	if namespace == "" {
		namespace = release
	}
	for i := range in.Cluster.Ingresses {
		other := &in.Cluster.Ingresses[i]
		paths, _ := pathsAt(other, host)
		switch same := slices.ContainsFunc(paths, func(p networkingv1.HTTPIngressPath) bool { return isSamePath(path, p) }); {
		case !same || ptr.Deref(other.Spec.IngressClassName, "shoal") != "shoal":
		case other.Namespace == namespace && other.Labels[ProjectLabel] == release:
			return ""
		case other.Name == "": // the user may not read that namespace
			rival = "another namespace"
		default:
			rival = fmt.Sprintf("ingress/%s in namespace %s", other.Name, other.Namespace)
		}
	}
	return rival
}
