package up

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
)

// EnvImportCommand is `peer env import`.
type EnvImportCommand struct {
	EnvFlags
	Path *string `arg:"" optional:"" name:"env-file" help:"The file, or - for the standard input. Default: .env, or .env.STAGE."`
	As   string  `placeholder:"FILE" help:"The env file or secret file of the project that it stands in for. Default: itself, or else .env."`
	stdio.Consent
}

// Help returns the details of the help.
func (*EnvImportCommand) Help() string {
	return "Reads an env file as Compose does. Asks before it replaces a stored value. Stored variables that the file lacks stay. " +
		"The file of a Compose secret is stored as it is.\n\n" +
		"\tpeer env import .env\n\tpeer env import --stage staging .env.staging\n\tpeer env import --stage staging test.env --as db.env"
}

// Destroys makes an empty flag an error.
func (*EnvImportCommand) Destroys() bool { return true }

// Run stores all variables of the file, or none.
func (c *EnvImportCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	s, err := c.open(ctx, source)
	if err != nil {
		return err
	}
	name := filepath.Join(s.id.Dir, strings.TrimSuffix(".env."+string(s.stage), "."))
	if c.Path != nil {
		name = *c.Path
	}
	role, err := c.roleOf(ctx, s, name)
	if err != nil {
		return err
	}
	imported, err := s.readImport(name, role, std)
	if err != nil {
		return err
	}
	s.flags.Consent = c.Consent
	return s.change(ctx, std, func(values variables.Stored) error {
		var replaced []string
		for _, key := range slices.Sorted(maps.Keys(imported)) {
			if old, had := values[key]; had && old != imported[key] {
				replaced = append(replaced, key)
			}
		}
		if role.EnvFile == "" {
			maps.Copy(values, imported)
		} else if err := values.Import(role.EnvFile, imported); err != nil {
			return err
		}
		// A checkout's .env often has the values for development.
		reason := fmt.Sprintf("%s has other values for %s than %s", name, strings.Join(replaced, ", "), s)
		switch {
		case len(replaced) == 0 || c.Yes || c.DryRun:
			return nil
		case !c.MayAsk(std):
			return fmt.Errorf("%s: replace those with --yes; nothing was changed", reason)
		}
		return c.Confirm(ctx, std, reason+". Replace those?")
	})
}

// roleOf returns what the imported file stands in for. Without --as, that is .env unless the Compose files say otherwise.
func (c *EnvImportCommand) roleOf(ctx context.Context, s *variableStore, name string) (load.Role, error) {
	if c.As != "" {
		name = c.As
	}
	role := load.Role{EnvFile: variables.DotEnv}
	options, err := s.flags.LoadOptions()
	if err == nil {
		options.Stage = s.stage
		role, err = load.RoleOf(ctx, options, name)
	}
	switch {
	case c.As != "" && err != nil:
		return role, fmt.Errorf("--as needs the Compose files: %w", err)
	case c.As != "" && !role.Named:
		return role, fmt.Errorf("--as %s: no env_file and no secret of the project names that file; nothing was changed", c.As)
	}
	return role, nil
}

func (s *variableStore) readImport(name string, role load.Role, std stdio.Streams) (map[string]string, error) {
	in := std.In
	if name == "-" {
		name = "the standard input"
	} else {
		file, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		defer file.Close()
		in = file
	}
	if len(role.Secrets) > 0 {
		return readSecretFile(in, name, role.Secrets)
	}
	values, warnings, err := load.ParseEnv(in, name, os.Environ(), s.stage)
	for _, text := range warnings {
		warning.Relayed.Printf(std.Err, "%s", stdio.Plain(text))
	}
	if err != nil {
		return nil, fmt.Errorf("%w; nothing was changed", err)
	}
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if strings.HasPrefix(key, variables.ComposePrefix) {
			fmt.Fprintln(std.Err, "note:", stdio.Plain(key+" is not stored, because it configures Compose"+composeRemedies[key]))
			delete(values, key)
		}
	}
	if len(values) == 0 {
		return nil, fmt.Errorf("%s has no variables; nothing was changed", name)
	}
	return values, variables.Check(values)
}

// composeRemedies say how a checkout without the env file selects the same project.
var composeRemedies = map[string]string{
	consts.ComposeProjectName: "; other checkouts need the key `name` in the Compose file",
	consts.ComposeFilePath:    "; other checkouts need -f, and `peer up` tells them",
	consts.ComposeProfiles:    "; other checkouts need --profile, and `peer up` tells them",
}

func readSecretFile(in io.Reader, name string, secrets []string) (map[string]string, error) {
	content, err := io.ReadAll(io.LimitReader(in, compose.MaxSecretSize+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("read %s: %w", name, err)
	case len(content) == 0:
		return nil, errors.New(name + " is empty; nothing was changed")
	case len(content) > compose.MaxSecretSize:
		return nil, fmt.Errorf("%s has more than %d KiB; nothing was changed", name, compose.MaxSecretSize>>10)
	}
	values := map[string]string{}
	for _, secret := range secrets {
		values[variables.OfSecret(secret)] = string(content)
	}
	return values, variables.Check(values)
}
