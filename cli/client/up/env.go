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

	"golang.org/x/term"
	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/textfile"
)

// EnvCommands is `peer env`.
type EnvCommands struct {
	List   EnvListCommand   `cmd:"" default:"withargs" help:"List the stored variables (the default)."`
	Import EnvImportCommand `cmd:"" help:"Store the variables of an env file."`
	Set    EnvSetCommand    `cmd:"" help:"Store variables."`
	Unset  EnvUnsetCommand  `cmd:"" help:"Remove stored variables."`
}

// Help returns the details of the help.
func (*EnvCommands) Help() string {
	return "Stored variables override the shell and .env, so a fresh clone deploys the same values. A change takes effect with the next `peer up`." +
		"\n\n\tpeer env import .env\n\tpeer env list --stage staging"
}

// EnvFlags select the stored variables of a project.
type EnvFlags struct {
	File        []string `short:"f" sep:"none" placeholder:"FILE" help:"A Compose file. Repeatable."`
	ProjectName string   `short:"p" placeholder:"NAME" help:"The project's name. Default: from the Compose file, or the directory."`
	Namespace   string   `short:"n" placeholder:"NAME" help:"The namespace. Default: the project's name."`
	Stage       *string  `placeholder:"NAME" help:"The variables of a stage. The stage preview has those of all previews."`
	Allow       []string `enum:"other-origin" placeholder:"RISK" help:"Accept a risk: ${enum}."`
	connect.Flags
}

// EnvListCommand is `peer env list`.
type EnvListCommand struct {
	EnvFlags
	Values bool   `help:"Also print the values, as an env file."`
	Output string `short:"o" enum:"text,json" default:"text" help:"text or json."`
}

// Help returns the details of the help.
func (*EnvListCommand) Help() string {
	return "\tpeer env list\n\tpeer env list --stage staging --values"
}

// Run prints the names of the stored variables.
func (c *EnvListCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	s, err := c.open(ctx, source)
	if err != nil {
		return err
	}
	secret, err := s.read(ctx)
	if err != nil {
		return err
	}
	values := valuesOf(secret)
	names := slices.Sorted(maps.Keys(values))
	switch {
	case c.Output == outputJSON:
		list := struct {
			Names  []string          `json:"names"`
			Values map[string]string `json:"values,omitempty"`
		}{Names: append([]string{}, names...)}
		if c.Values {
			list.Values = values
		}
		return stdio.PrintJSON(std.Out, list)
	case len(values) == 0:
		_, err = fmt.Fprintf(std.Err, "No variables are stored for %s.\n", s)
	case c.Values:
		_, err = io.WriteString(std.Out, load.FormatEnv(values))
	default:
		_, err = fmt.Fprintln(std.Out, strings.Join(names, "\n"))
	}
	return err
}

// EnvImportCommand is `peer env import`.
type EnvImportCommand struct {
	EnvFlags
	Path   *string `arg:"" optional:"" name:"env-file" help:"The file, or - for the standard input. Default: .env, or .env.STAGE."`
	Yes    bool    `short:"y" help:"Replace stored values without asking."`
	DryRun bool    `help:"Show the plan and change nothing."`
}

// Help returns the details of the help.
func (*EnvImportCommand) Help() string {
	return "Reads the file as Compose does. Stored variables that the file lacks stay.\n\n\tpeer env import .env\n" +
		"\tpeer env import --stage staging .env.staging"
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
	imported, err := readEnvFile(name, std)
	if err != nil {
		return err
	}
	s.flags.Yes = c.Yes
	s.flags.DryRun = c.DryRun
	return s.change(ctx, std, func(values map[string]string) error {
		var replaced []string
		for _, key := range slices.Sorted(maps.Keys(imported)) {
			if old, had := values[key]; had && old != imported[key] {
				replaced = append(replaced, key)
			}
		}
		maps.Copy(values, imported)
		// A checkout's .env often has the values for development.
		reason := fmt.Sprintf("%s has other values for %s than %s", name, strings.Join(replaced, ", "), s)
		switch {
		case len(replaced) == 0 || c.Yes || c.DryRun:
			return nil
		case !stdio.IsTerminal(std.In):
			return fmt.Errorf("%s: replace those with --yes; nothing was changed", reason)
		}
		return std.ConfirmContext(ctx, reason+". Replace those?")
	})
}

func readEnvFile(name string, std stdio.Streams) (map[string]string, error) {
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
	values, warnings, err := load.ParseEnv(in, name, os.Environ())
	for _, warning := range warnings {
		fmt.Fprintln(std.Err, "warning:", stdio.Plain(warning))
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%w; nothing was changed", err)
	case len(values) == 0:
		return nil, fmt.Errorf("%s has no variables; nothing was changed", name)
	}
	return values, checkStorable(values)
}

// EnvSetCommand is `peer env set`.
type EnvSetCommand struct {
	EnvFlags
	Variables []string `arg:"" name:"variable" help:"NAME=VALUE, or one NAME whose value comes from the standard input or is asked for."`
}

// Help returns the details of the help.
func (*EnvSetCommand) Help() string {
	return "Values are stored as they are, without interpolation. NAME alone keeps the value out of the shell's history.\n\n" +
		"\tpeer env set LOG_LEVEL=debug\n\tpeer env set API_KEY"
}

// Destroys makes an empty flag an error.
func (*EnvSetCommand) Destroys() bool { return true }

// Run stores all variables, or none.
func (c *EnvSetCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	given, asked := map[string]string{}, ""
	for _, word := range c.Variables {
		name, value, has := strings.Cut(word, "=")
		if !has && len(c.Variables) > 1 {
			return errors.New("write each variable as NAME=VALUE, without spaces around the =; nothing was changed")
		}
		if given[name] = value; !has {
			asked = name
		}
	}
	if err := checkStorable(given); err != nil {
		return err
	}
	s, err := c.open(ctx, source)
	if err == nil && asked != "" {
		given[asked], err = readValue(ctx, asked, std)
	}
	if err != nil {
		return err
	}
	return s.change(ctx, std, func(values map[string]string) error {
		maps.Copy(values, given)
		return checkStorable(given)
	})
}

// readValue drops the line end that echo adds. A value of several lines, such as a private key, keeps it.
func readValue(ctx context.Context, name string, std stdio.Streams) (value string, err error) {
	if file, is := std.In.(*os.File); is && stdio.IsTerminal(file) {
		fmt.Fprintf(std.Err, "Value of %s: ", name)
		value, err = readHidden(ctx, int(file.Fd()))
		fmt.Fprintln(std.Err)
	} else {
		value, err = textfile.ReadAll(std.In, corev1.MaxSecretSize)
	}
	if line := strings.TrimSuffix(value, "\n"); !strings.Contains(line, "\n") {
		value = line
	}
	switch {
	case err != nil:
		return "", fmt.Errorf("read the value of %s: %w", name, err)
	case value == "":
		return "", fmt.Errorf("the value of %s is empty: write %[1]s= if that is meant; nothing was changed", name)
	}
	return value, nil
}

// readHidden reads a line without echo. The read cannot be cancelled, so Ctrl-C only turns the echo on again.
func readHidden(ctx context.Context, terminal int) (string, error) {
	state, err := term.GetState(terminal)
	if err != nil {
		return "", err
	}
	var line []byte
	done := make(chan error, 1)
	go func() {
		var err error
		line, err = term.ReadPassword(terminal)
		done <- err
	}()
	select {
	case err := <-done:
		return string(line), err
	case <-ctx.Done():
		return "", errors.Join(errors.New("interrupted"), term.Restore(terminal, state))
	}
}

// EnvUnsetCommand is `peer env unset`.
type EnvUnsetCommand struct {
	EnvFlags
	Names []string `arg:"" name:"name" help:"The variables to remove."`
}

// Help returns the details of the help.
func (*EnvUnsetCommand) Help() string { return "\tpeer env unset LOG_LEVEL" }

// Destroys makes an empty flag an error.
func (*EnvUnsetCommand) Destroys() bool { return true }

// Run removes the variables. A name that is not stored is only a warning, so that a script can run twice.
func (c *EnvUnsetCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if slices.ContainsFunc(c.Names, func(name string) bool { return name == "" || strings.Contains(name, "=") }) {
		return errors.New("write only the names of the variables; nothing was changed")
	}
	s, err := c.open(ctx, source)
	if err != nil {
		return err
	}
	return s.change(ctx, std, func(values map[string]string) error {
		for _, name := range c.Names {
			if _, has := values[name]; !has {
				fmt.Fprintln(std.Err, "warning:", stdio.Plain(name), "is not stored")
			}
			delete(values, name)
		}
		return nil
	})
}
