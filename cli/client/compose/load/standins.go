package load

import (
	"context"
	"io"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"shoal/cli/client/compose"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// storedEnv, followed by the name of an env file, is the format of a file that stands for the stored variables of that env file.
const storedEnv = "stored:"

// nameOfEnvFile returns the name by which the stored variables know an env file.
func (o Options) nameOfEnvFile(dir, path string) string {
	name, err := filepath.Rel(dir, path)
	switch {
	case path == o.defaultEnvFile(dir):
		return dotEnv
	case err != nil:
		return filepath.ToSlash(path)
	}
	return filepath.ToSlash(name)
}

// replaceEnvFiles gives a stage its own env file wherever a service names .env, and lets the stored variables follow a file or stand in for it.
func (o Options) replaceEnvFiles(project *types.Project, anyFile string) {
	for _, services := range []types.Services{project.Services, project.DisabledServices} {
		for name, service := range services {
			var files []types.EnvFile
			for _, file := range service.EnvFiles {
				files = append(files, o.withStored(file, project.WorkingDir, anyFile)...)
			}
			service.EnvFiles = files
			services[name] = service
		}
	}
}

func (o Options) withStored(file types.EnvFile, dir, anyFile string) []types.EnvFile {
	if file.Format == "" {
		file.Format = savedEnv
	}
	name := o.nameOfEnvFile(dir, file.Path)
	values := o.Stored.For(name)
	dotenv.RegisterFormat(storedEnv+name, func(_ io.Reader, _ string, into map[string]string, _ func(string) (string, bool)) error {
		maps.Copy(into, values)
		return nil
	})
	stored := types.EnvFile{Path: anyFile, Format: storedEnv + name} // compose-go opens a file before it looks at the format
	switch {
	case name == dotEnv:
		file.Path = o.defaultEnvFile(dir)
		file.Required = file.Required && len(values) == 0 && o.Stage != Preview
	case len(values) == 0:
		return []types.EnvFile{file}
	case o.Stage != "": // the local file may be production's
		return []types.EnvFile{stored}
	default:
		file.Required = false
	}
	return []types.EnvFile{file, stored}
}

// replaceSecretFiles lets stored variables stand in for the files of secrets.
func (o Options) replaceSecretFiles(project *types.Project) {
	for name, secret := range project.Secrets {
		if content, stored := o.Stored[variables.OfSecret(name)]; stored && secret.File != "" {
			secret.File = ""
			secret.Environment = variables.OfSecret(name)
			secret.Content = content
			project.Secrets[name] = secret
		}
	}
}

// Role is what a local file is to a project.
type Role struct {
	// EnvFile is the name of the env file that the file's variables are stored for. It is empty if Secrets has names.
	EnvFile string
	// Secrets have the file as their content.
	Secrets []string
	// Named is set if the project names the file.
	Named bool
}

// RoleOf finds a file, which need not exist, among the env files and secrets of a project. Any other file stands for .env.
// The project need not load, because it may lack the variables that are about to be imported.
func RoleOf(ctx context.Context, o Options, path string) (Role, error) {
	role := Role{EnvFile: dotEnv}
	path, err := filepath.Abs(path)
	if err != nil {
		return role, err
	}
	if o, err = o.pinned(); err != nil {
		return role, err
	}
	v := newVariables(o)
	var details types.ConfigDetails
	if _, err := withLibrary(func() (err error) {
		details, err = o.read(v)
		return err
	}); err != nil {
		return role, err
	}
	v.findUses(ctx, details)
	isSame := func(written any) bool {
		name, _ := written.(string)
		_, _ = withLibrary(func() (err error) { // a path that cannot be interpolated is another one
			name, err = template.Substitute(name, v.values.Resolve)
			return err
		})
		if !filepath.IsAbs(name) {
			name = filepath.Join(details.WorkingDir, name)
		}
		return filepath.Clean(name) == path
	}
	role.Named = o.nameOfEnvFile(details.WorkingDir, path) == dotEnv
	if slices.ContainsFunc(v.envFilePaths, isSame) {
		role = Role{EnvFile: o.nameOfEnvFile(details.WorkingDir, path), Named: true}
	}
	for _, key := range slices.Sorted(maps.Keys(v.fileObjects)) {
		if name, isSecret := strings.CutPrefix(key, "secrets."); isSecret && !role.Named && isSame(v.fileObjects[key]["file"]) {
			role.Secrets = append(role.Secrets, name)
		}
	}
	if len(role.Secrets) > 0 {
		role = Role{Secrets: role.Secrets, Named: true}
	}
	return role, nil
}

// previewReference matches the variables that each preview has its own value for.
var previewReference = regexp.MustCompile(`\$\{(` + compose.PreviewVariable + `|` + compose.URLVariablePrefix + `\w+)\}`)

// withPreviewReferences resolves the references to a preview's name and URLs in the stored values, which all previews share.
func (o Options) withPreviewReferences() Options {
	if o.Preview == nil || o.Stored == nil {
		return o
	}
	own := types.NewMapping(o.Environ)
	o.Stored = maps.Clone(o.Stored)
	for _, name := range o.Stored.Names() {
		o.Stored[name] = previewReference.ReplaceAllStringFunc(o.Stored[name], func(reference string) string {
			value, set := own[strings.Trim(reference, "${}")]
			if !set {
				logrus.Warn(warning.Unavailable.Textf("the stored %s refers to %s, but no service of that name has a URL", name, reference))
				return reference
			}
			return value
		})
	}
	return o
}
