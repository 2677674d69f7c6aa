package composecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
)

type upCommand struct {
	Services      []string `arg:"" optional:"" name:"service" help:"Deploy only these services and their dependencies."`
	Detach        bool     `short:"d" help:"Accepted as in Docker. The command always returns when the services are ready."`
	Wait          bool     `help:"The same as --detach."`
	WaitTimeout   int      `placeholder:"SECONDS" help:"How long the services have to become ready. Default: 600."`
	Build         bool     `help:"Accepted as in Docker. Images are always built, unless --no-build is set."`
	NoBuild       bool     `help:"Use the images that the current release built."`
	Pull          string   `enum:"policy,missing,always,never" default:"policy" help:"With always, update images to what their tags name now."`
	NoDeps        bool     `help:"Do not deploy the dependencies of the named services."`
	ForceRecreate bool     `help:"Also restart the services that have not changed."`
	RemoveOrphans bool     `help:"Remove the services that left the Compose file."`
	Scale         []string `sep:"none" placeholder:"SERVICE=N" help:"Replace the number of replicas. Repeatable."`
	Yes           bool     `short:"y" help:"Accepted as in Docker. The command asks no question."`
	NoRollback    bool     `help:"Leave a failed release in place."`
	Output        string   `short:"o" enum:",json" default:"" placeholder:"FORMAT" help:"With json, report the revision and the URLs."`

	// As in `peer up`.
	NoRollbackFor    []string `hidden:""`
	Skip             []string `hidden:""`
	Builder          string   `hidden:""`
	WithRegistryAuth bool     `hidden:""`
	CopyImages       string   `hidden:"" enum:"auto,all,none" default:"auto"`
	InsecureRegistry []string `hidden:""`

	Timeout            string   `hidden:"" short:"t" ignored:"stop_grace_period applies; run 'peer compose stop -t' first for another limit"`
	QuietBuild         bool     `hidden:"" ignored:"the build's output goes to the standard error"`
	QuietPull          bool     `hidden:"" ignored:"the nodes pull, and print nothing"`
	Attach             []string `hidden:"" ignored:"up prints no logs; use 'peer compose logs -f'"`
	NoAttach           []string `hidden:"" ignored:"up prints no logs"`
	AttachDependencies bool     `hidden:"" ignored:"up prints no logs; use 'peer compose logs -f'"`
	NoColor            bool     `hidden:"" ignored:"up prints no logs"`
	NoLogPrefix        bool     `hidden:"" ignored:"up prints no logs"`
	Timestamps         bool     `hidden:"" ignored:"up prints no logs"`
	Menu               bool     `hidden:"" ignored:"up prints no logs"`

	AbortOnContainerExit    bool   `hidden:"" refused:"'peer compose run' waits for a command and returns its exit code"`
	AbortOnContainerFailure bool   `hidden:"" refused:"a service that fails rolls the release back"`
	ExitCodeFrom            string `hidden:"" refused:"'peer compose run' waits for a command and returns its exit code"`
	AlwaysRecreateDeps      bool   `hidden:"" refused:"name the dependencies, with --force-recreate"`
	NoRecreate              bool   `hidden:"" refused:"'peer compose start' starts services without changing them"`
	NoStart                 bool   `hidden:"" refused:"use --scale SERVICE=0, which creates a service's volumes and no container"`
	RenewAnonVolumes        bool   `hidden:"" short:"V" refused:"no release deletes data; 'peer compose down -v' does"`
	Watch                   bool   `hidden:"" short:"w" refused:"run 'peer compose up' after each change"`
}

// Help returns the details of the help.
func (*upCommand) Help() string {
	return "As `peer up`, whose other flags it also takes, but by Docker's rules: it does not ask, and keeps the deployed services that are " +
		"not enabled or have left the file.\n\n\tpeer compose up -d --remove-orphans\n\tpeer compose up -d --no-deps web"
}

func (s *Selection) deployment(pull string) (*up.Command, error) {
	if pull == "never" {
		return nil, errors.New("--pull never has no meaning here: a tag is resolved once and then pinned; for an image that only the nodes have, " +
			"set `pull_policy: never`")
	}
	command := &up.Command{Project: s.project(), Profile: s.Profile, Pull: pull == "always", CopyImages: "auto", Timeout: waitLimit(0)}
	command.Yes = true
	command.Docker.KeepOthers = true
	_, err := command.LoadOptions()
	return command, err
}

// Run deploys a release.
func (c *upCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	command, err := flags.deployment(c.Pull)
	if err != nil {
		return err
	}
	if err := c.configure(command); err != nil {
		return err
	}
	var before *project
	if c.ForceRecreate {
		if before, err = flags.open(ctx, source); err != nil {
			return err
		}
	}
	if c.Output == "" { // as in Docker
		std.Out = std.Err
	}
	if err := command.Run(ctx, source, std); err != nil {
		return err
	}
	if before != nil {
		before.progress = std.Err
		err = before.restartUnchanged(ctx, c.Services)
	}
	if !c.Detach && !c.Wait && !flags.DryRun {
		fmt.Fprintln(std.Err, "note: the services keep running, as with -d; `peer compose logs -f` follows their output")
	}
	return err
}

func (c *upCommand) configure(command *up.Command) error {
	command.Services = c.Services
	command.NoDeps = c.NoDeps
	command.Build = c.Build
	command.NoBuild = c.NoBuild
	command.Timeout = waitLimit(c.WaitTimeout)
	command.NoRollback = c.NoRollback
	command.NoRollbackFor = c.NoRollbackFor
	command.Output = c.Output
	command.Skip = c.Skip
	command.Builder = c.Builder
	command.WithRegistryAuth = c.WithRegistryAuth
	command.CopyImages = c.CopyImages
	command.InsecureRegistry = c.InsecureRegistry
	command.Docker.RemoveOrphans = c.RemoveOrphans
	command.Docker.Scale = map[string]int{}
	for _, entry := range c.Scale {
		name, number, _ := strings.Cut(entry, "=")
		replicas, err := strconv.ParseUint(number, 10, 31)
		if err != nil {
			return fmt.Errorf("--scale %s: write SERVICE=NUMBER", entry)
		}
		command.Docker.Scale[name] = int(replicas)
	}
	return nil
}

// restartUnchanged restarts the services that still have a pod from when the project was last read.
func (p *project) restartUnchanged(ctx context.Context, names []string) error {
	before := p.pods
	if err := p.refresh(ctx); err != nil {
		return err
	}
	services, err := p.named(names)
	if err != nil {
		return err
	}
	isOld := func(pod *corev1.Pod) bool {
		return slices.ContainsFunc(before, func(old corev1.Pod) bool { return old.UID == pod.UID })
	}
	unchanged := slices.DeleteFunc(slices.Clone(services), func(s *service) bool { return !slices.ContainsFunc(s.live(), isOld) })
	return p.restart(ctx, unchanged, nil, true)
}

type downCommand struct {
	Services      []string `arg:"" optional:"" name:"service" help:"Not supported: a project is removed as a whole."`
	Volumes       bool     `short:"v" aliases:"volume" help:"Also delete the named and anonymous volumes with their data, and the history."`
	RemoveOrphans bool     `help:"Accepted as in Docker. All services and one-off pods are always removed."`
	Yes           bool     `short:"y" help:"Do not ask before deleting volumes. Without a terminal, there is no question."`

	Timeout string `hidden:"" short:"t" ignored:"stop_grace_period applies; run 'peer compose stop -t' first for another limit"`
	Rmi     string `hidden:"" ignored:"the cluster deletes images that nothing uses"`
}

// Help returns the details of the help.
func (*downCommand) Help() string {
	return "As `peer down`, but it asks only before it deletes volumes, and succeeds if there is nothing to remove.\n\n\tpeer compose down"
}

// Run removes the release.
func (c *downCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	if len(c.Services) > 0 {
		return errors.New("down removes the whole project: stop a service with `peer compose stop`, or delete it from the file and run " +
			"`peer compose up --remove-orphans`; nothing was changed")
	}
	if len(flags.Profile) > 0 {
		fmt.Fprintln(std.Err, "warning: --profile has no meaning here: down removes the services of all profiles")
	}
	command := &up.DownCommand{Project: flags.project(), Volumes: c.Volumes, MayBeAbsent: true}
	command.Yes = c.Yes || !c.Volumes || !stdio.IsTerminal(std.In)
	std.Out = std.Err // as in Docker
	return command.Run(ctx, source, std)
}
