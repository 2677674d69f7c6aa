package up

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/releases"
)

// adoptStage sets p.Stage if -n names the namespace of one of the project's stages. A namespace that has a release of the project itself, as
// from before there were stages, stays that release's.
func (p *Project) adoptStage(ctx context.Context, source *connect.Source) error {
	id, stage := p.stageOfNamespace()
	if stage == "" {
		return nil
	}
	cluster, err := p.Connect(source)
	if err != nil {
		return err
	}
	client, err := releases.New(cluster.Config, p.Namespace)
	if err != nil {
		return err
	}
	revisions, err := client.List(ctx)
	switch {
	case apierrors.IsForbidden(err): // the command reports that, with advice
		return nil
	case err != nil && !apierrors.IsNotFound(err):
		return fmt.Errorf("list the releases in namespace %s: %w", p.Namespace, err)
	}
	has := map[string]bool{}
	for _, revision := range revisions {
		has[revision.Name] = true
	}
	// Who chooses the files does without stages, unless the stage is there already.
	choosesFiles := len(p.File)+len(p.EnvFile) > 0 ||
		slices.ContainsFunc(id.Files, func(file string) bool { return strings.Contains(filepath.Base(file), "."+string(stage)+".") })
	if !has[compose.Name(id.Name)] && (has[p.Namespace] || !choosesFiles) {
		p.Stage = stage
	}
	return nil
}

// stageOfNamespace returns the stage that -n is named after, or "". Only its Compose file tells a stage from a project with a similar name.
func (p *Project) stageOfNamespace() (id load.Identity, stage load.Stage) {
	if p.Stage != "" || !strings.Contains(p.Namespace, "-") {
		return id, ""
	}
	options, err := p.composeOptions()
	if options == nil || err != nil { // the command reports mistakes in its files
		return id, ""
	}
	id, err = load.Identify(*options)
	name, isBelow := strings.CutPrefix(p.Namespace, compose.Name(id.Name)+"-")
	if err != nil || !isBelow || stage.Set(name) != nil || !id.HasStage(stage) {
		return id, ""
	}
	return id, stage
}
