package cli

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/alecthomas/kong"
	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
	"go.yaml.in/yaml/v3"

	"shoal/internal/renamed"
	"shoal/internal/textfile"
	"shoal/internal/warning"
)

// configFile is a flag that names a file with values for the other flags. The command line takes precedence over the file.
type configFile string

// BeforeResolve is kong's hook. It reads the file after the command line has been parsed.
func (configFile) BeforeResolve(ctx *kong.Context, trace *kong.Path) error {
	path := string(ctx.FlagValue(trace.Flag).(configFile))
	entries, err := readConfig(path)
	if err != nil {
		return err
	}
	known := map[string]bool{}
	for _, group := range ctx.Selected().AllFlags(true) {
		for _, flag := range group {
			known[flag.Name] = true
		}
	}
	values := map[string]any{}
	for _, entry := range entries {
		key := strings.ToLower(entry.key)
		name := renamed.ConfigKey(key) // the file is stored data, so the keys of all releases work
		if !known[name] || name == trace.Flag.Name || name == "help" {
			return fmt.Errorf("%s, line %d: there is no flag --%s", path, entry.line, key)
		}
		if name != key {
			fmt.Fprintln(ctx.Stderr, warning.Ignored.Sentencef("%s, line %d: rename the key %s to %s", path, entry.line, key, name))
		}
		if _, twice := values[name]; twice {
			return fmt.Errorf("%s, line %d: %s is given twice", path, entry.line, name)
		}
		values[name] = entry.value
	}
	ctx.AddResolver(kong.ResolverFunc(func(_ *kong.Context, _ *kong.Path, flag *kong.Flag) (any, error) {
		return values[flag.Name], nil
	}))
	return nil
}

// entry is one top-level key of a configuration file.
type entry struct {
	key   string
	value any // a string, list or map, as kong expects from a resolver
	line  int
}

// readConfig reads a file as TOML if its extension is .toml, and as YAML otherwise.
func readConfig(path string) ([]entry, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, fmt.Errorf("configuration file: %w", err)
	}
	defer file.Close()
	text, err := textfile.ReadAll(file, 1<<20)
	if err != nil {
		return nil, fmt.Errorf("configuration file %s: %w", path, err)
	}
	var entries []entry
	if strings.EqualFold(filepath.Ext(path), ".toml") {
		entries, err = readTOML([]byte(text))
	} else if err = textfile.CheckYAML(text); err == nil {
		entries, err = readYAML([]byte(text))
	}
	if err != nil {
		return nil, fmt.Errorf("configuration file %s: %w", path, err)
	}
	return entries, nil
}

func readYAML(text []byte) ([]entry, error) {
	var document yaml.Node
	if err := yaml.Unmarshal(text, &document); err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "yaml: "))
	}
	if len(document.Content) == 0 { // empty, or comments only
		return nil, nil
	}
	mapping := document.Content[0]
	if mapping.Kind != yaml.MappingNode {
		return nil, fmt.Errorf("line %d: expected flag names with values, such as `name: web-1`", mapping.Line)
	}
	var entries []entry
	for i := 0; i+1 < len(mapping.Content); i += 2 {
		key := mapping.Content[i]
		var value any
		if err := mapping.Content[i+1].Decode(&value); err != nil {
			return nil, fmt.Errorf("line %d: %s: %w", key.Line, key.Value, err)
		}
		checked, err := flagValue(value)
		if err != nil {
			return nil, fmt.Errorf("line %d: %s %w", key.Line, key.Value, err)
		}
		entries = append(entries, entry{key: key.Value, value: checked, line: key.Line})
	}
	return entries, nil
}

func readTOML(text []byte) ([]entry, error) {
	values := map[string]any{}
	if err := toml.Unmarshal(text, &values); err != nil {
		if decode, ok := errors.AsType[*toml.DecodeError](err); ok {
			row, _ := decode.Position()
			return nil, fmt.Errorf("line %d: %w", row, err)
		}
		return nil, err
	}
	var entries []entry
	for _, key := range tomlKeys(text) {
		value, err := flagValue(values[key.key])
		if err != nil {
			return nil, fmt.Errorf("line %d: %s %w", key.line, key.key, err)
		}
		entries = append(entries, entry{key: key.key, value: value, line: key.line})
	}
	return entries, nil
}

// tomlKeys lists the top-level keys with their line numbers, which the decoder does not keep.
func tomlKeys(text []byte) []entry {
	var parser unstable.Parser
	parser.Reset(text)
	var keys []entry
	seen := map[string]bool{}
	inTable := false
	for parser.NextExpression() {
		expression := parser.Expression()
		table := expression.Kind == unstable.Table || expression.Kind == unstable.ArrayTable
		if inTable && !table {
			continue
		}
		inTable = inTable || table
		parts := expression.Key()
		if !parts.Next() {
			continue
		}
		key := parts.Node()
		if name := string(key.Data); !seen[name] {
			seen[name] = true
			keys = append(keys, entry{key: name, line: parser.Shape(key.Raw).Start.Line})
		}
	}
	return keys
}

// flagValue converts a value from the file to a type that kong accepts from a resolver: a string, a list of strings, or a map of strings.
func flagValue(value any) (any, error) {
	switch v := value.(type) {
	case nil:
		return nil, errors.New("has no value")
	case []any:
		texts := make([]any, len(v))
		for i, item := range v {
			text, err := scalar(item)
			if err != nil {
				return nil, err
			}
			texts[i] = text
		}
		return texts, nil
	case map[string]any:
		texts := map[string]any{}
		for key, item := range v {
			text, err := scalar(item)
			if err != nil {
				return nil, err
			}
			texts[key] = text
		}
		return texts, nil
	default:
		return scalar(v)
	}
}

func scalar(value any) (string, error) {
	switch value.(type) {
	case string, bool, int, int64, uint64, float64:
		return fmt.Sprint(value), nil
	}
	return "", errors.New("must be a string, a number, or a list or map of these")
}
