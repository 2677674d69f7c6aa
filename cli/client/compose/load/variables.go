package load

import (
	"cmp"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// The sources of variables, beside env files.
const (
	FromShell   = "the shell"
	FromCluster = "the stored variables"
)

// Sources lists the names of variables by where their values came from. An env file is named relative to the project's directory.
type Sources map[string][]string

func (s Sources) add(source, name string) {
	if i, found := slices.BinarySearch(s[source], name); !found {
		s[source] = slices.Insert(s[source], i, name)
	}
}

// Variables says which variables a project's services use, and where each comes from.
type Variables struct {
	options Options
	values  types.Mapping
	// sources has the source of each value, and overridden that of another value which a stored one hides. Files have absolute paths.
	sources, overridden map[string]string
	// present are the sources that were read.
	present map[string]bool
	// text is that of the Compose files.
	text    string
	project *types.Project
	// uses are by service. The keys outside the services count as the service "".
	uses map[string][]use
	// files has what each of a service's env files has set, by service and source.
	files map[string]map[string][]string
	// envFiles are by service. templates are those of the values that come from an env file, by name.
	envFiles  map[string][]variables.EnvFile
	templates map[string]string
	// environments, by service, fileObjects, by keys such as "secrets.token", and envFilePaths are as the Compose files write them.
	environments, fileObjects map[string]map[string]any
	envFilePaths              []any
	// incomplete is set if included and extended files were not searched for uses.
	incomplete bool
	proxies    []string
	selection  Selection
}

// use is a reference to a variable below a key of a service.
type use struct{ key, name string }

func newVariables(o Options) *Variables {
	v := &Variables{
		options: o, values: types.Mapping{}, sources: map[string]string{}, overridden: map[string]string{},
		present: map[string]bool{FromShell: true, FromCluster: o.Stored != nil}, uses: map[string][]use{}, files: map[string]map[string][]string{},
		envFiles: map[string][]variables.EnvFile{}, templates: map[string]string{},
		environments: map[string]map[string]any{}, fileObjects: map[string]map[string]any{},
	}
	for _, name := range o.Stored.Names() {
		v.offer(name, o.Stored[name], FromCluster)
	}
	for name, value := range types.NewMapping(o.Environ) {
		v.offer(name, value, FromShell)
	}
	return v
}

// offer sets a variable, unless an earlier source has.
func (v *Variables) offer(name, value, source string) {
	switch have, set := v.values[name]; {
	case !set:
		v.values[name] = value
		v.sources[name] = source
	case have != value && v.sources[name] == FromCluster && v.overridden[name] == "":
		v.overridden[name] = source
	}
}

// offerLine is offer for a line of an env file.
func (v *Variables) offerLine(name, value, template, file string) {
	if _, set := v.values[name]; !set {
		v.templates[name] = template
	}
	v.offer(name, value, file)
}

// shortName returns the name that a source has in every checkout.
func (v *Variables) shortName(source string) string {
	if name, err := filepath.Rel(v.project.WorkingDir, source); err == nil && filepath.IsAbs(source) {
		return filepath.ToSlash(name)
	}
	return source
}

// Scope reports whether a command deploys a service, by its Compose name.
type Scope func(service string) bool

// deployed returns the enabled services in a scope, and "".
func (v *Variables) deployed(scope Scope) []string {
	return append(slices.DeleteFunc(v.project.ServiceNames(), func(name string) bool { return !scope(name) }), "")
}

// Any reports whether the project uses a variable or an env file.
func (v *Variables) Any() bool { return len(v.uses)+len(v.files) > 0 }

// Unset returns the variables that are used and not set, if the project has neither an env file nor stored variables.
func (v *Variables) Unset(scope Scope) []string {
	for source, present := range v.present {
		if present && source != FromShell {
			return nil
		}
	}
	unset := Sources{}
	for _, service := range v.deployed(scope) {
		for _, u := range v.uses[service] {
			if v.sources[u.name] == "" {
				unset.add("", u.name)
			}
		}
	}
	return unset[""]
}

// namesFile reports whether a service has a source among its env files.
func (v *Variables) namesFile(service, source string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Keys(v.files[service])), func(file string) bool { return v.shortName(file) == source })
}

func (v *Variables) refersTo(service, name string) bool {
	return slices.ContainsFunc(v.uses[service], func(u use) bool { return u.name == name })
}

// Lost returns the variables of an earlier deployment that a service still uses, and that have no value now. Those in missing are not set at
// all, and their source as a whole is absent, as .env is in a fresh clone. Those in dropped have only left their source, or are empty.
func (v *Variables) Lost(last Sources, scope Scope) (missing, dropped Sources) {
	missing, dropped = Sources{}, Sources{}
	present := map[string]bool{}
	for source, is := range v.present {
		present[v.shortName(source)] = is
	}
	for _, service := range v.deployed(scope) {
		for source, names := range last {
			// --env-file replaces the file of the last time, which may have been a temporary one.
			replaced := len(v.options.EnvFiles) > 0 && source != FromCluster
			namesFile := v.namesFile(service, source)
			for _, name := range names {
				value, set := v.values[name]
				isStorable := !strings.HasPrefix(name, variables.ComposePrefix)
				switch used, given := v.refersTo(service, name), v.project.Services[service].Environment[name]; {
				case !present[source] && isStorable && (used && !set && !replaced || namesFile && given == nil):
					missing.add(source, name)
				case used && value == "", namesFile && given == nil:
					dropped.add(source, name)
				}
			}
		}
	}
	return missing, dropped
}

// Emptied returns the secrets of an earlier deployment that a service would lose, although nobody has deleted their lines or stored values.
// So they are empty, or the shell or the file that had them is another one now. deployed returns the present value of a variable, if it is known.
func (v *Variables) Emptied(last Sources, scope Scope, deployed func(name string) string) Sources {
	emptied := Sources{}
	missing, dropped := v.Lost(last, scope)
	for source, names := range last {
		isRead := source != FromShell && slices.ContainsFunc(slices.Collect(maps.Keys(v.present)), func(other string) bool {
			return v.present[other] && v.shortName(other) == source
		})
		for _, name := range names {
			_, isSet := v.values[name]
			isLost := slices.Contains(dropped[source], name) && (isSet || !isRead) || v.isBlankIn(source, name, scope)
			isStored := source == FromCluster || v.sources[name] == FromCluster
			if isLost && !isStored && !slices.Contains(missing[source], name) && v.wasSecret(name, scope, deployed) {
				emptied.add(source, name)
			}
		}
	}
	return emptied
}

// wasSecret reports whether a variable held a secret. Whatever its own name, it did if it fills one of the project's secrets, or an entry of an
// environment that has the name and the length of one.
func (v *Variables) wasSecret(name string, scope Scope, deployed func(name string) string) bool {
	for key, fields := range v.fileObjects {
		if strings.HasPrefix(key, "secrets.") && fields["environment"] == name {
			return true
		}
	}
	for _, service := range v.deployed(scope) {
		for key, value := range v.environments[service] {
			text, _ := value.(string)
			if slices.Equal(referencesIn(text), []string{name}) && isConfidential(key, "") && len(deployed(key)) >= leastSecret {
				return true
			}
		}
	}
	return isConfidential(name, deployed(name))
}

// isBlankIn reports whether a service with an env file gets a variable without a value.
func (v *Variables) isBlankIn(file, name string, scope Scope) bool {
	return slices.ContainsFunc(v.deployed(scope), func(service string) bool {
		_, isWritten := v.environments[service][name]
		given := v.project.Services[service].Environment[name]
		return v.namesFile(service, file) && !isWritten && given != nil && *given == ""
	})
}

// Next returns the sources after a deployment. The services outside its scope keep the last ones.
func (v *Variables) Next(last Sources, scope Scope) Sources {
	next, deployed := Sources{}, v.deployed(scope)
	for _, service := range deployed {
		for _, u := range v.uses[service] {
			if v.values[u.name] != "" {
				next.add(v.shortName(v.sources[u.name]), u.name)
			}
		}
		for source, names := range v.files[service] {
			for _, name := range names {
				next.add(v.shortName(source), name)
			}
		}
	}
	missing, dropped := v.Lost(last, scope)
	for service := range v.project.AllServices() {
		for source, names := range last {
			for _, name := range names {
				reported := slices.Contains(missing[source], name) || slices.Contains(dropped[source], name)
				if !slices.Contains(deployed, service) && !reported && (v.refersTo(service, name) || v.namesFile(service, source)) {
					next.add(source, name)
				}
			}
		}
	}
	return next
}

// visibleKeys are the keys of a service whose values become part of its pods' manifests.
var visibleKeys = []string{"command", "entrypoint", "healthcheck", "labels", "annotations"}

// confidential returns compose.Project.Confidential.
func (v *Variables) confidential() map[string][]compose.Variable {
	all := map[string][]compose.Variable{}
	for service, uses := range v.uses {
		for _, u := range uses {
			if service != "" && (u.key == "deploy" || slices.Contains(visibleKeys, u.key)) && v.isSecret(u.name) {
				key := "services." + service + "." + u.key
				all[key] = append(all[key], compose.Variable{Name: u.name, Value: v.values[u.name]})
			}
		}
	}
	for _, list := range all {
		slices.SortFunc(list, func(a, b compose.Variable) int { return cmp.Compare(a.Name, b.Name) })
	}
	return all
}

// isSecret is isConfidential for a variable that has a value, and is no switch such as AUTH_ENABLED.
func (v *Variables) isSecret(name string) bool {
	value := v.values[name]
	return !slices.Contains([]string{"", "true", "false", "yes", "no", "on", "off", "0", "1"}, strings.ToLower(value)) && isConfidential(name, value)
}

// Findings name the local values that stored ones hide, and the values that end up outside a Secret. The conversion keeps secrets from that.
func (v *Variables) Findings(scope Scope) (findings []compose.Finding) {
	hidden := Sources{}
	for _, service := range v.deployed(scope) {
		names := slices.Clone(v.files[service][FromCluster])
		visible := Sources{}
		for _, u := range v.uses[service] {
			names = append(names, u.name)
			if v.values[u.name] != "" && service != "" && !v.isSecret(u.name) && v.sources[u.name] != FromShell {
				visible.add(u.key, u.name)
			}
		}
		for _, name := range names {
			if source := v.overridden[name]; source != "" {
				hidden.add(v.shortName(source), name)
			}
		}
		for _, key := range visibleKeys {
			const text = "the value of %s is stored outside a Secret, where everybody who may view the namespace reads it"
			path := "services." + service + "." + key
			if names := visible[key]; len(names) > 0 {
				findings = append(findings, compose.Finding{Key: path, Message: fmt.Sprintf(text, strings.Join(names, ", "))})
			}
		}
	}
	for _, source := range slices.Sorted(maps.Keys(hidden)) {
		findings = append(findings, compose.Finding{
			Severity: compose.Warning, Key: "variables",
			Message: warning.Surprise.Textf("the stored values of %s override other values in %s", strings.Join(hidden[source], ", "), source),
			Remedy:  "`peer env set` changes a stored value, and after `peer env unset` the other one applies",
		})
	}
	return append(findings, v.ineffective(scope)...)
}

// ineffective names the stored variables that no service gets, those that an env file contradicts, and those that choose an image instead of
// the pipeline.
func (v *Variables) ineffective(scope Scope) (findings []compose.Finding) {
	warn := func(text string) {
		findings = append(findings, compose.Finding{Severity: compose.Warning, Key: "variables", Message: text})
	}
	stored := v.options.Stored
	for _, service := range v.deployed(scope) {
		for _, u := range v.uses[service] {
			if source := v.overridden[u.name]; u.key == "image" && source != "" && (source == FromShell || len(v.options.EnvFiles) > 0) {
				findings = append(findings, compose.Finding{
					Severity: compose.Refusal, Key: "services." + service + ".image",
					Message: fmt.Sprintf("the image of the stored %s would be deployed, not the one that %s asks for", u.name, v.shortName(source)),
					Remedy:  fmt.Sprintf("if each deployment chooses it, run `peer env unset %s`; otherwise store it with `peer env set`", u.name),
				})
			}
		}
		environment := v.project.Services[service].Environment.ToMapping()
		e := (&variables.Usage{Files: v.envFiles[service]}).Evaluator(stored, environment)
		contradicted := Sources{}
		for _, name := range stored.Names() {
			if _, written := v.environments[service][name]; !written && environment[name] != stored[name] && e.FileOf(name) != "" {
				contradicted.add(e.FileOf(name), name)
			}
		}
		for _, file := range slices.Sorted(maps.Keys(contradicted)) {
			warn(variables.Contradicted(service, file, contradicted[file]))
		}
	}
	if unused := v.unused(); len(unused) > 0 && !v.incomplete {
		warn(variables.Unused(unused))
	}
	return findings
}

// unused returns the stored variables that nothing in the project refers to.
func (v *Variables) unused() []string {
	var used []string
	for service := range v.uses {
		for _, u := range v.uses[service] {
			used = append(used, u.name)
		}
	}
	for _, files := range v.envFiles {
		for _, file := range files {
			used = slices.AppendSeq(used, maps.Keys(v.options.Stored.For(file.Name)))
		}
	}
	for key, fields := range v.fileObjects {
		if name, isSecret := strings.CutPrefix(key, "secrets."); isSecret && fields["file"] != nil {
			used = append(used, variables.OfSecret(name))
		}
	}
	used = v.withReferences(used)
	return slices.DeleteFunc(v.options.Stored.Names(), func(name string) bool { return slices.Contains(used, name) })
}

var (
	confidentialName = regexp.MustCompile(`(?i)passw|passphrase|secret|token|credential|_pwd|(^|_)(pass|pw|(api)?key|auth|salt|dsn|signing)(_|$)`)
	locationName     = regexp.MustCompile(`(?i)_(file|path|dir|host|port|url|domain|user|username|name|sock)$`)
	urlWithPassword  = regexp.MustCompile(`://[^/@]*:[^/@]+@`)
)

// isConfidential guesses whether a variable is a secret. Env files do not say.
func isConfidential(name, value string) bool {
	return confidentialName.MatchString(name) && !locationName.MatchString(name) || urlWithPassword.MatchString(value)
}

// leastSecret is the length below which a value would match ordinary words of a message.
const leastSecret = 6

// Redact replaces the values of secrets in a message by their names. A value that the Compose files spell out is no secret, and is often the name
// of a service too. v may be nil.
func (v *Variables) Redact(text string) string {
	if v == nil {
		return text
	}
	names := slices.Collect(maps.Keys(v.values))
	// One value may contain another.
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(len(v.values[b])-len(v.values[a]), cmp.Compare(a, b)) })
	var pairs []string
	for _, name := range names {
		value := v.values[name]
		isWord := len(value) < leastSecret || value == "password" || value == "secret"
		if !isWord && isConfidential(name, value) && !strings.Contains(v.text, value) {
			quoted := strconv.Quote(value)
			pairs = append(pairs, value, "${"+name+"}", quoted[1:len(quoted)-1], "${"+name+"}")
		}
	}
	return strings.NewReplacer(pairs...).Replace(text)
}

// RedactError is Redact for an error, which may be nil.
func (v *Variables) RedactError(err error) error {
	if err == nil {
		return nil
	}
	return reworded(err, v.Redact(err.Error()))
}
