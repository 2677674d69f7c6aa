package variables

import (
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"shoal/peer/wire/releaseapi"
	"shoal/peer/wire/releaseapi/manifest"
)

// The reasons for which a release cannot get variables without its files.
var (
	ErrUnrecorded = errors.New("it is not recorded where its services use variables, because they use none, or an earlier version deployed them")
	errIncomplete = errors.New("it is not known where its services use variables, because a variable names a file to include or extend")
	errTwoJobs    = errors.New("a deployment of some services has left two Jobs of one service")
)

// Plan is what the stored variables change in a release.
type Plan struct {
	// Variables are the stored ones, without their values.
	Variables []releaseapi.Variable
	// Contradicted are the warnings about env files.
	Contradicted []string

	stored  Stored
	record  Record
	release *release
}

// Plan compares the stored variables with the objects of a release.
func (r Record) Plan(objects []manifest.Object, stored Stored) (*Plan, error) {
	deployed, err := readRelease(objects)
	if err != nil {
		return nil, err
	}
	if err := r.describe(deployed); err != nil {
		return nil, err
	}
	p := &Plan{stored: stored, record: r, release: deployed}
	for _, name := range stored.Names() {
		p.Variables = append(p.Variables, releaseapi.Variable{Name: name})
	}
	for _, u := range deployed.units {
		if u.usage == nil {
			continue
		}
		if err := p.compare(u); err != nil {
			return nil, err
		}
	}
	return p, nil
}

// describe gives each unit its usage. Only the Secret of a mounted file needs none.
func (r Record) describe(deployed *release) error {
	jobs := map[string]bool{}
	for _, u := range deployed.units {
		i := r.index(u.id)
		switch isJob := u.pod != nil && u.workload.Kind() == manifest.Job; {
		case isJob && jobs[u.service]:
			return errTwoJobs
		case i < 0 && u.service != "":
			return ErrUnrecorded
		case i < 0:
			continue
		case r[i].Incomplete:
			return errIncomplete
		default:
			jobs[u.service] = jobs[u.service] || isJob
		}
		u.usage = new(r[i])
	}
	if !slices.ContainsFunc(deployed.units, func(u *unit) bool { return u.usage != nil }) {
		return ErrUnrecorded
	}
	return nil
}

// Variable returns nil for a name that is not stored.
func (p *Plan) Variable(name string) *releaseapi.Variable {
	i, found := slices.BinarySearchFunc(p.Variables, name, func(v releaseapi.Variable, name string) int { return strings.Compare(v.Name, name) })
	if !found {
		return nil
	}
	return &p.Variables[i]
}

func insert(list []string, items ...string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(list, items))))
}

// servicesOf returns the Compose names of the services that get a unit's values.
func (p *Plan) servicesOf(u *unit) (names []string) {
	if u.service != "" {
		return []string{u.usage.Name}
	}
	for _, other := range p.release.units {
		for i := 0; other.pod != nil && i < len(other.pod.Spec.Volumes); i++ {
			if secret := other.pod.Spec.Volumes[i].Secret; secret != nil && secret.SecretName == u.secret.Name {
				names = append(names, other.usage.Name)
			}
		}
	}
	return names
}

// compare notes which variables a unit uses, and which of those have changed.
func (p *Plan) compare(u *unit) error {
	for name, fixed := range u.usage.Fixed {
		if v := p.Variable(name); v != nil {
			v.Fixed = insert(v.Fixed, fixed.Keys...)
			v.Pending = v.Pending || fixed.Hash != Hash([]byte(u.usage.Salt), p.stored[name])
		}
	}
	converted, err := regexp.Compile(u.usage.Converted)
	if err != nil {
		return ErrUnrecorded
	}
	deployed, services, contradicted := u.environment(), p.servicesOf(u), map[string][]string{}
	e := u.usage.Evaluator(p.stored, deployed)
	for _, key := range e.Keys() {
		value := e.Value(key)
		old, had := deployed[key]
		if value.File != "" && p.Variable(key) != nil && value.Text != p.stored[key] {
			contradicted[value.File] = append(contradicted[value.File], key)
		}
		for _, name := range value.Uses {
			v := p.Variable(name)
			if v == nil {
				continue
			}
			v.Services = insert(v.Services, services...)
			if value.is(old, had) || value.Err == nil && e.Value(key, name).is(value.Text, value.Set) {
				continue
			}
			v.Pending = true
			if u.usage.Converted != "" && (converted.MatchString(key+"="+old) || converted.MatchString(key+"="+value.Text)) {
				v.Fixed = insert(v.Fixed, "services."+u.usage.Name+".environment."+key)
			}
		}
	}
	for _, file := range slices.Sorted(maps.Keys(contradicted)) {
		p.Contradicted = append(p.Contradicted, Contradicted(u.usage.Name, file, contradicted[file]))
	}
	return nil
}

// Select returns the names of the variables that match.
func (p *Plan) Select(matches func(releaseapi.Variable) bool) (names []string) {
	for _, v := range p.Variables {
		if matches(v) {
			names = append(names, v.Name)
		}
	}
	return names
}

// IsUnused reports whether no service depends on a variable.
func IsUnused(v releaseapi.Variable) bool { return len(v.Services)+len(v.Fixed) == 0 }

// IsHeld reports whether a variable has a new value that a deployment of variables leaves out.
func IsHeld(v releaseapi.Variable) bool { return v.Pending && (len(v.Fixed) > 0 || v.RolledBack) }

// Apply returns the objects with the stored values, and their record. A held variable keeps its deployed value everywhere. The objects are nil
// if nothing changes, unless always is set. A plan is applied once.
func (p *Plan) Apply(always bool) (objects []manifest.Object, record Record, err error) {
	held := p.Select(IsHeld)
	changed := always
	var fresh []Usage
	for _, u := range p.release.units {
		if u.usage == nil {
			continue
		}
		deployed, values := u.environment(), map[string]string{}
		e := u.usage.Evaluator(p.stored, deployed)
		definitions := map[string]string{}
		maps.Copy(definitions, u.usage.Values)
		for _, key := range e.Keys() {
			value := e.Value(key, held...)
			if value.Err != nil {
				return nil, nil, fmt.Errorf("%s of %s: %w", key, u.usage.Name, value.Err)
			}
			if value.Set {
				values[key] = value.Text
			}
			for _, name := range value.Uses {
				_, defined := definitions[name]
				if p.Variable(name) != nil && !slices.Contains(held, name) && (defined || name != u.usage.StandIn) { // a file may be binary
					definitions[name] = Literal(p.stored[name])
				}
			}
		}
		u.usage.Values = definitions
		if !maps.Equal(values, deployed) {
			p.release.replaceSecret(u, values)
			changed = true
		}
		fresh = append(fresh, *u.usage)
	}
	if !changed {
		return nil, p.record, nil
	}
	p.release.renameJobs()
	if objects, err = p.release.objects(); err != nil {
		return nil, nil, err
	}
	record, err = p.record.With(fresh, objects, true)
	return objects, record, err
}
