package composecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/cli/client/up"
	"shoal/internal/rules/annotations"
)

type upCommand struct {
	Services      []string `arg:"" optional:"" name:"service" help:"Deploy only these services and their dependencies."`
	Detach        bool     `short:"d" help:"Do not wait for named one-shot services to exit. The command still waits until all are ready."`
	Wait          bool     `help:"The same as --detach."`
	NoWait        bool     `help:"Return when the containers have started, healthy or not. A failure is not rolled back."`
	WaitTimeout   int      `placeholder:"SECONDS" help:"How long the services have to become ready. Default: 600."`
	Build         bool     `help:"Build the images, also after 'build' and 'pull'. Otherwise they are built anyway."`
	NoBuild       bool     `help:"Use the images of the last build."`
	Pull          string   `enum:"policy,missing,always,never" default:"policy" help:"With always, update images to what their tags name now."`
	NoDeps        bool     `help:"Do not deploy the dependencies of the named services."`
	ForceRecreate bool     `help:"Also restart the services that have not changed."`
	NoRecreate    bool     `help:"Start the deployed services as they are, also if they have changed."`
	NoStart       bool     `help:"As 'peer compose create'."`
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
	CopyData         string   `hidden:"" enum:"ask,all,none" default:"ask"`
	registryFlags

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
	RenewAnonVolumes        bool   `hidden:"" short:"V" refused:"no release deletes data; 'peer compose down -v' does"`
	Watch                   bool   `hidden:"" short:"w" refused:"run 'peer compose up' after each change"`
}

// Help returns the details of the help.
func (*upCommand) Help() string {
	return "As `peer up`, whose other flags it also takes, but by Docker's rules: it does not ask, keeps the deployed services that are " +
		"not enabled or have left the file, and runs one-shot services again.\n\n" +
		"\tpeer compose up -d --remove-orphans\n\tpeer compose up -d --no-deps web"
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

// Run deploys a release, and starts the services that have exited.
func (c *upCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	command, err := flags.deployment(c.Pull)
	if err != nil {
		return err
	}
	if err := c.configure(command); err != nil {
		return err
	}
	if c.Output == "" { // as in Docker
		std.Out = std.Err
	}
	var p *project
	app, err := command.OpenFiles(ctx, source)
	if err == nil {
		p, err = flags.read(ctx, app)
	}
	if err != nil {
		command.DryRun = true // it meets the same error, and reports it with the files' warnings and as JSON
		return cmp.Or(command.Run(ctx, source, std), err)
	}
	p.progress = std.Err
	command.Docker.RemoveOrphans = p.removesOrphans(c.RemoveOrphans)
	before := map[string]*service{}
	for _, s := range p.services {
		before[s.label] = s
		if !c.ForceRecreate && (!s.stopped || s.kind == annotations.Job) {
			command.Docker.Started = append(command.Docker.Started, s.label)
		}
	}
	wanted := p.selected(c.Services)
	if !c.NoDeps {
		wanted = p.needed(wanted)
	}
	for _, s := range p.among(wanted) {
		if len(s.exited()) > 0 {
			command.Docker.Exited = append(command.Docker.Exited, s.label)
		}
		switch {
		case c.NoStart:
		case s.kind == annotations.Job && s.completed:
			command.Docker.Repeated = append(command.Docker.Repeated, s.label)
		case s.stopped:
			command.Docker.Stopped = append(command.Docker.Stopped, s.label)
		}
	}
	if !c.NoStart {
		command.Docker.Then = func(ctx context.Context) error { return c.finish(ctx, p, wanted, before) }
	}
	if err := command.Run(ctx, source, std); err != nil {
		return err
	}
	if !c.Detach && !c.Wait && !c.NoStart && !flags.DryRun && slices.ContainsFunc(p.among(wanted), func(s *service) bool { return !s.isDown() }) {
		fmt.Fprintln(std.Err, "note: the services keep running, as with -d; `peer compose logs -f` follows their output")
	}
	return nil
}

// finish does what Docker's `up` does beyond a release. before has the services from before the release.
func (c *upCommand) finish(ctx context.Context, p *project, wanted []string, before map[string]*service) error {
	if err := p.refresh(ctx); err != nil {
		return err
	}
	limit := waitLimit(c.WaitTimeout)
	var restarted, woken []*service
	var goals []*goal
	for _, s := range p.among(wanted) {
		old := cmp.Or(before[s.label], &service{})
		g := &goal{label: s.label, quiet: true}
		isSame := old.meta.UID == s.meta.UID && equality.Semantic.DeepEqual(old.template, s.template)
		switch stays := func(pod *corev1.Pod) bool { return hasPod(s.live(), pod) }; {
		case !isSame:
			g.outdated = old.pods
		case s.kind == annotations.Job && old.isDown() && (!old.stopped || s.stopped), s.stopped && (c.NoRecreate || old.stopped):
			woken = append(woken, s)
		case slices.ContainsFunc(old.exited(), stays):
			woken = append(woken, s)
		case c.ForceRecreate && slices.ContainsFunc(old.live(), stays) && (len(c.Services) == 0 || isNamed(s.name, c.Services)):
			restarted = append(restarted, s)
		}
		goals = append(goals, g)
	}
	if err := p.inOrder(ctx, woken, false, limit, p.wake); err != nil {
		return err
	}
	if err := p.restart(ctx, p.among(labelsOfServices(restarted)), nil, !c.NoWait); err != nil {
		return err
	}
	goals = slices.DeleteFunc(goals, func(g *goal) bool {
		// Servers that were woken must become ready, as those of the release had to.
		s := p.find(g.label)
		g.ready = !c.NoWait
		return s == nil || !c.NoWait && (!slices.Contains(labelsOfServices(woken), s.label) ||
			s.template.Annotations[annotations.OnExit] == annotations.ExitCompletes)
	})
	if err := p.await(ctx, goals, time.Now().Add(limit)); err != nil || c.Detach || c.Wait || c.NoWait {
		return err
	}
	for _, label := range labelsOf(c.Services) {
		if err := p.awaitExit(ctx, label, before[label] != nil && len(before[label].exited()) > 0, limit); err != nil {
			return err
		}
	}
	return nil
}

func labelsOfServices(services []*service) (labels []string) {
	for _, s := range services {
		labels = append(labels, s.label)
	}
	return labels
}

func (c *upCommand) configure(command *up.Command) error {
	switch {
	case c.NoRecreate && c.ForceRecreate:
		return errors.New("--force-recreate and --no-recreate contradict each other")
	case c.Wait && c.NoWait:
		return errors.New("--wait and --no-wait contradict each other")
	}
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
	command.CopyData = c.CopyData
	command.InsecureRegistry = c.InsecureRegistry
	command.Docker.NoRecreate = c.NoRecreate
	command.Docker.NoStart = c.NoStart
	command.Docker.NoWait = c.NoWait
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

type createCommand struct {
	Services      []string `arg:"" optional:"" name:"service" help:"Create only these services and their dependencies."`
	Build         bool     `help:"Build the images, also after 'build' and 'pull'."`
	NoBuild       bool     `help:"Use the images of the last build."`
	Pull          string   `enum:"policy,missing,always,never" default:"policy" help:"With always, update images to what their tags name now."`
	ForceRecreate bool     `help:"Also stop the services that have not changed."`
	NoRecreate    bool     `help:"Leave the deployed services as they are."`
	RemoveOrphans bool     `help:"Remove the services that left the Compose file."`
	Scale         []string `sep:"none" placeholder:"SERVICE=N" help:"Replace the number of replicas. Repeatable."`
	Yes           bool     `short:"y" help:"Accepted as in Docker. The command asks no question."`
	Builder       string   `hidden:""`
	registryFlags

	QuietPull bool `hidden:"" ignored:"the nodes pull, and print nothing"`
}

// Help returns the details of the help.
func (*createCommand) Help() string {
	return "As `peer compose up`, but new and changed services are stopped until `start` or `up`. Unchanged services keep running." +
		"\n\n\tpeer compose create db"
}

// Run is `up --no-start`.
func (c *createCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	command := &upCommand{
		Services: c.Services, Build: c.Build, NoBuild: c.NoBuild, Pull: c.Pull, ForceRecreate: c.ForceRecreate, NoRecreate: c.NoRecreate,
		RemoveOrphans: c.RemoveOrphans, Scale: c.Scale, Builder: c.Builder, registryFlags: c.registryFlags, NoStart: true,
	}
	return command.Run(ctx, flags, source, std)
}
