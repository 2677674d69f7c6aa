package up

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/util/retry"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/peer/ops/release/releaseapi"
)

// variableStore is the Secret with the variables of a project, a stage, or a project's previews.
type variableStore struct {
	*target
	flags  Project
	stage  load.Stage
	secret string
}

func (f *EnvFlags) open(ctx context.Context, source *connect.Source) (*variableStore, error) {
	s := &variableStore{flags: Project{File: f.File, ProjectName: f.ProjectName, Namespace: f.Namespace, Allow: f.Allow, Flags: f.Flags}}
	if f.Stage != nil && load.Stage(*f.Stage) != load.Preview {
		if err := s.flags.Stage.Set(*f.Stage); err != nil {
			return nil, fmt.Errorf("--stage: %w", err)
		}
	}
	id, _, err := s.flags.identify(ctx, source)
	if err == nil {
		s.target, err = s.flags.connectTo(ctx, source, id, "")
	}
	if err != nil {
		return nil, err
	}
	s.secret = releaseapi.VariablesSecret(s.release)
	if f.Stage != nil {
		s.stage = load.Stage(*f.Stage)
	}
	if s.stage == load.Preview {
		s.secret = releaseapi.PreviewVariablesSecret(s.release)
	}
	return s, nil
}

func (s *variableStore) String() string {
	if s.stage == load.Preview {
		return "the previews of " + s.target.String()
	}
	return s.target.String()
}

// read returns a Secret without a resource version if there is none.
func (s *variableStore) read(ctx context.Context) (*corev1.Secret, error) {
	secret, err := s.api.CoreV1().Secrets(s.namespace).Get(ctx, s.secret, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		return &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: s.secret}}, nil
	}
	return secret, err
}

// change applies an edit to the variables, again if somebody else has changed them meanwhile. The Secret outlasts its last variable: a Secret
// that is missing altogether counts as lost.
func (s *variableStore) change(ctx context.Context, std stdio.Streams, edit func(values map[string]string) error) error {
	if s.id.Dir != "" {
		if err := s.flags.checkOrigin(ctx, std, s.target, namedProject(s.id)); err != nil {
			return err
		}
	}
	var before, after map[string]string
	raced := func(err error) bool { return apierrors.IsConflict(err) || apierrors.IsAlreadyExists(err) }
	err := retry.OnError(retry.DefaultBackoff, raced, func() error {
		secret, err := s.read(ctx)
		if err != nil {
			return err
		}
		before = valuesOf(secret)
		after = maps.Clone(before)
		if err := edit(after); err != nil || maps.Equal(before, after) || s.flags.DryRun {
			return err
		}
		return s.write(ctx, secret, after)
	})
	if err != nil {
		return err
	}
	if maps.Equal(before, after) {
		fmt.Fprintf(std.Out, "No changes to the variables of %s.\n", s)
		return nil
	}
	fmt.Fprintf(std.Out, "Variables of %s:\n", s)
	printVariableChanges(std.Out, before, after)
	switch {
	case s.flags.DryRun:
		fmt.Fprintln(std.Out, "Nothing was changed.")
	case s.stage == "":
		fmt.Fprintln(std.Out, "The next `peer up` deploys them.")
	case s.stage == load.Preview:
		fmt.Fprintln(std.Out, "Each preview gets them with its next deployment.")
	default:
		fmt.Fprintf(std.Out, "The next `peer up --stage %s` deploys them.\n", s.stage)
	}
	return nil
}

func (s *variableStore) write(ctx context.Context, secret *corev1.Secret, values map[string]string) (err error) {
	secret.Data = map[string][]byte{}
	for name, value := range values {
		secret.Data[name] = []byte(value)
	}
	if s.missing {
		if err := s.createNamespace(ctx); err != nil {
			return err
		}
	}
	if secret.ResourceVersion == "" {
		_, err = s.api.CoreV1().Secrets(s.namespace).Create(ctx, secret, metav1.CreateOptions{})
	} else {
		_, err = s.api.CoreV1().Secrets(s.namespace).Update(ctx, secret, metav1.UpdateOptions{})
	}
	return err
}

func printVariableChanges(out io.Writer, before, after map[string]string) {
	all := maps.Clone(before)
	maps.Copy(all, after)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		old, had := before[name]
		switch value, has := after[name]; {
		case !had:
			fmt.Fprintln(out, "  added  ", name)
		case !has:
			fmt.Fprintln(out, "  removed", name)
		case value != old:
			fmt.Fprintln(out, "  changed", name)
		}
	}
}

// namedProject stands for a project whose files were not loaded.
func namedProject(id load.Identity) *compose.Project {
	return &compose.Project{Project: &types.Project{Name: id.Name, WorkingDir: id.Dir}}
}

// checkStorable returns all reasons for which variables cannot be stored.
func checkStorable(values map[string]string) error {
	var problems []error
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if err := load.CheckStoredName(name); err != nil {
			problems = append(problems, err)
		} else if strings.ContainsRune(values[name], 0) {
			problems = append(problems, fmt.Errorf("the value of %s has a NUL character, which no process can be given", name))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w; nothing was changed", errors.Join(problems...))
}
