package load

import (
	"path/filepath"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v3"

	"shoal/internal/textfile"
)

// extensionFiles returns Project.ExtensionFiles. compose-go merges the files without recording where a key came from, so they are read again.
func extensionFiles(details types.ConfigDetails) map[string]string {
	f := keyFiles{dir: details.WorkingDir, byKey: map[string]string{}, seen: map[string]bool{}}
	for _, file := range details.ConfigFiles {
		f.read(file.Filename, string(file.Content))
	}
	f.byKey[""] = "a file that " + f.name(details.ConfigFiles[0].Filename) + " includes or extends"
	return f.byKey
}

type keyFiles struct {
	dir   string
	byKey map[string]string
	seen  map[string]bool
}

func (f keyFiles) name(path string) string {
	if relative, err := filepath.Rel(f.dir, path); err == nil {
		return relative
	}
	return path
}

func (f keyFiles) read(path, text string) {
	f.seen[path] = true
	for decoder := yaml.NewDecoder(strings.NewReader(text)); ; {
		var document map[string]any
		if decoder.Decode(&document) != nil {
			return
		}
		includes, _ := document["include"].([]any)
		for _, entry := range includes {
			if long, is := entry.(map[string]any); is {
				entry = long["path"]
			}
			included, _ := entry.(string)
			if !filepath.IsAbs(included) {
				included = filepath.Join(filepath.Dir(path), included)
			}
			if text, err := textfile.Read(included); err == nil && !f.seen[included] { // a name with a variable is not found
				f.read(included, text)
			}
		}
		f.note("x-shoal", document, "x-shoal", path)
		for _, section := range []string{"services", "volumes", "networks"} {
			entries, _ := document[section].(map[string]any)
			for name, entry := range entries {
				fields, _ := entry.(map[string]any)
				f.note(section+"."+name+".x-shoal", fields, "x-shoal", path)
			}
		}
	}
}

// note records an entry of a mapping, and the keys below it.
func (f keyFiles) note(key string, parent map[string]any, name, path string) {
	value, set := parent[name]
	if !set {
		return
	}
	f.byKey[key] = f.name(path)
	fields, _ := value.(map[string]any)
	for below := range fields {
		f.note(key+"."+below, fields, below, path)
	}
}
