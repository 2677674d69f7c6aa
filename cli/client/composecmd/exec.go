package composecmd

import (
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/podexec"
)

type execCommand struct {
	Service string   `arg:"" last:"" help:"Flags go before the service."`
	Command []string `arg:"" help:"The command and its arguments."`
	processFlags
	Detach bool `short:"d" help:"Leave the command running, and discard its output."`
	Index  int  `placeholder:"N" help:"The replica, counted from 1."`

	Privileged bool `hidden:"" refused:"a command has the privileges of its container; 'peer compose run --cap-add' gives more"`
}

// processFlags are shared by exec and run.
type processFlags struct {
	Env     []string `short:"e" sep:"none" placeholder:"NAME[=VALUE]" help:"Set a variable. Repeatable."`
	User    string   `short:"u" placeholder:"USER[:GROUP]" help:"Run as this user."`
	Workdir string   `short:"w" placeholder:"PATH" help:"Run in this directory."`
	terminalFlags
}

// variables checks the flags, and returns the values of --env. A name alone passes this shell's value, if it has one.
func (f processFlags) variables() (map[string]string, error) {
	if f.Workdir != "" && !path.IsAbs(f.Workdir) {
		return nil, fmt.Errorf("--workdir %s: the path must be absolute", f.Workdir)
	}
	env := map[string]string{}
	for _, entry := range f.Env {
		name, value, set := strings.Cut(entry, "=")
		if name == "" {
			return nil, fmt.Errorf("--env %s: write NAME=VALUE", entry)
		}
		if !set {
			value, set = os.LookupEnv(name)
		}
		if set {
			env[name] = value
		}
	}
	return env, nil
}

// Help returns the details of the help.
func (*execCommand) Help() string {
	return "Exits with the command's exit code.\n\n\tpeer compose exec db psql -U postgres\n\tpeer compose exec -T -u postgres db pg_dumpall"
}

// Run executes the command.
func (c *execCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	env, err := c.variables()
	if err != nil {
		return err
	}
	p, err := flags.openOwn(ctx, source, std)
	if err != nil {
		return err
	}
	pods, err := p.running(c.Service, c.Index)
	if err != nil {
		return err
	}
	if p.dryRun {
		p.say("Running the command in pod %s", pods[0].Name)
		return nil
	}
	s := session{out: std.Out, errOut: std.Err}
	if !c.Detach {
		s = c.session(std)
	}
	var entries []string
	for _, name := range slices.Sorted(maps.Keys(env)) {
		entries = append(entries, name+"="+env[name])
	}
	variables := strings.Join(entries, "\x00")
	request := podexec.Request{Op: podexec.Exec, User: c.User, Dir: c.Workdir, Detach: c.Detach, EnvSize: len(variables)}
	switch {
	case request == podexec.Request{Op: podexec.Exec}: // which nodes of every version support
		return p.exec(ctx, pods[0], c.Command, s)
	case variables != "" && s.in == nil:
		s.in = strings.NewReader(variables)
	case variables != "":
		s.in = io.MultiReader(strings.NewReader(variables), s.in)
	}
	return p.exec(ctx, pods[0], request.Command(c.Command...), s)
}
