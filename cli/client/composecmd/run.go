package composecmd

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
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
)

type runCommand struct {
	Service string   `arg:"" last:"" help:"Flags go before the service."`
	Command []string `arg:"" optional:"" help:"Replaces the service's command."`
	processFlags
	Rm          bool     `help:"Delete the pod when the command has exited."`
	Detach      bool     `short:"d" help:"Print the pod's name, and do not wait."`
	Build       bool     `help:"Build the image first. Default: use the release's, if it has one."`
	Pull        string   `enum:"policy,missing,always,never" default:"policy" help:"With always, use what the image's tag names now."`
	NoDeps      bool     `help:"Do not deploy or start the service's dependencies."`
	Entrypoint  *string  `placeholder:"COMMAND" help:"Replace the entrypoint."`
	EnvFromFile []string `sep:"none" placeholder:"FILE" help:"Set the variables of a file. Repeatable."`
	Name        string   `placeholder:"NAME" help:"The pod's name."`
	Label       []string `short:"l" aliases:"labels" sep:"none" placeholder:"KEY=VALUE" help:"Add an annotation. Repeatable."`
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
	Volume        []string `hidden:"" short:"v" aliases:"volumes" refused:"the pod runs on a node; mount it in an override file, or pipe the data"`
}

// Help returns the details of the help.
func (*runCommand) Help() string {
	return "Runs the service as the Compose file has it now, in a pod beside the service that gets none of its traffic. Exits with the " +
		"command's exit code. An interrupt stops and deletes the pod.\n\n" +
		"\tpeer compose run --rm --build web ./manage.py migrate\n\tpeer compose run --rm db psql -h db -U postgres"
}

// idLength is the number of random characters in the name of a pod.
const idLength = 8

func (c *runCommand) options(s session) (o compose.OneOffOptions, err error) {
	o = compose.OneOffOptions{
		Service: compose.ServiceName(c.Service), ID: strings.ToLower(rand.Text()[:idLength]), Name: c.Name, User: c.User, Dir: c.Workdir,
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
	if s.terminal == nil {
		s.out = interruptingWriter{std.Out, stop}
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
	oneOff, err := p.planOneOff(ctx, parts, options)
	if err == nil && !c.NoDeps {
		err = p.startDependencies(ctx, oneOff)
	}
	switch {
	case err != nil:
		return err
	case p.dryRun:
		p.say("Creating pod %s", oneOff.Pod.Name)
		return nil
	}
	pod, err := p.launch(ctx, oneOff)
	switch {
	case err != nil:
		return err
	case c.Detach:
		_, err = fmt.Fprintln(std.Out, pod.Name)
		return err
	}
	return p.attend(ctx, pod, s, c.Rm)
}

// interruptingWriter interrupts the command when its output cannot be written, as after `| head` or on a full disk.
type interruptingWriter struct {
	io.Writer
	interrupt func()
}

func (w interruptingWriter) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if err != nil {
		w.interrupt()
	}
	return n, err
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
	return compose.NewOneOff(parts, options, pods.Items, policies.Items)
}
