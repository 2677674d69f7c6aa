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
	"unicode"

	"github.com/compose-spec/compose-go/v2/cli"
	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/paths"
	"github.com/compose-spec/compose-go/v2/types"
	"github.com/sirupsen/logrus"

	"shoal/cli/client/compose"
	"shoal/internal/textfile"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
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
	// Stage adds its Compose file and its suffix to the name, and has an env file of its own instead of .env.
	Stage Stage
	// Preview has the cluster's facts for the preview that Stage selects. Without them, its hostnames are below OfflineDomain.
	Preview *compose.Preview
	// Stored are the variables from the cluster, which override all others. It is nil if the cluster has no Secret for them.
	Stored variables.Stored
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
func Project(ctx context.Context, o Options) (*compose.Project, []string, error) {
	l, warnings, err := o.loadAll(ctx)
	return l.project, warnings, err
}

// WithVariables is Project, and also says which variables the services use.
func WithVariables(ctx context.Context, o Options) (*compose.Project, *Variables, []string, error) {
	l, warnings, err := o.loadAll(ctx)
	if err != nil {
		return nil, nil, warnings, err
	}
	l.variables.project = l.project.Project
	l.variables.values[consts.ComposeProjectName] = l.project.Name // compose-go always sets it
	l.variables.sources[consts.ComposeProjectName] = FromShell
	l.variables.proxies = l.project.Proxies
	l.variables.noteEnvFiles(l.unresolved)
	l.variables.noteSelection(ctx, o)
	return l.project, l.variables, warnings, nil
}

// Check returns a mistake that keeps the Compose files from being merged. Variables that are not set are no mistake.
func Check(ctx context.Context, o Options) error {
	o, err := o.pinned()
	if err != nil {
		return err
	}
	v := newVariables(o)
	warnings, err := withLibrary(func() error {
		_, _, err := o.model(ctx, v)
		return err
	})
	if LacksVariables(err, warnings) {
		return nil
	}
	return v.RedactError(err)
}

// pinned returns options that keep the project's name, which neither a stage's files nor the stored variables may change.
func (o Options) pinned() (Options, error) {
	if o.Stage == "" && len(o.Stored) == 0 {
		return o, nil
	}
	id, err := Identify(o)
	o.Name = id.Name
	if o.Stage != "" {
		o.Files = id.Files
	}
	return o.asPreview(), err
}

// loaded is a project, and what it was loaded from.
type loaded struct {
	project   *compose.Project
	variables *Variables
	details   types.ConfigDetails
	// unresolved are all services, with their env files.
	unresolved types.Services
}

func (o Options) loadAll(ctx context.Context) (l loaded, warnings []string, err error) {
	for name := range o.Stored {
		if err := variables.CheckName(name); err != nil {
			return l, nil, fmt.Errorf("%w; `peer env unset` removes it", err)
		}
	}
	if o, err = o.pinned(); err != nil {
		return l, nil, err
	}
	o = o.withPreviewURLs(ctx)
	warnings, err = withLibrary(func() error {
		o = o.withPreviewReferences()
		l.variables = newVariables(o)
		l.project, err = o.load(ctx, &l)
		return err
	})
	if err == nil && !o.ModelOnly {
		l.variables.findUses(ctx, l.details)
		l.project.Confidential = l.variables.confidential()
	}
	if err == nil && o.Stage != "" {
		l.project.Preview = o.Preview
		o.withholdEnvFiles(l.project)
		if _, mounted := l.project.Paths[filepath.Join(l.project.WorkingDir, dotEnv)]; mounted {
			return loaded{}, warnings, fmt.Errorf("the project mounts .env, which stage %s must not get: mount another file in the stage's "+
				"Compose file", o.Stage)
		}
	}
	return l, warnings, l.variables.RedactError(err)
}

func (o Options) load(ctx context.Context, l *loaded) (*compose.Project, error) {
	details, model, err := o.model(ctx, l.variables)
	if err != nil {
		return nil, err
	}
	unmapped, relative := compose.UnmappedKeys(model), relativeSources(model, details.WorkingDir)
	if err := paths.ResolveRelativePaths(model, details.WorkingDir, nil); err != nil {
		return nil, err
	}
	profiles := o.Profiles
	if len(profiles) == 0 {
		profiles = splitProfiles(details.Environment[consts.ComposeProfiles])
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
		logrus.Warn(warning.Ignored.Textf("%s: %v", consts.ComposeProfiles, err))
	}
	for _, name := range o.Skip {
		if all := project.AllServices(); all[name].Name == "" {
			return nil, fmt.Errorf("--skip %s: the services are %s", name, strings.Join(slices.Sorted(maps.Keys(all)), ", "))
		}
	}
	if o.ModelOnly {
		return &compose.Project{Project: project}, nil
	}
	o.replaceEnvFiles(project, details.ConfigFiles[0].Filename)
	o.replaceSecretFiles(project)
	l.details = details
	l.unresolved = project.AllServices()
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
		Certificates: certificates(project, relative), ExtensionFiles: extensionFiles(details), Skipped: o.Skip,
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

// read returns the Compose files with their text.
func (o Options) read(v *Variables) (types.ConfigDetails, error) {
	details, err := o.find(v)
	if err != nil {
		return details, err
	}
	for i, file := range details.ConfigFiles {
		text, err := readCompose(file.Filename)
		if err != nil {
			return details, err
		}
		v.text += text
		details.ConfigFiles[i].Content = append([]byte{}, text...)
	}
	return details, nil
}

// model returns the merged files, with paths as they are written.
func (o Options) model(ctx context.Context, v *Variables) (types.ConfigDetails, map[string]any, error) {
	details, err := o.read(v)
	if err != nil {
		return details, nil, err
	}
	source := replacingURLs(details)
	var used *loader.Options
	model, err := loader.LoadModelWithContext(ctx, source, func(options *loader.Options) {
		used = options
		options.SkipNormalization = true
		options.ResolvePaths = false
		options.Interpolate.Substitute = (&expansion{of: "the Compose files"}).substitute
		options.Listeners = append(options.Listeners, func(event string, metadata map[string]any) {
			if files, _ := metadata["path"].(types.StringList); event == "include" && len(files) > 0 {
				if err := o.checkIncluded(details, files[0], v); err != nil {
					panic(refusal{err})
				}
			}
		})
		name := cmp.Or(o.Name, details.Environment[consts.ComposeProjectName])
		options.SetProjectName(cmp.Or(name, loader.NormalizeProjectName(filepath.Base(details.WorkingDir))), name != "")
	})
	if err != nil {
		return details, nil, explainUnknownKey(err)
	}
	model["name"], _ = used.GetProjectName()
	model, err = normalize(model, source.Environment)
	return details, model, err
}

// checkIncluded applies the limits to an included file and to the .env beside it, which compose-go reads itself. It also refuses a .env that
// compose-go would misread.
func (o Options) checkIncluded(details types.ConfigDetails, included string, v *Variables) error {
	if !filepath.IsAbs(included) {
		included = filepath.Join(details.WorkingDir, included)
	}
	text, _ := textfile.Read(included) // compose-go reports the error
	if err := checkDepth(included, text); err != nil {
		return err
	}
	name := filepath.Join(filepath.Dir(included), dotEnv)
	data, unreadable := os.ReadFile(name) // it is optional
	if strings.ContainsAny(strings.ReplaceAll(string(data), "\r\n", "\n"), "\r\x00") {
		return fmt.Errorf("%s belongs to an included file: save it as UTF-8, with LF or CRLF line endings", name)
	}
	own := map[string]string{}
	if err := parseEnv(bytes.NewReader(data), name, own, details.Environment.Resolve); err != nil || unreadable != nil {
		return err
	}
	ofProduction := o.Stage != "" && filepath.Dir(name) == details.WorkingDir
	v.present[name] = v.present[name] || !ofProduction
	words := strings.FieldsFunc(text, func(r rune) bool { return r != '_' && !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	templates := templatesOf(data, savedEnv, own)
	for _, key := range slices.Sorted(maps.Keys(own)) {
		switch _, set := details.Environment[key]; {
		case !ofProduction:
			v.offerLine(key, own[key], templates[key], name)
		case !set && slices.Contains(words, key):
			return fmt.Errorf("an included file always reads the .env beside it, so %s would give stage %s the value of %s from there: "+
				"set that variable for the stage", included, o.Stage, key)
		}
	}
	return nil
}

// find locates the files and reads the environment. As in Docker, .env in the current directory can name the files, and .env beside the
// first file adds to it.
func (o Options) find(v *Variables) (types.ConfigDetails, error) {
	var details types.ConfigDetails
	dir, err := filepath.Abs(o.Dir)
	if len(o.Files) == 0 && o.WorkingDir != "" {
		dir, err = filepath.Abs(o.WorkingDir)
	}
	if err != nil {
		return details, err
	}
	if current, err := os.Getwd(); err == nil { // as Compose does, for Windows and sudo
		v.offer("PWD", current, FromShell)
	}
	files := o.Files
	if len(files) == 0 {
		if err := o.readEnv(v, dir); err != nil {
			return details, err
		}
		if files, err = defaultFiles(v.values, dir); err != nil {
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
	err = o.readEnv(v, details.WorkingDir)
	details.Environment = maps.Clone(v.values)
	return details, err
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
