package composecmd

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/podexec"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/composepod"
)

type killCommand struct {
	Services      []string `arg:"" optional:"" name:"service" help:"Default: the services of the active profiles."`
	Signal        string   `short:"s" default:"SIGKILL" help:"The signal, by name or number."`
	RemoveOrphans bool     `help:"Also signal the services that left the Compose file."`
}

// Help returns the details of the help.
func (*killCommand) Help() string {
	return "Signals the main process of each container, also in one-off pods. After SIGKILL a service stays stopped until `start` or `up`." +
		"\n\n\tpeer compose kill -s HUP web\n\tpeer compose kill worker"
}

// Run sends the signal.
func (c *killCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	p, err := flags.openOwn(ctx, source, std)
	if err != nil {
		return err
	}
	if _, err := p.named(c.Services); err != nil {
		return err
	}
	labels := p.selected(c.Services)
	if len(c.Services) == 0 && p.removesOrphans(c.RemoveOrphans) {
		labels = append(labels, p.orphans()...)
	}
	var goals []*goal
	if name := strings.TrimPrefix(strings.ToUpper(c.Signal), "SIG"); name == "KILL" || name == "9" {
		for _, s := range p.among(labels) { // first, or the node would restart the containers
			if s.kind != annotations.Job && !s.isDown() {
				if err := p.setStopped(ctx, s, true, 0); err != nil {
					return err
				}
				goals = append(goals, &goal{label: s.label, stopped: true})
			}
		}
	}
	signaled := false
	for i := range p.pods {
		pod := &p.pods[i]
		label := cmp.Or(pod.Labels[compose.ServiceLabel], pod.Labels[composepod.OneOffLabel])
		if !slices.Contains(labels, label) || statusOf(pod).State.Running == nil {
			continue
		}
		signaled = true
		p.say("Sending %s to %s", c.Signal, pod.Name)
		failure := p.signal(ctx, pod, "", c.Signal)
		if failure != nil && slices.ContainsFunc(goals, func(g *goal) bool { return g.label == label }) {
			failure = p.deletePods(ctx, []*corev1.Pod{pod}, new(0)) // it has exited already, or the signal has failed
		}
		err = errors.Join(err, failure)
	}
	if !signaled && len(goals) == 0 {
		p.say("There is no container to signal.")
	}
	return errors.Join(err, p.await(ctx, goals, time.Time{}))
}

// signal reaches the main process of a container, or with "" of the first.
func (p *project) signal(ctx context.Context, pod *corev1.Pod, container, signal string) error {
	if p.dryRun {
		return nil
	}
	return p.operate(ctx, pod, podexec.Request{Op: podexec.Kill, Signal: signal}, session{container: container})
}
