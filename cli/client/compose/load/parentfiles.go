package load

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose"
	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
)

// fileUse is a local path that a service names.
type fileUse struct {
	path string
	// key is the service's key, and field that of the path in Parent.Named.
	key, field string
	// line returns a line for the stage's file that puts another path in this one's place.
	line func(name string) string
	// format is set for an env file.
	format string
}

// isSecret reports whether the key says that the file may have secrets. Configs and mounts are usually part of the repository.
func (u fileUse) isSecret() bool { return u.key == "env_file" || u.key == "secrets" }

func nameIn(project *compose.Project, file string) string {
	return cmp.Or(project.Paths[file].Name, localName(file, project.WorkingDir, false), filepath.ToSlash(file))
}

func fileUses(project *compose.Project, service types.ServiceConfig) (uses []fileUse) {
	key := "services." + service.Name + "."
	files := slices.DeleteFunc(slices.Clone(service.EnvFiles), func(f types.EnvFile) bool { return f.Format != savedEnv && f.Format != "raw" })
	for _, file := range files {
		// Compose appends a list of env files to the inherited one.
		uses = append(uses, fileUse{file.Path, "env_file", key + "env_file.path", func(name string) string {
			if name == nameIn(project, file.Path) {
				return compose.ServiceLine(service.Name, "env_file", "["+compose.QuoteValue(name)+"]")
			}
			var names []string
			for _, other := range files {
				names = append(names, compose.QuoteValue(nameIn(project, other.Path)))
			}
			i := slices.Index(files, file)
			if slices.Contains(names, compose.QuoteValue(name)) {
				names = slices.Delete(names, i, i+1)
			} else {
				names[i] = compose.QuoteValue(name)
			}
			return compose.ServiceLine(service.Name, "env_file", "!override ["+strings.Join(names, ", ")+"]")
		}, file.Format})
	}
	addObject := func(section, object, file string) {
		uses = append(uses, fileUse{path: file, key: section, field: section + "." + object + ".file", line: func(name string) string {
			return fmt.Sprintf("%s: {%s: {file: %s}}", section, object, compose.QuoteValue(name))
		}})
	}
	for _, secret := range service.Secrets {
		addObject("secrets", secret.Source, project.Secrets[secret.Source].File)
	}
	for _, config := range service.Configs {
		addObject("configs", config.Source, project.Configs[config.Source].File)
	}
	for _, mount := range service.Volumes {
		if mount.Type == types.VolumeTypeBind {
			uses = append(uses, fileUse{path: mount.Source, key: "volumes", field: key + "volumes.source", line: func(name string) string {
				return compose.MountLine(service.Name, name, mount.Target, mount.ReadOnly)
			}})
		}
	}
	return slices.DeleteFunc(uses, func(u fileUse) bool { return u.path == "" })
}

// fileClasses asks Git once about each path.
type fileClasses struct {
	dir      string
	known    map[string]delivery.Class
	warnings []string
}

// of returns delivery.Data also for a file outside the project's directory that no repository has, and if Git fails.
func (all *fileClasses) of(ctx context.Context, file string) delivery.Class {
	if class, known := all.known[file]; known {
		return class
	}
	name := filepath.Base(file)
	files, err := Classify(ctx, all.dir, filepath.Dir(file), []string{name})
	if err != nil && len(all.warnings) == 0 {
		all.warnings = append(all.warnings, warning.Incomplete.Textf("Git failed, so every file of the stage counts as untracked: %v", err))
	}
	all.known[file] = files[name].Class
	if relative, _ := filepath.Rel(all.dir, file); err != nil || files[name].Class == delivery.Unversioned && !filepath.IsLocal(relative) {
		all.known[file] = delivery.Data
	}
	return all.known[file]
}

// findSecretFiles sets p.SecretFiles, and withholds the parent's secret files that the stage has replaced.
func (o Options) findSecretFiles(ctx context.Context, p *compose.Parent, stage *compose.Project) ([]string, error) {
	l, _, err := o.loadAll(ctx) // for the names of the env files
	if err != nil {
		return nil, err
	}
	classes := &fileClasses{dir: stage.WorkingDir, known: map[string]delivery.Class{}}
	ofParent := map[string]bool{} // whether the file is a secret by its key
	for _, service := range p.Project.Services {
		for _, u := range fileUses(p.Project, service) {
			ofParent[u.path] = ofParent[u.path] || u.isSecret()
		}
	}
	used := map[string]bool{}
	for _, name := range stage.ServiceNames() {
		service := stage.Services[name]
		service.EnvFiles = l.unresolved[name].EnvFiles
		for _, u := range fileUses(stage, service) {
			used[u.path] = true
			if _, both := ofParent[u.path]; !both || slices.Contains(p.Named[u.field], u.path) {
				continue
			}
			if file, is := u.inspect(ctx, stage, service, classes); is {
				file.Own = u.line(ofStage(file.Name, p.Stage))
				file.Share = u.line(file.Name)
				p.SecretFiles = append(p.SecretFiles, file)
			}
		}
	}
	for _, file := range slices.Sorted(maps.Keys(ofParent)) {
		if _, err := os.Stat(file); err == nil && ofParent[file] && !used[file] && classes.of(ctx, file) != delivery.Tracked {
			withhold(stage, file)
		}
	}
	return classes.warnings, nil
}

// ofStage suggests a name for the stage's own file, which the pattern that ignores the parent's is likely to match.
func ofStage(name, stage string) string {
	if strings.HasPrefix(path.Base(name), dotEnv+".") {
		return strings.TrimSuffix(name, path.Base(name)) + dotEnv + "." + stage
	}
	extension := path.Ext(name)
	return strings.TrimSuffix(name, extension) + "." + stage + extension
}

// inspect reports false for a path that gives the service no secret.
func (u fileUse) inspect(ctx context.Context, stage *compose.Project, service types.ServiceConfig, classes *fileClasses) (compose.SecretFile, bool) {
	local := stage.Paths[u.path]
	file := compose.SecretFile{Service: service.Name, Key: u.key, Name: nameIn(stage, u.path)}
	if u.format == "" {
		file.Content = local.Content
		hasFiles := local.Kind == compose.File || local.Kind == compose.Directory && local.Name != "." && path.Base(local.Name) != ".."
		return file, hasFiles && (classes.of(ctx, u.path) == delivery.Data || u.isSecret() && classes.of(ctx, u.path) != delivery.Tracked)
	}
	data, _ := readOnce(u.path) // loading has reported all errors, and an optional file has no variables
	file.Variables = map[string]string{}
	_, _ = withLibrary(func() error {
		return dotenv.ParseWithFormat(bytes.NewReader(data), u.path, file.Variables, stage.Environment.Resolve, u.format)
	})
	maps.DeleteFunc(file.Variables, func(_, value string) bool { return value == "" })
	names := slices.Sorted(maps.Keys(file.Variables))
	for _, name := range names {
		if value := service.Environment[name]; value != nil && *value == file.Variables[name] {
			file.Inherited = append(file.Inherited, name)
		}
		// One equal log level proves nothing.
		if isConfidential(name, file.Variables[name]) {
			file.Proofs = append(file.Proofs, []string{name})
		}
	}
	if len(file.Inherited) == 0 {
		return file, false
	}
	file.Harmless = !slices.ContainsFunc(file.Inherited, func(name string) bool { return isConfidential(name, file.Variables[name]) })
	if classes.of(ctx, u.path) == delivery.Data {
		file.Proofs = append(file.Proofs, names)
	}
	return file, classes.of(ctx, u.path) != delivery.Tracked
}

// withholdEnvFiles keeps the env files of the parent and of the other stages out of the directories that a stage copies, with their link targets.
func (o Options) withholdEnvFiles(stage *compose.Project) {
	if o.ModelOnly {
		return
	}
	own, _ := filepath.EvalSymlinks(o.defaultEnvFile(stage.WorkingDir)) // the stage may have no such file
	entries, _ := os.ReadDir(stage.WorkingDir)                          // an unreadable directory cannot be copied
	for _, entry := range entries {
		name, isOther := strings.CutPrefix(entry.Name(), dotEnv+".")
		isOther = isOther && Stage(name) != o.Stage && len(stageFiles(stage.ComposeFiles[0], Stage(name))) > 0
		if entry.IsDir() || entry.Name() != dotEnv && !isOther {
			continue
		}
		file := filepath.Join(stage.WorkingDir, entry.Name())
		withhold(stage, file)
		if target, err := filepath.EvalSymlinks(file); err == nil && target != own {
			withhold(stage, target)
		}
	}
}

// withhold records a file in Project.Withheld, and leaves it out of all directories that contain it, also of those that are mounted through a link.
func withhold(project *compose.Project, file string) {
	dir, err := filepath.EvalSymlinks(filepath.Dir(file))
	if err != nil {
		return
	}
	file = filepath.Join(dir, filepath.Base(file))
	project.Withheld = append(project.Withheld, file)
	for source, local := range project.Paths {
		root, _ := filepath.EvalSymlinks(source) // "" contains nothing
		relative, err := filepath.Rel(root, file)
		name := filepath.ToSlash(relative)
		if err == nil && local.IsDir && filepath.IsLocal(relative) && !local.Omits(name) {
			local.Withheld = append(local.Withheld, name)
			project.Paths[source] = local
		}
	}
}
