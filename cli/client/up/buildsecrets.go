package up

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/delivery"
	"shoal/internal/warning"
)

// warnOfWithheldFiles names the files that a stage must not get, and that its build can copy. Only the Dockerfile decides whether the image
// has them, so this is no refusal.
func (s *imageSet) warnOfWithheldFiles(ctx context.Context, service types.ServiceConfig) {
	for _, local := range s.builder.Contexts(service.Build) {
		for _, file := range s.project.Withheld {
			name, exposed := local.Exposes(file)
			if !exposed || s.isTracked(ctx, file) {
				continue
			}
			finding := compose.Finding{
				Severity: compose.Warning, Key: "services." + service.Name + ".build",
				Message: warning.Exposure.Textf("the build context has %s, which belongs to the project or to another stage; if the Dockerfile "+
					"copies that file, the image exposes it", name),
				Remedy: "move the file out of " + s.relative(local.Dir),
			}
			if local.IgnoreFile != "" {
				finding.Remedy = fmt.Sprintf("add the line `%s` to %s", name, s.relative(local.IgnoreFile))
			}
			if !slices.Contains(s.findings, finding) { // each platform has a build
				s.findings = append(s.findings, finding)
			}
		}
	}
}

// isTracked reports whether every checkout has a file. If Git fails, no file is tracked.
func (s *imageSet) isTracked(ctx context.Context, file string) bool {
	name := filepath.Base(file)
	files, _ := load.Classify(ctx, s.project.WorkingDir, filepath.Dir(file), []string{name})
	return files[name].Class == delivery.Tracked
}

// relative returns a path as seen from the project's directory.
func (s *imageSet) relative(path string) string {
	relative, err := filepath.Rel(s.project.WorkingDir, path)
	if err != nil { // another drive
		return path
	}
	return filepath.ToSlash(relative)
}
