package load

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/cli/client/compose"
	"shoal/internal/rules/preview"
	"shoal/internal/textfile"
)

// Stage names a copy of a project, such as staging. The copy has a Compose file and variables of its own. "" is the project itself.
// As the value of a flag, a Stage is never empty: an unset variable in a script must not select production.
type Stage string

// Preview is the stage that previews are loaded as. Its Compose file is optional.
const Preview Stage = preview.Stage

// Set implements pflag.Value.
func (s *Stage) Set(name string) error {
	switch {
	case strings.TrimSpace(name) == "":
		return errors.New("the stage is empty, perhaps from an unset variable: name one, or leave the flag out; nothing was changed")
	case len(validation.IsDNS1123Label(name)) > 0:
		return fmt.Errorf("%q is no name of a stage: use lowercase letters, digits and '-', as in staging", name)
	case Stage(name) == Preview:
		return errors.New("the stage preview is reserved: use --preview NAME; only `peer env` takes --stage preview")
	}
	*s = Stage(name)
	return nil
}

// UnmarshalText implements encoding.TextUnmarshaler, for kong.
func (s *Stage) UnmarshalText(text []byte) error { return s.Set(string(text)) }

// String implements pflag.Value.
func (s *Stage) String() string { return string(*s) }

// Type implements pflag.Value.
func (*Stage) Type() string { return "string" }

// suggestion matches the start of a command in a message, unless flags follow that may select a project themselves.
var suggestion = regexp.MustCompile("`peer (?:compose|up)(?:`| [^-])|`peer (?:env (?:set|unset|import)|up)(?:`| [^-]| --deploy| --no-build)")

// InSuggestions adds the stage's flag to the commands that a message suggests. Without it, they would act on production.
func (s Stage) InSuggestions(message string) string {
	if s == "" {
		return message
	}
	flag := " --stage " + string(s)
	if name := s.PreviewName(); name != "" {
		flag = " --preview " + name
	}
	return suggestion.ReplaceAllStringFunc(message, func(start string) string {
		end := strings.LastIndexAny(start, "` ")
		if strings.HasPrefix(start, "`peer env") {
			return start[:end] + " --stage " + string(s.Shared()) + start[end:]
		}
		return start[:end] + flag + start[end:]
	})
}

// InError is InSuggestions for an error, which may be nil.
func (s Stage) InError(err error) error {
	if err == nil {
		return nil
	}
	return reworded(err, s.InSuggestions(err.Error()))
}

// Identity is what selects a project's release. It does not depend on the stored variables, which can be read only once the release is known.
type Identity struct {
	// Name is Base with the suffix of the stage. For a preview it is the preview's namespace.
	Name, Base string
	Stage      Stage
	// Dir is the project's directory, and Files are its Compose files, with that of the stage. Both are empty for a project without files.
	Dir   string
	Files []string
	// FromDirectory is set if nothing but the directory names the project.
	FromDirectory bool
	// Cluster is x-shoal.cluster.
	Cluster string
}

// Named returns the identity of a project without files.
func Named(base string, stage Stage) Identity {
	id := Identity{Name: base, Base: base, Stage: stage}
	if name := stage.PreviewName(); name != "" {
		id.Name = preview.Namespace(compose.Name(base), name)
	} else if stage != "" {
		id.Name += "-" + string(stage)
	}
	return id
}

// Identify reads only the keys name and x-shoal.cluster, so it needs no other variable. The name and the files are those of the project without
// its stage: all stages must agree on them.
func Identify(o Options) (id Identity, err error) {
	_, err = withLibrary(func() error {
		id, err = o.identify()
		return err
	})
	return id, err
}

func (o Options) identify() (Identity, error) {
	stage := o.Stage
	o.Stage = ""
	o.Stored = nil
	details, err := o.find(newVariables(o))
	if err != nil {
		return Identity{}, err
	}
	var files []string
	for _, file := range details.ConfigFiles {
		files = append(files, file.Filename)
	}
	own, err := stageFile(files[0], stage.Shared())
	if err != nil {
		return Identity{}, err
	}
	files = slices.Concat(files[:1], slices.DeleteFunc(files[1:], func(file string) bool { return file == own }))
	name, cluster, err := readIdentity(files)
	if err != nil {
		return Identity{}, err
	}
	if own != "" && own != files[0] {
		_, ofStage, err := readIdentity([]string{own})
		if err != nil {
			return Identity{}, err
		}
		cluster = cmp.Or(ofStage, cluster)
		files = append(files, own)
	}
	fromDirectory := cmp.Or(o.Name, details.Environment[consts.ComposeProjectName], name) == ""
	if name, err = o.projectName(details, name); err != nil {
		return Identity{}, err
	}
	id := Named(name, stage)
	id.Dir = details.WorkingDir
	id.Files = files
	id.FromDirectory = fromDirectory
	id.Cluster = cluster
	if strings.Contains(cluster, "$") {
		return id, errors.New("x-shoal.cluster takes no variables: write the cluster's name, and that of a stage's cluster in the stage's file")
	}
	return id, nil
}

// projectName follows compose-go. written is the key name.
func (o Options) projectName(details types.ConfigDetails, written string) (string, error) {
	if name := cmp.Or(o.Name, details.Environment[consts.ComposeProjectName]); name != loader.NormalizeProjectName(name) {
		return "", loader.InvalidProjectNameErr(name)
	} else if name != "" {
		return name, nil
	}
	name, err := template.Substitute(written, details.Environment.Resolve)
	if err != nil {
		return "", fmt.Errorf("error while interpolating name: %w", err)
	}
	if name = cmp.Or(loader.NormalizeProjectName(name), loader.NormalizeProjectName(filepath.Base(details.WorkingDir))); name == "" {
		return "", errors.New("project name must not be empty")
	}
	return name, nil
}

// readIdentity returns the last name and x-shoal.cluster of the files.
func readIdentity(files []string) (name, cluster string, err error) {
	for _, file := range files {
		text, err := readCompose(file)
		if err != nil {
			return "", "", err
		}
		for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
			var keys struct {
				Name  string
				Shoal struct{ Cluster string } `yaml:"x-shoal"`
			}
			// Loading the project reports a value of the wrong type.
			if err := decoder.Decode(&keys); err != nil && !errors.As(err, new(*yaml.TypeError)) {
				break
			}
			name = cmp.Or(keys.Name, name)
			cluster = cmp.Or(keys.Shoal.Cluster, cluster)
		}
	}
	return name, cluster, nil
}

func readCompose(file string) (string, error) {
	text, err := textfile.Read(file)
	if err != nil {
		return "", err
	}
	if err := textfile.CheckYAML(text); err != nil {
		return "", fmt.Errorf("%s, %w", file, err)
	}
	return text, checkDepth(file, text)
}

// HasStage reports whether the project has a Compose file for a stage.
func (id Identity) HasStage(stage Stage) bool {
	return len(id.Files) > 0 && len(stageFiles(id.Files[0], stage)) > 0
}

// stageFile returns the Compose file of a stage, or "" if the stage needs none.
func stageFile(first string, stage Stage) (string, error) {
	if stage == "" {
		return "", nil
	}
	switch found := stageFiles(first, stage); {
	case len(found) > 1:
		return "", fmt.Errorf("both %s and %s are files of stage %s: keep one", found[0], found[1], stage)
	case len(found) == 1:
		return found[0], nil
	case stage == Preview:
		return "", nil
	}
	extension := filepath.Ext(first)
	return "", fmt.Errorf("there is no stage %s, because %s.%[1]s%[3]s does not exist: check the name, or create that file with what differs, "+
		"such as the URLs", stage, strings.TrimSuffix(first, extension), extension)
}

// stageFiles returns the files beside the first Compose file that are named after a stage.
func stageFiles(first string, stage Stage) (found []string) {
	for _, stem := range []string{strings.TrimSuffix(filepath.Base(first), filepath.Ext(first)), "compose", "docker-compose"} {
		for _, extension := range []string{".yaml", ".yml", filepath.Ext(first)} {
			file := filepath.Join(filepath.Dir(first), stem+"."+string(stage)+extension)
			if _, err := os.Stat(file); err == nil && !slices.Contains(found, file) {
				found = append(found, file)
			}
		}
	}
	return found
}
