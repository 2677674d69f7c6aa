package composecmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"shoal/cli/client/compose"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/annotations"
	"shoal/internal/rules/onewriter"
	"shoal/internal/warning"
	"shoal/peer/wire/releaseapi"
)

type stopCommand struct {
	Services []string `arg:"" optional:"" name:"service" help:"Default: the services of the active profiles."`
	Timeout  *int     `short:"t" placeholder:"SECONDS" help:"How long a container may take to exit. Default: its stop_grace_period."`
}

// Help returns the details of the help.
func (*stopCommand) Help() string {
	return "Stops services before those that they depend on, and waits. A stopped service raises no alert, and stays stopped after a reboot, " +
		"a rollback and the undo of a release. `peer start` and `peer up` start it.\n\n\tpeer compose stop db"
}

// Run goes on after a service that has not stopped, and fails at the end.
func (c *stopCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	p, err := flags.openOwn(ctx, source, std)
	if err != nil {
		return err
	}
	services, err := p.named(c.Services)
	if err = errors.Join(err, checkTimeout(c.Timeout)); err != nil {
		return err
	}
	if len(services) == 0 {
		fmt.Fprintf(std.Err, "There is nothing to stop in %s.\n", p.App)
	}
	defer p.noteUnselected(c.Services, p.selected(nil))
	for _, stage := range slices.Backward(p.stages(services)) {
		err = errors.Join(err, p.stop(ctx, stage, c.Timeout))
		if ctx.Err() != nil {
			return errors.New("interrupted: `peer ps -a` shows what has stopped; repeat this command to stop the rest, or run `peer start`")
		}
	}
	p.NoteStalePaths(ctx, std.Err, labelsOfServices(services)...)
	return err
}

func checkTimeout(seconds *int) error {
	if seconds != nil && *seconds < 0 {
		return fmt.Errorf("--timeout %d: use 0 or more seconds", *seconds)
	}
	return nil
}

type startCommand struct {
	Services    []string `arg:"" optional:"" name:"service" help:"Default: the services of the active profiles."`
	Wait        bool     `help:"Wait until the services are healthy, not only started."`
	WaitTimeout int      `placeholder:"SECONDS" help:"How long to wait. Default: 600."`
}

// Help returns the details of the help.
func (*startCommand) Help() string {
	return "Starts the deployed version of services, after their dependencies. One-shot services among them run again.\n\n" +
		"\tpeer compose start --wait db"
}

// Run starts the services and their dependencies.
func (c *startCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	p, err := flags.openOwn(ctx, source, std)
	if err != nil {
		return err
	}
	services, err := p.deployed(c.Services)
	if err != nil {
		return err
	}
	services = p.withDependencies(p.among(p.needed(labelsOfServices(services))))
	return p.withEdits(ctx, std, services, (*service).isDown, func(others []*service) error {
		return p.inOrder(ctx, others, c.Wait, waitLimit(c.WaitTimeout), p.wake)
	})
}

func waitLimit(seconds int) time.Duration {
	if seconds <= 0 {
		return releaseapi.DefaultTimeout
	}
	return time.Duration(seconds) * time.Second
}

type restartCommand struct {
	Services []string `arg:"" optional:"" name:"service" help:"Default: the services of the active profiles."`
	NoDeps   bool     `help:"Do not restart the services that depend on these with restart: true."`
	Timeout  *int     `short:"t" placeholder:"SECONDS" help:"How long a container may take to exit. Default: its stop_grace_period."`
}

// Help returns the details of the help.
func (*restartCommand) Help() string {
	return "Replaces the pods of the deployed version, and delivers the edits of mounted files; `peer up` applies other changes. A pod with a " +
		"volume starts only when the old one has exited." +
		"\n\n\tpeer compose restart web"
}

// Run restarts services after their dependencies. It starts those that are stopped.
func (c *restartCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	p, err := flags.openOwn(ctx, source, std)
	if err != nil {
		return err
	}
	services, err := p.deployed(c.Services)
	if err = errors.Join(err, checkTimeout(c.Timeout)); err != nil {
		return err
	}
	if !c.NoDeps {
		services = p.withRestartedDependents(services, c.Services)
	}
	return p.withEdits(ctx, std, services, nil, func(others []*service) error { return p.restart(ctx, others, c.Timeout, false) })
}

func (p *project) withRestartedDependents(services []*service, names []string) []*service {
	services = slices.Clone(services)
	for i := 0; i < len(services) && p.Files != nil; i++ {
		for _, other := range p.services {
			if p.enabled(names)[other.name].DependsOn[services[i].name].Restart && !other.stopped && !slices.Contains(services, other) {
				services = append(services, other)
			}
		}
	}
	return services
}

// restart deletes pods, so that an interruption leaves no service stopped. The cluster keeps their replacements off their volumes.
func (p *project) restart(ctx context.Context, services []*service, timeout *int, ready bool) error {
	return p.inOrder(ctx, services, ready, waitLimit(0), func(ctx context.Context, s *service) ([]*corev1.Pod, error) {
		if s.kind == annotations.Job {
			return nil, p.rerun(ctx, s)
		}
		if s.kind == kindCronJob { // the restart of a project must neither start nor interrupt a run
			return nil, p.resume(ctx, s)
		}
		old := s.live()
		shared, err := p.writesToSharedStorage(ctx, s)
		switch {
		case err != nil:
			return nil, err
		case s.stopped:
			return nil, p.resume(ctx, s)
		case !shared:
			p.say("Restarting %s", s.name)
			return old, p.deletePods(ctx, old, timeout)
		}
		if err := p.stop(ctx, []*service{s}, timeout); err != nil {
			return nil, fmt.Errorf("%w\nservice %s stays stopped until `peer start %[2]s`", err, s.name)
		}
		return nil, p.setStopped(ctx, s, false, s.wanted)
	})
}

// writesToSharedStorage reports whether a service writes to storage on which the cluster lets an old and a new pod run at once.
func (p *project) writesToSharedStorage(ctx context.Context, s *service) (bool, error) {
	var failure error
	shared := onewriter.Shared(&s.template.Spec, func(name string) bool {
		claim, err := p.API.CoreV1().PersistentVolumeClaims(p.Namespace).Get(ctx, name, metav1.GetOptions{})
		failure = errors.Join(failure, err)
		return err != nil || slices.Contains(claim.Spec.AccessModes, corev1.ReadWriteMany)
	})
	return len(shared) > 0, failure
}

func (p *project) say(format string, args ...any) {
	prefix := ""
	if p.dryRun {
		prefix = "(dry run) "
	}
	fmt.Fprintln(p.progress, prefix+stdio.Plain(fmt.Sprintf(format, args...)))
}

// dependenciesOf returns the deployed services that a service waits for, and whether it needs each to be ready.
func (p *project) dependenciesOf(s *service) map[string]bool {
	needsReady := map[string]bool{}
	dependencies, _ := annotations.Dependencies(s.meta.Annotations) // the valid entries count
	for _, d := range dependencies {
		for _, other := range p.services {
			if other.is(d) {
				needsReady[other.label] = !d.Started
			}
		}
	}
	return needsReady
}

func (p *project) withDependencies(services []*service) []*service {
	services = slices.Clone(services)
	for i := 0; i < len(services); i++ {
		for _, label := range slices.Sorted(maps.Keys(p.dependenciesOf(services[i]))) {
			if other := p.find(label); !slices.Contains(services, other) {
				services = append(services, other)
			}
		}
	}
	return services
}

// stages groups services so that each comes after all that it depends on, also indirectly.
func (p *project) stages(services []*service) (stages [][]*service) {
	remaining := slices.Clone(p.services)
	for len(remaining) > 0 {
		next := slices.DeleteFunc(slices.Clone(remaining), func(s *service) bool {
			needs := p.dependenciesOf(s)
			return slices.ContainsFunc(remaining, func(other *service) bool { _, needed := needs[other.label]; return needed })
		})
		if len(next) == 0 { // a cycle
			next = slices.Clone(remaining)
		}
		remaining = slices.DeleteFunc(remaining, func(s *service) bool { return slices.Contains(next, s) })
		if next = slices.DeleteFunc(next, func(s *service) bool { return !slices.Contains(services, s) }); len(next) > 0 {
			stages = append(stages, next)
		}
	}
	return stages
}

// inOrder calls begin for each service after its dependencies have started, and waits for its pods. begin returns the pods that
// it has deleted. A service is awaited until it is ready if that is asked for, or if a later one needs it. A Job is awaited until it completes.
func (p *project) inOrder(ctx context.Context, services []*service, ready bool, limit time.Duration,
	begin func(context.Context, *service) ([]*corev1.Pod, error)) error {
	needsReady := map[string]bool{}
	for _, s := range services {
		for label, needed := range p.dependenciesOf(s) {
			needsReady[label] = needsReady[label] || needed
		}
	}
	deadline := time.Now().Add(limit)
	for _, stage := range p.stages(services) {
		var goals []*goal
		for _, s := range stage {
			old, err := begin(ctx, s)
			if err != nil {
				return err
			}
			quiet := !s.stopped && !s.rerun && len(old) == 0
			goals = append(goals, &goal{label: s.label, ready: ready || needsReady[s.label], old: old, quiet: quiet, ungate: !quiet})
		}
		if err := p.await(ctx, goals, deadline); err != nil {
			return err
		}
	}
	return nil
}

// stop stops services at once, and waits until their pods are gone.
func (p *project) stop(ctx context.Context, services []*service, timeout *int) error {
	var goals []*goal
	for _, s := range services {
		if s.kind == annotations.Job {
			if len(s.live()) > 0 {
				p.say("%s", warning.Surprise.Linef("%s is a one-shot service, and runs to its end", s.name))
			}
			continue
		}
		p.say("Stopping %s", s.name)
		// A second deletion can only shorten the grace period.
		var err error
		if grace := s.template.Spec.TerminationGracePeriodSeconds; timeout != nil && grace != nil && int64(*timeout) > *grace {
			err = p.deletePods(ctx, s.live(), timeout)
		}
		if err == nil {
			err = p.setStopped(ctx, s, true, 0)
		}
		if err == nil && timeout != nil {
			err = p.deletePods(ctx, s.pods, timeout)
		}
		if err != nil {
			return err
		}
		goals = append(goals, &goal{label: s.label, stopped: true})
	}
	return p.await(ctx, goals, time.Time{})
}

// resume gives a stopped service the replicas that the release has for it.
func (p *project) resume(ctx context.Context, s *service) error {
	if !s.stopped {
		return nil
	}
	if err := compose.CheckOneOffs(p.pods, s.label, &s.template.Spec); err != nil && s.kind != kindCronJob { // a run waits for its turn
		return err
	}
	parts, err := p.Deployed(ctx)
	if err != nil {
		return err
	}
	i := slices.IndexFunc(parts, func(part compose.Part) bool { return part.Pod != nil && part.Service == s.label })
	switch {
	case i < 0:
		return fmt.Errorf("service %s has left the release: `peer compose up %[1]s` deploys it", s.name)
	case parts[i].Replicas == 0:
		p.say("%s is deployed with 0 replicas", s.name)
		return nil
	}
	p.say("Starting %s", s.name)
	return p.setStopped(ctx, s, false, parts[i].Replicas)
}

// setStopped sets or removes the marks of releaseapi.StoppedAnnotation.
func (p *project) setStopped(ctx context.Context, s *service, stopped bool, replicas int32) (err error) {
	if p.dryRun {
		return nil
	}
	if s.kind == kindCronJob {
		return p.setSuspended(ctx, s, stopped)
	}
	patch := releaseapi.StopPatch(s.kind == annotations.DaemonSet, stopped, replicas)
	apps, options := p.API.AppsV1(), metav1.PatchOptions{}
	if s.kind == annotations.DaemonSet {
		_, err = apps.DaemonSets(p.Namespace).Patch(ctx, s.meta.Name, types.MergePatchType, patch, options)
	} else {
		_, err = apps.Deployments(p.Namespace).Patch(ctx, s.meta.Name, types.MergePatchType, patch, options)
	}
	return err
}

// deletePods never uses the grace period 0, with which the API would forget a pod that still runs.
func (p *project) deletePods(ctx context.Context, pods []*corev1.Pod, timeout *int) error {
	for _, pod := range pods {
		options := metav1.NewPreconditionDeleteOptions(string(pod.UID))
		if timeout != nil {
			options.GracePeriodSeconds = new(int64(max(*timeout, 1)))
		}
		if p.dryRun {
			continue
		}
		if err := p.API.CoreV1().Pods(p.Namespace).Delete(ctx, pod.Name, *options); err != nil && !apierrors.IsNotFound(err) {
			return err
		}
	}
	return nil
}
