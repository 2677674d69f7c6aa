// Package variables has the stored variables of a Compose project, and applies them to a deployed release without its files. It is pure.
//
// `peer up` leaves a [Record] of how each workload and Secret depends on variables. From that, [Record.Plan] derives the objects that the
// converter would return for the stored values, so the next `peer up` of the same files changes nothing.
package variables

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/warning"
)

const (
	// DotEnv is the project's own env file. For a stage it means the stage's.
	DotEnv = ".env"
	// ComposePrefix begins the variables that configure Compose itself.
	ComposePrefix = "COMPOSE_"
	// secretPrefix begins the variable that stands in for the file of a Compose secret.
	secretPrefix = "shoal.secret."
	// importsKey is no variable. It has the names that were imported for each env file, as JSON, and so is copied with them to previews.
	importsKey = "shoal.env-files"
)

// OfSecret names the variable that stands in for the file of a Compose secret.
func OfSecret(secret string) string { return secretPrefix + secret }

// Stored is the data of a Secret of `peer env`.
type Stored map[string]string

// Read returns the variables of a Secret's data.
func Read(data map[string][]byte) Stored {
	s := Stored{}
	for name, value := range data {
		s[name] = string(value)
	}
	return s
}

// Data is the reverse of Read.
func (s Stored) Data() map[string][]byte {
	data := map[string][]byte{}
	for name, value := range s {
		data[name] = []byte(value)
	}
	return data
}

// Names returns the names of the variables, sorted.
func (s Stored) Names() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(name string) bool { return name == importsKey })
}

func (s Stored) imports() map[string][]string {
	var imports map[string][]string
	if json.Unmarshal([]byte(s[importsKey]), &imports) != nil || imports == nil {
		return map[string][]string{}
	}
	return imports
}

func (s Stored) setImports(imports map[string][]string) {
	maps.DeleteFunc(imports, func(_ string, names []string) bool { return len(names) == 0 })
	data, _ := json.Marshal(imports) // only strings
	s[importsKey] = string(data)
	if len(imports) == 0 {
		delete(s, importsKey)
	}
}

// filesOf returns the env files for which a variable was imported.
func filesOf(imports map[string][]string, name string) (files []string) {
	for _, file := range slices.Sorted(maps.Keys(imports)) {
		if slices.Contains(imports[file], name) {
			files = append(files, file)
		}
	}
	return files
}

// For returns the variables that stand in for an env file, which is named relative to the project. DotEnv has those that belong to no other file.
func (s Stored) For(file string) map[string]string {
	imports, values := s.imports(), map[string]string{}
	for _, name := range s.Names() {
		files := filesOf(imports, name)
		if slices.Contains(files, file) || file == DotEnv && len(files) == 0 && !strings.HasPrefix(name, secretPrefix) {
			values[name] = s[name]
		}
	}
	return values
}

// Import stores the variables of an env file. It refuses to change what another imported file has, because a name has one value.
func (s Stored) Import(file string, values map[string]string) error {
	imports := s.imports()
	for _, name := range slices.Sorted(maps.Keys(values)) {
		old, had := s[name]
		files := filesOf(imports, name)
		switch {
		case slices.Contains(files, file), len(files) == 0 && file == DotEnv:
			continue
		case had && len(files) > 0 && old != values[name]:
			return fmt.Errorf("%s is stored for %s with another value, and a name has one stored value: rename it in one file, "+
				"or change it for both with `peer env set`; nothing was changed", name, files[0])
		case had && len(files) == 0: // the services with .env keep it
			imports[DotEnv] = append(imports[DotEnv], name)
		}
		imports[file] = append(imports[file], name)
	}
	maps.Copy(s, values)
	s.setImports(imports)
	return nil
}

// Unset removes a variable.
func (s Stored) Unset(name string) {
	imports := s.imports()
	for file, names := range imports {
		imports[file] = slices.DeleteFunc(names, func(other string) bool { return other == name })
	}
	delete(s, name)
	s.setImports(imports)
}

// Outdated names the URLs among the variables that would keep a password which an edit replaces. An import stores ${PASSWORD} expanded.
func (s Stored) Outdated(edit map[string]string) (lines []string) {
	for _, password := range slices.Sorted(maps.Keys(edit)) {
		if s[password] == "" || s[password] == edit[password] {
			continue
		}
		for _, name := range s.Names() {
			if _, edited := edit[name]; !edited && strings.Contains(s[name], ":"+s[password]+"@") {
				lines = append(lines, warning.Unavailable.Textf("the stored %s contains the old value of %s: set both", name, password))
			}
		}
	}
	return lines
}

// CheckName returns why a key cannot be in the Secret. An invalid name is not repeated, because it may be a misplaced value.
func CheckName(name string) error {
	switch {
	case len(validation.IsConfigMapKey(name)) > 0:
		return errors.New("the name of a variable must have only letters, digits, '_', '.' and '-'")
	case strings.HasPrefix(name, ComposePrefix):
		return fmt.Errorf("%s cannot be stored, because COMPOSE_ variables select the project before its variables are read: "+
			"use the key `name`, -f or --profile instead", name)
	}
	return nil
}

// Check returns all reasons for which variables cannot be stored.
func Check(values map[string]string) error {
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(values)) {
		err := CheckName(name)
		switch {
		case err != nil:
			problems = append(problems, err)
		case name == importsKey:
			problems = append(problems, fmt.Errorf("the name %s is reserved", name))
		case strings.ContainsRune(values[name], 0) && !strings.HasPrefix(name, secretPrefix):
			problems = append(problems, fmt.Errorf("the value of %s has a NUL character, which no process can be given", name))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w; nothing was changed", errors.Join(problems...))
}

// Unused is the warning about stored variables that no service gets.
func Unused(names []string) string {
	return warning.Ignored.Textf("no service gets the stored %s", strings.Join(names, ", "))
}

// Contradicted is the warning about stored variables for which a service gets the value of an env file.
func Contradicted(service, file string, names []string) string {
	return warning.Surprise.Textf("service %s gets %s from %s, and not the stored value; after `peer env import %[3]s`, stored variables replace "+
		"that file's", service, strings.Join(names, ", "), file)
}
