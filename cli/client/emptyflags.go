package client

import (
	"fmt"
	"io"
	"reflect"
	"slices"

	"github.com/alecthomas/kong"

	"shoal/cli/client/compose/load"
	"shoal/internal/warning"
)

// targetFlags select the cluster or the project that a command acts on.
var targetFlags = []string{"namespace", "project-name", "context", "kubeconfig", "host"}

// destroyer is a command that may delete or replace data.
type destroyer interface {
	// Destroys reports whether the command does so with its present flags.
	Destroys() bool
}

// checkEmptyFlags finds a target flag that is given but empty, as from an unset variable in a script. Such a flag selects its default, which is
// often production. That is a warning, and an error where data is at stake.
func checkEmptyFlags(command *kong.Context, warnings io.Writer) error {
	destroys := false
	if selected := command.Selected(); selected != nil && selected.Target.CanAddr() {
		d, is := selected.Target.Addr().Interface().(destroyer)
		destroys = is && d.Destroys()
	}
	for _, step := range command.Path {
		if step.Flag == nil || !slices.Contains(targetFlags, step.Flag.Name) {
			continue
		}
		if value := reflect.Indirect(step.Flag.Target); value.Kind() != reflect.String || value.String() != "" {
			continue
		}
		if destroys {
			return fmt.Errorf("--%s is empty, perhaps from an unset variable: leave it out to use its default; nothing was changed", step.Flag.Name)
		}
		warning.Surprise.Printf(warnings, "--%s is empty, perhaps from an unset variable, so its default applies", step.Flag.Name)
	}
	return nil
}

// stageOf returns the stage or the preview that a command line selects, or "".
func stageOf(command *kong.Context) load.Stage {
	for _, flag := range command.Flags() {
		if stage, is := flag.Target.Interface().(load.Stage); is && flag.Name == "stage" {
			return stage
		}
	}
	return ""
}
