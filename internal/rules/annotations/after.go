package annotations

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The kinds of a [Dependency].
const (
	Deployment  = "deployment"
	StatefulSet = "statefulset"
	DaemonSet   = "daemonset"
	Job         = "job"
)

// Dependency is one entry of [After]: "KIND/NAME[:started][:optional]", in the pod's namespace. It is met when a Job is complete, or when all
// replicas of another workload's current revision are ready.
type Dependency struct {
	Kind, Name string
	// Started asks only that the containers have been started.
	Started bool
	// Optional dependencies are also met when the workload does not exist or has failed.
	Optional bool
}

// String returns the entry as [Dependencies] reads it.
func (d Dependency) String() string {
	text := d.Kind + "/" + d.Name
	if d.Started {
		text += ":started"
	}
	if d.Optional {
		text += ":optional"
	}
	return text
}

// FormatDependencies returns the value of [After].
func FormatDependencies(dependencies []Dependency) string {
	entries := make([]string, len(dependencies))
	for i, d := range dependencies {
		entries[i] = d.String()
	}
	return strings.Join(entries, ",")
}

var objectName = regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$`)

// Dependencies reads [After].
func Dependencies(annotations map[string]string) ([]Dependency, error) {
	var dependencies []Dependency
	entries, errs := list(annotations, After)
	for _, entry := range entries {
		parts := strings.Split(entry, ":")
		kind, name, _ := strings.Cut(parts[0], "/")
		d := Dependency{Kind: strings.ToLower(kind), Name: name}
		valid := slices.Contains([]string{Deployment, StatefulSet, DaemonSet, Job}, d.Kind) && objectName.MatchString(name)
		for _, option := range parts[1:] {
			d.Started, d.Optional = d.Started || option == "started", d.Optional || option == "optional"
			valid = valid && (option == "started" || option == "optional")
		}
		if !valid {
			errs = append(errs, fmt.Errorf("%s: %q is not KIND/NAME[:started][:optional] with the kind deployment, statefulset, daemonset or job",
				After, entry))
			continue
		}
		dependencies = append(dependencies, d)
	}
	return dependencies, errors.Join(errs...)
}
