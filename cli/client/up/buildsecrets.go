package up

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/internal/rules/delivery"
)

// checkWithheldFiles refuses a build that can copy a file which a stage must not get. Its image would serve the file to all its visitors.
func (s *imageSet) checkWithheldFiles(ctx context.Context, service types.ServiceConfig) error {
	var names, remedies []string
	for _, local := range s.builder.Contexts(service.Build) {
		for _, file := range s.project.Withheld {
			name, exposed := local.Exposes(file)
			if !exposed || s.isTracked(ctx, file) {
				continue
			}
			remedy := fmt.Sprintf("move %s out of %s", name, s.relative(local.Dir))
			if local.IgnoreFile != "" {
				remedy = fmt.Sprintf("add the line `%s` to %s", name, s.relative(local.IgnoreFile))
			}
			if !slices.Contains(remedies, remedy) {
				names = append(names, name)
				remedies = append(remedies, remedy)
			}
		}
	}
	if len(names) == 0 {
		return nil
	}
	return s.flags.consent(ctx, s.std, compose.RiskSharedResource, fmt.Sprintf("the build context has files of the project or of another stage, "+
		"which the Dockerfile can copy into the image (%s)", strings.Join(names, ", ")), strings.Join(remedies, "; "))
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
