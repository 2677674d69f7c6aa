// Package manifests reads files and directories of Kubernetes manifests for a release. Each object keeps its file and line.
package manifests

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"shoal/internal/manifestfile"
	"shoal/internal/textfile"
	"shoal/peer/wire/releaseapi"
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

var topLevelKind = regexp.MustCompile(`(?m)^(\{\s*)?(apiVersion|kind):|"apiVersion"\s*:`)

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

func (s *Set) addFile(file, text string) error {
	if err := textfile.CheckYAML(text); err != nil {
		return fmt.Errorf("%s, %w", file, err)
	}
	var problems []error
	for object, err := range manifestfile.Objects(text) {
		source := fmt.Sprintf("%s:%d%s", file, object.Line, object.Item)
		if err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", source, err))
			continue
		}
		if object.Kind == "Namespace" && object.APIVersion == "v1" {
			object.Namespace = object.Name
		}
		s.Namespace = cmp.Or(s.Namespace, object.Namespace)
		s.Manifests = append(s.Manifests, releaseapi.Manifest{Source: source, Object: object.JSON})
	}
	return errors.Join(problems...)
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
