package up

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/textfile"
	"shoal/internal/warning"
	"shoal/peer/apps/release/variables"
	"shoal/peer/wire/releaseapi"
)

// EnvCommands is `peer env`.
type EnvCommands struct {
	List   EnvListCommand   `cmd:"" default:"withargs" help:"List the stored variables (the default)."`
	Import EnvImportCommand `cmd:"" help:"Store the variables of an env file, or the file of a secret."`
	Set    EnvSetCommand    `cmd:"" help:"Store variables, and with --deploy apply them."`
	Unset  EnvUnsetCommand  `cmd:"" help:"Remove stored variables."`
	Reset  EnvResetCommand  `cmd:"" help:"Give stored variables their deployed values back."`
}

// Help returns the details of the help.
func (*EnvCommands) Help() string {
	return "Stored variables override the shell and .env, so a fresh clone deploys the same values. A change takes effect with the next `peer up`, " +
		"or with `peer env set --deploy`.\n\n\tpeer env import .env\n\tpeer env list --stage staging"
}

// EnvFlags select the stored variables of a project.
type EnvFlags struct {
	File        []string `short:"f" sep:"none" placeholder:"FILE" help:"A Compose file. Repeatable."`
	ProjectName string   `short:"p" placeholder:"NAME" help:"The project's name. Default: from the Compose file, or the directory."`
	Namespace   string   `short:"n" placeholder:"NAME" help:"The namespace. Default: the project's name."`
	Stage       *string  `placeholder:"NAME" help:"The variables of a stage. The stage preview has those of all previews."`
	Allow       []string `enum:"interrupt-job,other-origin" placeholder:"RISK" help:"Accept a risk: ${enum}."`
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
	secret, err := s.readSecret(ctx, s.secret)
	if err != nil {
		return err
	}
	stored, values := variables.Read(secret.Data), map[string]string{}
	names := stored.Names()
	for _, name := range names {
		values[name] = stored[name]
	}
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

// EnvSetCommand is `peer env set`.
type EnvSetCommand struct {
	EnvFlags
	Variables []string      `arg:"" optional:"" name:"variable" help:"NAME=VALUE, or one NAME whose value is piped in or asked for."`
	Deploy    bool          `help:"Apply the stored variables now, with the deployed images and files. A failure is rolled back."`
	Timeout   time.Duration `default:"10m" help:"With --deploy: how long the workloads have to become ready."`
	stdio.Consent
}

// Help returns the details of the help.
func (*EnvSetCommand) Help() string {
	return "Values are stored as they are, without interpolation. NAME alone keeps the value out of the shell's history. --deploy needs no " +
		"checkout and builds nothing.\n\n\tpeer env set LOG_LEVEL=debug\n\tpeer env set API_KEY\n\tpeer env set -p shop DB_PASSWORD --deploy"
}

// Validate is called by kong.
func (c *EnvSetCommand) Validate() error {
	switch {
	case len(c.Variables) == 0 && !c.Deploy:
		return errors.New("name a variable, or deploy the stored ones with --deploy")
	case c.Timeout < time.Second:
		return fmt.Errorf("--timeout %s: use 1s or more", c.Timeout)
	}
	return nil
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
		given[name] = value
		if !has {
			asked = name
		}
	}
	if err := variables.Check(given); err != nil {
		return err
	}
	s, err := c.open(ctx, source)
	if err == nil && asked != "" {
		given[asked], err = readValue(ctx, asked, std)
	}
	if err != nil {
		return err
	}
	s.flags.Consent = c.Consent
	if c.Deploy {
		return s.deploy(ctx, std, given, c.Timeout)
	}
	return s.change(ctx, std, func(values variables.Stored) error {
		for _, line := range values.Outdated(given) {
			warning.Relayed.Printf(std.Err, "%s", stdio.Plain(line))
		}
		maps.Copy(values, given)
		return variables.Check(given)
	})
}

// readValue drops the line end that echo adds. A value of several lines, such as a private key, keeps it.
func readValue(ctx context.Context, name string, std stdio.Streams) (value string, err error) {
	if file, is := std.In.(*os.File); is && stdio.IsTerminal(file) {
		fmt.Fprintf(std.Err, "Value of %s: ", name)
		value, err = stdio.ReadPassword(ctx, file)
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
	return s.change(ctx, std, func(values variables.Stored) error {
		for _, name := range c.Names {
			if _, has := values[name]; !has {
				warning.Ignored.Printf(std.Err, "%s is not stored", stdio.Plain(name))
			}
			values.Unset(name)
		}
		return nil
	})
}

// EnvResetCommand is `peer env reset`.
type EnvResetCommand struct {
	EnvFlags
	Names []string `arg:"" name:"name" help:"The variables whose stored values are discarded."`
}

// Help returns the details of the help.
func (*EnvResetCommand) Help() string { return "\tpeer env reset DB_PASSWORD" }

// Destroys makes an empty flag an error.
func (*EnvResetCommand) Destroys() bool { return true }

// Run has the cluster reset the variables: only it can tell the deployed values.
func (c *EnvResetCommand) Run(ctx context.Context, source *connect.Source, std stdio.Streams) error {
	if slices.ContainsFunc(c.Names, func(name string) bool { return name == "" || strings.Contains(name, "=") }) {
		return errors.New("write only the names of the variables; nothing was changed")
	}
	s, err := c.open(ctx, source)
	if err != nil {
		return err
	}
	if s.stage == load.Preview {
		return errors.New("each preview has deployed values of its own: use `peer env set`; nothing was changed")
	}
	if err := s.checkOrigin(ctx, std); err != nil {
		return err
	}
	request := releaseapi.Request{Variables: &releaseapi.VariablesRequest{Reset: c.Names}}
	result, err := s.releases.Commit(ctx, s.release, request, &releaseapi.Result{})
	if err != nil {
		return s.stage.InError(err)
	}
	_, err = fmt.Fprintln(std.Out, stdio.Plain(result.Summary))
	return err
}
