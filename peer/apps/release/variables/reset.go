package variables

import (
	"maps"
	"slices"
)

// Deploys reports whether the release has the stored value of a variable.
func (p *Plan) Deploys(name string) bool {
	v := p.Variable(name)
	return v != nil && !v.Pending && !IsUnused(*v)
}

// Reset returns the stored variables after some have got the values that the release has. One that the release has no value for is removed.
// unknown are those that stay, because the record has only a hash of the value, or because services have different values.
func (p *Plan) Reset(names []string) (stored Stored, unknown []string) {
	stored = maps.Clone(p.stored)
	for _, name := range names {
		switch value, known := p.deployedValue(name); {
		case !known:
			unknown = append(unknown, name)
		case value.Set:
			stored[name] = value.Text
		default:
			stored.Unset(name)
		}
	}
	return stored, unknown
}

func (p *Plan) deployedValue(name string) (value Value, known bool) {
	units := slices.DeleteFunc(slices.Clone(p.release.units), func(u *unit) bool { return u.usage == nil })
	var values []Value
	for _, u := range units {
		values = append(values, u.valuesOf(name, p.stored)...)
	}
	if len(values) > 0 {
		value = values[0]
	}
	contradicts := func(u *unit) bool {
		fixed, uses := u.usage.Fixed[name]
		return uses && (value.Set && fixed.Hash != Hash([]byte(u.usage.Salt), value.Text) || !value.Set && fixed.Hash != "")
	}
	differs := func(other Value) bool { return !other.is(value.Text, value.Set) }
	return value, !slices.ContainsFunc(values, differs) && !slices.ContainsFunc(units, contradicts)
}

// valuesOf returns the deployed value of a variable, once for each name of the unit's environment that depends on it.
func (u *unit) valuesOf(name string, stored Stored) (values []Value) {
	deployed := u.environment()
	e := u.usage.Evaluator(stored, deployed)
	for _, key := range e.Keys() {
		now := e.Value(key)
		if !slices.Contains(now.Uses, name) {
			continue
		}
		var value Value
		if _, isTemplate := u.usage.Templates[key]; isTemplate || now.File != "" {
			run := &evaluation{Evaluator: u.usage.Evaluator(nil, deployed), active: map[string]bool{}}
			value.Text, value.Set = run.variable(name)
			value.Err = run.err
		} else { // the variable is the whole value: it is inherited, or stands in for a line of an env file, or for a secret's file
			value.Text, value.Set = deployed[key]
		}
		values = append(values, value)
	}
	return values
}
