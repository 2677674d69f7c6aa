// Package load reads a Compose project with compose-go, and inspects the local files that the project names.
package load

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"shoal/cli/client/compose"
	"shoal/internal/textfile"
)

// ErrNoFile is returned if neither the directory nor a parent has a Compose file.
var ErrNoFile = errors.New("no compose.yaml or docker-compose.yml was found here or in a parent directory: " +
	"name a Compose file or a directory of manifests with -f")

// Options select a project, as the flags of `docker compose` do.
type Options struct {
	// Files are merged in order. Without files, COMPOSE_FILE applies, or the search begins in Dir.
	Files []string
	Dir   string
	// Name replaces COMPOSE_PROJECT_NAME, the file's name key and the directory's name, which apply in this order.
	Name string
	// EnvFiles replace .env.
	EnvFiles []string
	Profiles []string
	// Enable lists services whose profiles also apply.
	Enable []string
	// Skip lists services to leave out.
	Skip []string
	// WorkingDir replaces the first file's directory as the base of relative paths.
	WorkingDir string
	// ModelOnly reads none of the files that the services name.
	ModelOnly bool
	// Environ is the shell's environment, as "NAME=VALUE".
	Environ []string
}

// HasFile reports whether a directory has a Compose file with one of the default names.
func HasFile(dir string) bool {
	return slices.ContainsFunc(cli.DefaultFileNames, func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	})
}

// Project loads a project. The warnings, for example about unset variables, are also returned with an error.
func Project(ctx context.Context, o Options) (project *compose.Project, warnings []string, err error) {
	warnings, err = withLibrary(func() error {
		project, err = o.load(ctx)
		return err
	})
	return project, warnings, err
}

// Name returns the name of a project. It needs none of the files that the services name.
func Name(ctx context.Context, o Options) (name string, err error) {
	_, err = withLibrary(func() error {
		_, model, err := o.model(ctx)
		name, _ = model["name"].(string)
		return err
	})
	return name, err
}

func (o Options) load(ctx context.Context) (*compose.Project, error) {
	details, model, err := o.model(ctx)
	if err != nil {
		return nil, err
	}
	unmapped, relative := compose.UnmappedKeys(model), relativeSources(model, details.WorkingDir)
	if err := paths.ResolveRelativePaths(model, details.WorkingDir, nil); err != nil {
		return nil, err
	}
	profiles := o.Profiles
	if len(profiles) == 0 {
		profiles = strings.FieldsFunc(details.Environment[consts.ComposeProfiles], func(r rune) bool { return r == ',' || r == ' ' })
	}
	if profiles, err = withProfilesOf(profiles, model, o.Enable); err != nil {
		return nil, err
	}
	options := loader.ToOptions(&details, []func(*loader.Options){loader.WithProfiles(profiles)})
	options.SetProjectName(model["name"].(string), true)
	options.SkipResolveEnvironment, options.SkipResolveLabels = true, true // a skipped service's files need not exist
	dependencies, err := takeDependencies(model)
	if err != nil {
		return nil, err
	}
	project, err := loader.ModelToProject(model, options, details)
	if err == nil {
		err = restoreDependencies(project, dependencies)
	}
	if err != nil {
		return nil, err
	}
	if err := checkProfiles(project, profiles); err != nil && len(o.Profiles) > 0 {
		return nil, fmt.Errorf("--profile: %w", err)
	} else if err != nil { // the variable may be meant for several projects
		logrus.Warnf("%s: %v", consts.ComposeProfiles, err)
	}
	for _, name := range o.Skip {
		if all := project.AllServices(); all[name].Name == "" {
			return nil, fmt.Errorf("--skip %s: the services are %s", name, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
		}
	}
	if o.ModelOnly {
		return &compose.Project{Project: project}, nil
	}
	for _, service := range project.Services {
		for i, file := range service.EnvFiles {
			service.EnvFiles[i].Format = cmp.Or(file.Format, savedEnv)
		}
	}
	project = project.WithServicesDisabled(o.Skip...)
	proxies := compose.ReplacedProxies(project)
	if project, err = project.WithServicesDisabled(proxies...).WithoutUnnecessaryResources().WithServicesEnvironmentResolved(true); err != nil {
		return nil, err
	}
	if project, err = project.WithServicesLabelsResolved(true); err != nil {
		return nil, err
	}
	for _, file := range details.ConfigFiles {
		project.ComposeFiles = append(project.ComposeFiles, file.Filename)
	}
	home, _ := os.UserHomeDir() // without one, no path is below it
	return &compose.Project{
		Project: project, Unmapped: unmapped, Paths: inspectPaths(project, relative), Home: home, Owners: owners(project), Proxies: proxies,
		Certificates: certificates(project, relative), ExtensionFiles: extensionFiles(details),
	}, nil
}

// withProfilesOf adds the profiles of services, as Docker does for those on the command line.
func withProfilesOf(profiles []string, model map[string]any, names []string) ([]string, error) {
	services, _ := model["services"].(map[string]any)
	for _, name := range names {
		service, found := services[name].(map[string]any)
		if !found {
			return nil, compose.NoSuchService(name, slices.Collect(maps.Keys(services)))
		}
		own, _ := service["profiles"].([]any)
		for _, profile := range own {
			profiles = append(slices.Clip(profiles), fmt.Sprint(profile))
		}
	}
	return profiles, nil
}

// checkProfiles finds a profile that no service has. A mistyped one would prune the services of the intended one.
func checkProfiles(project *types.Project, profiles []string) error {
	var known []string
	for _, service := range project.AllServices() {
		known = append(known, service.Profiles...)
	}
	slices.Sort(known)
	for _, name := range profiles {
		if name != "*" && name != "" && !slices.Contains(known, name) {
			return fmt.Errorf("no service has the profile %s; the profiles are: %s", name, cmp.Or(strings.Join(slices.Compact(known), ", "), "none"))
		}
	}
	return nil
}

// model returns the merged files, with paths as they are written.
func (o Options) model(ctx context.Context) (types.ConfigDetails, map[string]any, error) {
	details, err := o.find()
	if err != nil {
		return details, nil, err
	}
	for i, file := range details.ConfigFiles {
		text, err := textfile.Read(file.Filename)
		if err != nil {
			return details, nil, err
		}
		if err := textfile.CheckYAML(text); err != nil {
			return details, nil, fmt.Errorf("%s, %w", file.Filename, err)
		}
		if err := checkDepth(file.Filename, text); err != nil {
			return details, nil, err
		}
		details.ConfigFiles[i].Content = append([]byte{}, text...)
	}
	model, err := loader.LoadModelWithContext(ctx, details, func(options *loader.Options) {
		options.ResolvePaths = false
		options.Interpolate.Substitute = (&expansion{of: "the Compose files"}).substitute
		options.Listeners = append(options.Listeners, func(event string, metadata map[string]any) {
			if files, _ := metadata["path"].(types.StringList); event == "include" && len(files) > 0 {
				if err := checkIncluded(details, files[0]); err != nil {
					panic(refusal{err})
				}
			}
		})
		name := cmp.Or(o.Name, details.Environment[consts.ComposeProjectName])
		options.SetProjectName(cmp.Or(name, loader.NormalizeProjectName(filepath.Base(details.WorkingDir))), name != "")
	})
	return details, model, explainUnknownKey(err)
}

// checkIncluded applies the limits to an included file and to the .env beside it, which compose-go reads itself. It also refuses a .env that
// compose-go would misread.
func checkIncluded(details types.ConfigDetails, included string) error {
	if !filepath.IsAbs(included) {
		included = filepath.Join(details.WorkingDir, included)
	}
	text, _ := textfile.Read(included) // compose-go reports the error
	if err := checkDepth(included, text); err != nil {
		return err
	}
	name := filepath.Join(filepath.Dir(included), ".env")
	data, _ := os.ReadFile(name) // it is optional
	if strings.ContainsAny(strings.ReplaceAll(string(data), "\r\n", "\n"), "\r\x00") {
		return fmt.Errorf("%s belongs to an included file: save it as UTF-8, with LF or CRLF line endings", name)
	}
	return parseEnv(bytes.NewReader(data), name, map[string]string{}, details.Environment.Resolve)
}

// find locates the files and reads the environment. As in Docker, .env in the current directory can name the files, and .env beside the
// first file adds to it.
func (o Options) find() (types.ConfigDetails, error) {
	details := types.ConfigDetails{Environment: types.NewMapping(o.Environ)}
	dir, err := filepath.Abs(o.Dir)
	if len(o.Files) == 0 && o.WorkingDir != "" {
		dir, err = filepath.Abs(o.WorkingDir)
	}
	if err != nil {
		return details, err
	}
	files := o.Files
	if len(files) == 0 {
		if err := o.readEnv(details.Environment, dir); err != nil {
			return details, err
		}
		if files, err = defaultFiles(details.Environment, dir); err != nil {
			return details, err
		}
	}
	for _, file := range files {
		if !filepath.IsAbs(file) {
			file = filepath.Join(dir, file)
		}
		details.ConfigFiles = append(details.ConfigFiles, types.ConfigFile{Filename: file})
	}
	if details.WorkingDir, err = filepath.Abs(cmp.Or(o.WorkingDir, filepath.Dir(details.ConfigFiles[0].Filename))); err != nil {
		return details, err
	}
	return details, o.readEnv(details.Environment, details.WorkingDir)
}

func defaultFiles(env types.Mapping, dir string) ([]string, error) {
	if list := env[consts.ComposeFilePath]; list != "" {
		return strings.Split(list, cmp.Or(env[consts.ComposePathSeparator], string(os.PathListSeparator))), nil
	}
	options, err := cli.NewProjectOptions(nil, cli.WithWorkingDirectory(dir), cli.WithDefaultConfigPath)
	if err != nil {
		return nil, err
	}
	if len(options.ConfigPaths) == 0 {
		return nil, ErrNoFile
	}
	return options.ConfigPaths, nil
}

// EnvFiles returns the variables of env files. A later file overrides an earlier one.
func EnvFiles(names []string) (map[string]string, error) {
	env := types.Mapping{}
	if len(names) == 0 {
		return env, nil
	}
	return env, Options{EnvFiles: names}.readEnv(env, "")
}

// readEnv adds the variables of the env files that env does not have yet.
func (o Options) readEnv(env types.Mapping, dir string) error {
	files := o.EnvFiles
	// A directory of that name is a Python environment.
	if info, err := os.Stat(filepath.Join(dir, ".env")); len(files) == 0 && err == nil && !info.IsDir() {
		files = []string{filepath.Join(dir, ".env")}
	}
	read := types.Mapping{}
	for _, name := range files {
		file, err := os.Open(name)
		if err != nil {
			return err
		}
		err = parseEnv(file, name, read, func(key string) (string, bool) {
			if value, set := env[key]; set {
				return value, true
			}
			return read.Resolve(key)
		})
		if err = errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	env.Merge(read)
	return nil
}
