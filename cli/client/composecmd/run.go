package composecmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os/signal"
	"strings"
	"syscall"

	shellwords "github.com/mattn/go-shellwords"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/compose/load"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
)

type runCommand struct {
	Service string   `arg:"" last:"" help:"Flags go before the service."`
	Command []string `arg:"" optional:"" help:"Replaces the service's command."`
	processFlags
	Rm          bool     `help:"Delete the pod when the command has exited, and log none of its output."`
	Detach      bool     `short:"d" help:"Print the pod's name, and do not wait."`
	Build       bool     `help:"Build the image first. Default: use that of the last build."`
	Pull        string   `enum:"policy,missing,always,never" default:"policy" help:"With always, use what the image's tag names now."`
	NoDeps      bool     `help:"Do not deploy or start the service's dependencies."`
	Entrypoint  *string  `placeholder:"COMMAND" help:"Replace the entrypoint."`
	EnvFromFile []string `sep:"none" placeholder:"FILE" help:"Set the variables of a file. Repeatable."`
	Name        string   `placeholder:"NAME" help:"The pod's name."`
	Label       []string `short:"l" aliases:"labels" sep:"none" placeholder:"KEY=VALUE" help:"Add an annotation. Repeatable."`
	Volume      []string `short:"v" aliases:"volumes" sep:"none" placeholder:"SOURCE:PATH" help:"Mount a volume, or copy a local path in and back."`
	CapAdd      []string `placeholder:"NAME" help:"Add a Linux capability."`
	CapDrop     []string `placeholder:"NAME" help:"Drop a Linux capability."`

	Builder       string   `hidden:""`
	Quiet         bool     `hidden:"" short:"q" ignored:"only the command writes to the standard output"`
	QuietBuild    bool     `hidden:"" ignored:"the build's output goes to the standard error"`
	QuietPull     bool     `hidden:"" ignored:"the nodes pull, and print nothing"`
	RemoveOrphans bool     `hidden:"" ignored:"run changes no deployed service; 'peer compose up --remove-orphans' does"`
	Publish       []string `hidden:"" shadow:"p" refused:"a one-off pod publishes no port; reach it with 'peer port-forward'"`
	ServicePorts  bool     `hidden:"" short:"P" refused:"a one-off pod publishes no port; reach it with 'peer port-forward'"`
	UseAliases    bool     `hidden:"" refused:"a one-off pod never gets its service's traffic"`
}

// Help returns the details of the help.
func (*runCommand) Help() string {
	return "Runs the service as the Compose file has it now, in a pod beside the service that gets none of its traffic. Exits with the " +
		"command's exit code. An interrupt stops and deletes the pod.\n\n" +
		"\tpeer compose run --rm --build web ./manage.py migrate\n\tpeer compose run --rm db psql -h db -U postgres"
}

// idLength is the number of random characters in the name of a pod.
const idLength = 8

func newID() string { return strings.ToLower(rand.Text()[:idLength]) }

func (c *runCommand) options(s session) (o compose.OneOffOptions, err error) {
	o = compose.OneOffOptions{
		Service: compose.ServiceName(c.Service), ID: newID(), Name: c.Name, User: c.User, Dir: c.Workdir,
		CapAdd: c.CapAdd, CapDrop: c.CapDrop, Stdin: s.in != nil, TTY: s.terminal != nil, Labels: map[string]string{},
	}
	if len(c.Command) > 0 {
		o.Command = c.Command
	}
	if c.Entrypoint != nil {
		words, err := shellwords.Parse(*c.Entrypoint)
		if err != nil {
			return o, fmt.Errorf("--entrypoint: %w", err)
		}
		o.Entrypoint = append([]string{}, words...)
	}
	for _, label := range c.Label {
		key, value, valid := strings.Cut(label, "=")
		if !valid {
			return o, fmt.Errorf("--label %s: write KEY=VALUE", label)
		}
		o.Labels[key] = value
	}
	if c.Rm {
		o.Labels[removeAnnotation] = "true"
	}
	if !c.Detach && c.Rm {
		o.Labels[composepod.OutputAnnotation] = composepod.OutputUnlogged
	} else if !c.Detach {
		o.Labels[composepod.OutputAnnotation] = composepod.OutputLogged
	}
	if o.Mounts, err = parseMounts(c.Volume); err != nil {
		return o, err
	}
	env, err := c.variables()
	if err == nil {
		o.Env, err = load.EnvFiles(c.EnvFromFile)
	}
	if err == nil {
		maps.Copy(o.Env, env)
	}
	return o, err
}

// Run creates the pod, and stays with it unless it is detached.
func (c *runCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	// A closed terminal and a closed pipe must not leave the pod behind. SIGPIPE itself means nothing: closed connections raise it too.
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGHUP)
	defer stop()
	_, restore := signal.NotifyContext(ctx, syscall.SIGPIPE)
	defer restore()
	var s session
	if !c.Detach {
		s = c.session(std)
	}
	options, err := c.options(s)
	if err != nil {
		return err
	}
	deployment, err := flags.deployment(c.Pull)
	if err != nil {
		return err
	}
	deployment.Build = c.Build
	deployment.Builder = c.Builder
	deployment.NoDeps = c.NoDeps
	app, parts, err := deployment.PrepareOneOff(ctx, source, std, c.Service)
	if err != nil {
		return err
	}
	if app.Files == nil && (c.Build || deployment.Pull) {
		return errors.New("--build and --pull need the Compose file")
	}
	p := &project{App: app, dryRun: flags.DryRun, progress: std.Err}
	options.Image = app.Images[c.Service]
	oneOff, err := p.planOneOff(ctx, parts, options)
	if err != nil {
		return err
	}
	return c.start(ctx, p, oneOff, s, std)
}

func (c *runCommand) start(ctx context.Context, p *project, oneOff *compose.OneOff, s session, std stdio.Streams) error {
	var copies []*localCopy
	for _, local := range oneOff.Copies {
		if c.Detach && !local.ReadOnly {
			return fmt.Errorf("--volume %s: with --detach, nothing would copy the files back; add :ro, or mount a named volume", local.Local)
		}
		copies = append(copies, &localCopy{Copy: local})
	}
	if !c.NoDeps {
		if err := p.startDependencies(ctx, oneOff); err != nil {
			return err
		}
	}
	for _, text := range oneOff.Warnings {
		p.say("%s", warning.Relayed.Linef("%s", text))
	}
	if p.dryRun {
		p.say("Creating pod %s", oneOff.Pod.Name)
		return nil
	}
	p.NoteStalePaths(ctx, p.progress, compose.ServiceName(c.Service))
	pod, err := p.launch(ctx, oneOff, copies)
	switch {
	case err != nil:
		return err
	case c.Detach:
		_, err = fmt.Fprintln(std.Out, pod.Name)
		return err
	}
	return p.attend(ctx, pod, s, copies, c.Rm)
}

func (p *project) planOneOff(ctx context.Context, parts []compose.Part, options compose.OneOffOptions) (*compose.OneOff, error) {
	if err := p.refresh(ctx); err != nil {
		return nil, err
	}
	// Pods outside the project may use its claims too.
	pods, err := p.API.CoreV1().Pods(p.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	policies, err := p.API.NetworkingV1().NetworkPolicies(p.Namespace).List(ctx, p.ownObjects())
	if err != nil {
		return nil, err
	}
	if len(options.Mounts) > 0 {
		claims, err := p.API.CoreV1().PersistentVolumeClaims(p.Namespace).List(ctx, metav1.ListOptions{})
		if err != nil {
			return nil, err
		}
		options.Claims = claims.Items
		options.Files = p.Files
	}
	return compose.NewOneOff(parts, options, pods.Items, policies.Items)
}
