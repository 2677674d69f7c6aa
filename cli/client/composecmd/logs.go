package composecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/connect"
	"shoal/cli/client/logs"
	"shoal/cli/client/stdio"
	"shoal/internal/logapi"
	"shoal/internal/moment"
	"shoal/internal/rules/annotations"
)

type logsCommand struct {
	Services    []string `arg:"" optional:"" name:"service" help:"Default: the services of the active profiles."`
	Follow      bool     `shadow:"f" help:"Keep printing, also across restarts and releases. Short form: -f."`
	Tail        string   `shadow:"n" default:"all" placeholder:"N" help:"Only the last lines of each service. Short form: -n."`
	Since       string   `placeholder:"TIME" help:"Only lines after a point in time: ${moments}. Default: since the last 'down'."`
	Until       string   `placeholder:"TIME" help:"Only lines before a point in time."`
	Timestamps  bool     `short:"t" help:"Print the time of each line."`
	Index       int      `placeholder:"N" help:"Only one replica of the service, counted from 1."`
	NoLogPrefix bool     `help:"Do not print the names of the pods."`
	NoColor     bool     `help:"Print no colors."`
}

// Help returns the details of the help.
func (*logsCommand) Help() string {
	return "\tpeer compose logs -f --tail 20 web\n\tpeer compose logs --since 2h"
}

// Run prints the lines of all nodes, merged by time.
func (c *logsCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	query, err := c.query()
	if err != nil {
		return err
	}
	p, err := flags.open(ctx, source)
	if err != nil {
		return err
	}
	if _, err := p.named(c.Services); err != nil && len(p.services) > 0 { // the logs of a removed project remain
		return err
	}
	query.Selector = compose.ProjectLabel + "=" + p.Release + "," + compose.ServiceLabel
	if p.Files != nil && len(c.Services) == 0 && len(p.selected(nil)) > 0 {
		query.Selector += " in (" + strings.Join(p.selected(nil), ",") + ")"
	}
	if c.Since == "" && c.Until == "" {
		services := p.among(p.selected(c.Services))
		if len(services) == 0 && !c.Follow {
			fmt.Fprintln(std.Err, "note: no such service is deployed; --since shows the logs of removed services")
			return nil
		}
		query.Since = p.deployedSince(services)
	}
	for _, name := range c.Services {
		query.Targets = append(query.Targets, logapi.Target{Name: compose.ServiceName(name)})
	}
	if c.Index != 0 {
		pods, err := p.running(c.Services[0], c.Index)
		if err != nil {
			return err
		}
		query.Targets = []logapi.Target{{Kind: "Pod", Name: pods[0].Name}}
	}
	return logs.Print(ctx, p.Cluster, logs.Options{
		Namespace: p.Namespace, Query: query, Timestamps: c.Timestamps, Prefix: !c.NoLogPrefix, Color: !c.NoColor && stdio.ShowsColor(std.Out),
		Label: func(source logapi.Source) string { return source.Pod },
		// A deploy script must not end because of a dead node that runs nothing of the project.
		Matters: func(node string) bool {
			return slices.ContainsFunc(p.pods, func(pod corev1.Pod) bool { return pod.Spec.NodeName == node })
		},
	}, std)
}

// deployedSince returns when the oldest of some services was deployed after its last removal. Each release has new Jobs, so a Job goes by
// the whole project. Lines have the time of their node, whose clock may be behind.
func (p *project) deployedSince(services []*service) time.Time {
	if slices.ContainsFunc(services, func(s *service) bool { return s.kind == annotations.Job }) {
		services = p.services
	}
	times := []time.Time{time.Now()}
	for _, s := range services {
		times = append(times, s.meta.CreationTimestamp.Time)
		for _, pod := range s.pods {
			if pod.Status.StartTime != nil {
				times = append(times, pod.Status.StartTime.Time)
			}
		}
	}
	return slices.MinFunc(times, time.Time.Compare)
}

func (c *logsCommand) query() (query logapi.Query, err error) {
	query = logapi.Query{Follow: c.Follow, Exits: c.Follow}
	if c.Index != 0 && len(c.Services) != 1 {
		return query, errors.New("--index needs exactly one service")
	}
	if lines, err := strconv.Atoi(c.Tail); err == nil && lines >= 0 {
		query.Tail = &lines
		query.TailEach = true
	} else if err != nil && c.Tail != "all" {
		return query, fmt.Errorf("--tail %s: use a number, or all", c.Tail)
	}
	if query.Since, err = pointInTime("--since", c.Since); err == nil {
		query.Until, err = pointInTime("--until", c.Until)
	}
	return query, err
}

// pointInTime also reads seconds since 1970, as Docker does.
func pointInTime(flag, text string) (time.Time, error) {
	if text == "" {
		return time.Time{}, nil
	}
	if seconds, err := strconv.ParseInt(text, 10, 64); err == nil {
		return time.Unix(seconds, 0), nil
	}
	at, err := moment.Parse(text, time.Now())
	if err != nil {
		return at, fmt.Errorf("%s %w", flag, err)
	}
	return at, nil
}
