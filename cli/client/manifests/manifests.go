// Package manifests reads files and directories of Kubernetes manifests for a release. Each object keeps its file and line.
package manifests

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"shoal/internal/textfile"
	"shoal/peer/ops/release/releaseapi"
)

// Stdin is the name of the standard input.
const Stdin = "-"

// maxFile is far above what a release may hold.
const maxFile = 64 << 20

// Set is the manifests of one release.
type Set struct {
	Manifests []releaseapi.Manifest
	// Namespace is the first that the manifests name or define, or "". The cluster refuses a second one.
	Namespace string
}

var topLevelKind = regexp.MustCompile(`(?m)^(apiVersion|kind):|"apiVersion"\s*:`)

// IsManifest reports whether a file has Kubernetes objects, as opposed to a Compose project.
func IsManifest(file string) bool {
	text, err := textfile.Read(file)
	return err == nil && topLevelKind.MatchString(text) && !regexp.MustCompile(`(?m)^services:`).MatchString(text)
}

// Read reads files, and the .yaml, .yml and .json files in and below directories, except hidden ones. The error lists all problems.
func Read(paths []string, stdin io.Reader) (*Set, error) {
	set := &Set{}
	var problems []error
	for _, path := range paths {
		files, err := expand(path)
		problems = append(problems, err)
		for _, file := range files {
			text, err := readText(file, stdin)
			if err == nil {
				err = set.addFile(file, text)
			}
			problems = append(problems, err)
		}
	}
	if err := errors.Join(problems...); err != nil {
		return nil, err
	}
	if len(set.Manifests) == 0 {
		return nil, fmt.Errorf("%s has no manifests; `peer down` removes a release", strings.Join(paths, ", "))
	}
	return set, nil
}

// renderers have the commands that turn a directory with such a file into manifests.
var renderers = map[string]string{"kustomization.yaml": "kubectl kustomize", "kustomization.yml": "kubectl kustomize", "Chart.yaml": "helm template"}

func expand(path string) ([]string, error) {
	if info, err := os.Stat(path); path == Stdin || err != nil || !info.IsDir() {
		return []string{path}, nil
	}
	var files []string
	// DirFS follows the directory itself if it is a link.
	err := fs.WalkDir(os.DirFS(path), ".", func(name string, entry fs.DirEntry, err error) error {
		file := filepath.Join(path, name)
		switch hidden := name != "." && strings.HasPrefix(filepath.Base(name), "."); {
		case err != nil:
			return fmt.Errorf("%s: %w", path, err)
		case hidden && entry.IsDir():
			return fs.SkipDir
		case hidden || entry.IsDir():
		case renderers[entry.Name()] != "":
			return fmt.Errorf("%s must be rendered first: %s %s | peer up -f - -p NAME --yes", file, renderers[entry.Name()], filepath.Dir(file))
		case slices.Contains([]string{".json", ".yaml", ".yml"}, strings.ToLower(filepath.Ext(name))):
			files = append(files, file)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

func readText(file string, stdin io.Reader) (string, error) {
	if file != Stdin {
		return textfile.Read(file)
	}
	text, err := textfile.ReadAll(stdin, maxFile)
	if err != nil {
		return "", fmt.Errorf("the standard input %w", err)
	}
	return text, nil
}

var separator = regexp.MustCompile(`^---(\s|$)`)

func (s *Set) addFile(file, text string) error {
	if err := textfile.CheckYAML(text); err != nil {
		return fmt.Errorf("%s, %w", file, err)
	}
	if objects, lines, isJSON := splitJSON(text); isJSON {
		var problems []error
		for i, object := range objects {
			problems = append(problems, s.add(fmt.Sprintf("%s:%d", file, lines[i]), object))
		}
		return errors.Join(problems...)
	}
	var problems []error
	lines, start := strings.SplitAfter(text, "\n"), 0
	for i := range len(lines) + 1 {
		if i == len(lines) || i > start && separator.MatchString(lines[i]) {
			problems, start = append(problems, s.addDocument(file, start, lines[start:i])), i
		}
	}
	return errors.Join(problems...)
}

// splitJSON reads a sequence of JSON values, of which a YAML parser would read only the first.
func splitJSON(text string) (values []json.RawMessage, lines []int, isJSON bool) {
	decoder := json.NewDecoder(strings.NewReader(text))
	for line, counted := 1, 0; ; {
		var value json.RawMessage
		if err := decoder.Decode(&value); err != nil {
			return values, lines, errors.Is(err, io.EOF)
		}
		begin := int(decoder.InputOffset()) - len(value)
		line, counted = line+strings.Count(text[counted:begin], "\n"), begin
		values, lines = append(values, value), append(lines, line)
	}
}

// addDocument adds a YAML document that follows so many lines of its file.
func (s *Set) addDocument(file string, before int, lines []string) error {
	first := slices.IndexFunc(lines, func(line string) bool {
		line = strings.TrimSpace(strings.TrimPrefix(line, "---"))
		return line != "" && line[0] != '#' && line[0] != '%'
	})
	if first < 0 {
		return nil
	}
	// The empty lines make the parser's errors count from the start of the file.
	object, err := yaml.YAMLToJSONStrict([]byte(strings.Repeat("\n", before) + strings.Join(lines, "")))
	if err != nil {
		return fmt.Errorf("%s: %w", file, err)
	}
	return s.add(fmt.Sprintf("%s:%d", file, before+first+1), object)
}

func (s *Set) add(source string, object json.RawMessage) error {
	var header struct {
		APIVersion, Kind string
		Metadata         struct{ Name, Namespace string }
		Items            json.RawMessage
	}
	if string(object) == "null" {
		return nil
	}
	if err := json.Unmarshal(object, &header); err != nil || header.APIVersion == "" || header.Kind == "" {
		return fmt.Errorf("%s: not a Kubernetes object with apiVersion, kind and metadata.name as text", source)
	}
	var items []json.RawMessage
	if strings.HasSuffix(header.Kind, "List") && json.Unmarshal(header.Items, &items) == nil {
		var problems []error
		for i, item := range items {
			problems = append(problems, s.add(fmt.Sprintf("%s, item %d", source, i+1), item))
		}
		return errors.Join(problems...)
	}
	if header.Kind == "Namespace" && header.APIVersion == "v1" {
		header.Metadata.Namespace = header.Metadata.Name
	}
	if s.Namespace == "" {
		s.Namespace = header.Metadata.Namespace
	}
	s.Manifests = append(s.Manifests, releaseapi.Manifest{Source: source, Object: object})
	return nil
}

// genericNames say nothing about a project. Two projects with such a release name would prune each other's objects.
var genericNames = strings.Fields(`all app base config deploy deployment deployments dev dist k8s kube kubernetes manifest manifests
	overlays prod production resources staging yaml`)

// ProjectName returns the name of a file without its extension, or of a directory. A generic name, such as k8s, is prefixed with the name of
// the directory above.
func ProjectName(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	name := filepath.Base(path)
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		name = strings.TrimSuffix(name, filepath.Ext(name))
	}
	for part := name; slices.Contains(genericNames, strings.ToLower(part)); {
		path = filepath.Dir(path)
		part = filepath.Base(path)
		name = part + "-" + name
	}
	return name, nil
}
