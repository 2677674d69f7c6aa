package load

import (
	"bytes"
	"context"
	"os"
	"regexp"
	"strings"

	"github.com/compose-spec/compose-go/v2/dotenv"
	"github.com/compose-spec/compose-go/v2/loader"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"
)

// findUses reads the Compose files again without interpolation, because compose-go does not say where it has replaced a variable.
func (v *Variables) findUses(ctx context.Context, details types.ConfigDetails) {
	details.Environment = types.Mapping{} // it would give `- NAME` its value
	var model map[string]any
	_, err := withLibrary(func() (err error) {
		model, err = loader.LoadModelWithContext(ctx, details, func(options *loader.Options) {
			options.ResolvePaths = false
			options.SkipInterpolation = true
			options.SkipValidation = true
			options.SkipNormalization = true
		})
		return err
	})
	if err == nil {
		v.addModel(model)
		return
	}
	// A variable names a file to include or extend. The project's own files remain.
	for _, file := range details.ConfigFiles {
		for decoder := yaml.NewDecoder(bytes.NewReader(file.Content)); ; {
			var document map[string]any
			if decoder.Decode(&document) != nil {
				break
			}
			v.addModel(document)
		}
	}
}

func (v *Variables) addModel(model map[string]any) {
	for key, value := range model {
		switch entries, _ := value.(map[string]any); {
		case key == "services":
			for service, definition := range entries {
				v.addService(service, definition)
			}
		case key == "secrets" || key == "configs":
			for _, definition := range entries {
				fields, _ := definition.(map[string]any)
				if name, is := fields["environment"].(string); is {
					v.uses[""] = append(v.uses[""], use{key, name})
				}
			}
			v.addReferences("", key, value)
		case key == "x-shoal" || !strings.HasPrefix(key, "x-"): // other extensions hold anchors, which count where they are used
			v.addReferences("", key, value)
		}
	}
}

func (v *Variables) addService(service string, definition any) {
	fields, _ := definition.(map[string]any)
	for key, value := range fields {
		v.addReferences(service, key, value)
	}
	build, _ := fields["build"].(map[string]any)
	for key, entries := range map[string]any{"environment": fields["environment"], "build": build["args"]} {
		list, _ := entries.([]any)
		for _, entry := range list {
			if name, is := entry.(string); is && !strings.ContainsAny(name, "=$") {
				v.uses[service] = append(v.uses[service], use{key, name})
			}
		}
		mapping, _ := entries.(map[string]any)
		for name, value := range mapping {
			if value == nil {
				v.uses[service] = append(v.uses[service], use{key, name})
			}
		}
	}
}

// reference also matches within a default, and in a part of ${NAME:-DEFAULT} that compose-go has split at the colon.
var reference = regexp.MustCompile(`\$(?:\$|\{?([A-Za-z_]\w*))`)

func (v *Variables) addReferences(service, key string, value any) {
	switch value := value.(type) {
	case string:
		for _, found := range reference.FindAllStringSubmatch(value, -1) {
			if found[1] != "" {
				v.uses[service] = append(v.uses[service], use{key, found[1]})
			}
		}
	case []any:
		for _, element := range value {
			v.addReferences(service, key, element)
		}
	case map[string]any:
		for name, element := range value {
			v.addReferences(service, key, name)
			v.addReferences(service, key, element)
		}
	}
}

// noteEnvFiles records what the env files of the services set, and which of the project's variables they refer to. Loading reports their errors.
func (v *Variables) noteEnvFiles(services types.Services) {
	for service, config := range services {
		read := map[string]string{}
		for _, file := range config.EnvFiles {
			source, own := file.Path, map[string]string{}
			if file.Format == storedEnv {
				source = FromCluster
				own = v.options.Stored
			} else if info, err := os.Stat(file.Path); err == nil {
				if v.present[source] = true; info.Mode().IsRegular() { // compose-go has emptied a pipe
					v.parseServiceFile(service, file, own, read)
				}
			}
			if v.files[service] == nil {
				v.files[service] = map[string][]string{}
			}
			v.files[service][source] = nil
			for name, value := range own {
				if read[name] = value; value != "" {
					v.files[service][source] = append(v.files[service][source], name)
				}
			}
		}
	}
}

func (v *Variables) parseServiceFile(service string, file types.EnvFile, into, earlier map[string]string) {
	data, _ := readOnce(file.Path)
	_, _ = withLibrary(func() error {
		return dotenv.ParseWithFormat(bytes.NewReader(data), file.Path, into, func(name string) (string, bool) {
			if _, own := into[name]; !own && earlier[name] == "" {
				v.uses[service] = append(v.uses[service], use{"env_file", name})
			}
			return v.values.Resolve(name)
		}, file.Format)
	})
}
