package composecmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	units "github.com/docker/go-units"
	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/bytesize"
	"shoal/internal/podexec"
	"shoal/internal/rules/delivery"
)

type displacedCommand struct {
	Service   string  `arg:"" help:"The service that mounts the files."`
	Path      string  `arg:"" optional:"" default:"/" help:"A file or directory in the container."`
	Restore   *string `xor:"action" placeholder:"ID" help:"Put the files with this ID back, and keep the present ones under a new ID."`
	Overwrite bool    `xor:"action" help:"Resolve a conflict: at its next start, the service's version of the file is displaced by yours."`
}

// Help returns the details of the help.
func (*displacedCommand) Help() string {
	return fmt.Sprintf("A claim keeps these files for %d days. Stop a database before you restore its files.\n\n", delivery.RetentionDays) +
		"\tpeer compose displaced web\n\tpeer compose displaced web /html/docs --restore 20270102-150405"
}

// Run reaches the claims through a pod of the service.
func (c *displacedCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	if c.Path == "" || c.Restore != nil && *c.Restore == "" {
		return errors.New("the path or the ID is empty; nothing was changed")
	}
	p, err := flags.openOwn(ctx, source, std)
	if err != nil {
		return err
	}
	run := func(pod *corev1.Pod) error { return c.runIn(ctx, p, pod, std) }
	pods, err := p.running(c.Service, 0)
	if err == nil {
		return run(pods[0])
	}
	if s := p.find(compose.ServiceName(c.Service)); s != nil { // it is stopped, or crashes without the files
		return p.withIdlePod(ctx, s, run)
	}
	return err
}

func (c *displacedCommand) runIn(ctx context.Context, p *project, pod *corev1.Pod, std stdio.Streams) error {
	var response bytes.Buffer
	if c.Overwrite {
		if !p.dryRun {
			if err := p.operate(ctx, pod, podexec.Request{Op: podexec.Yield, Path: c.Path}, session{out: &response}); err != nil {
				return err
			}
		}
		p.say("Your version of %s replaces the service's at `peer restart %s`", c.Path, c.Service)
		return nil
	}
	request := podexec.Request{Op: podexec.ListDisplaced, Path: c.Path}
	if c.Restore != nil {
		request.ID = *c.Restore
		if !p.dryRun {
			request.Op = podexec.RestoreDisplaced
		}
	}
	if err := p.operate(ctx, pod, request, session{out: &response}); err != nil {
		return err
	}
	var files []delivery.Displaced
	switch err := json.Unmarshal(response.Bytes(), &files); {
	case err != nil:
		return err
	case len(files) == 0 && c.Restore != nil:
		return fmt.Errorf("no file in %s has the ID %s; `peer compose displaced %s` lists the files", c.Path, request.ID, c.Service)
	case len(files) == 0:
		p.say("No displaced files found.")
		return nil
	case c.Restore != nil:
		for _, f := range files {
			p.say("Restored %s", stdio.Plain(f.Path))
		}
		p.say("A running service may need `peer restart %s` to see the files.", c.Service)
		return nil
	}
	table := stdio.NewTable(std.Out, "ID", "SIZE", "EXPIRES IN", "PATH")
	for _, f := range files {
		expires := units.HumanDuration(time.Until(f.Expires))
		if f.Written {
			expires = "never (written since)"
		}
		table.Row(stdio.Plain(f.ID), bytesize.Format(f.Size), expires, stdio.Plain(f.Path))
	}
	return table.Print(std.Out)
}
