package composecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/cli/client/compose"
	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/archive"
	"shoal/internal/filecopy"
	"shoal/internal/podexec"
	"shoal/internal/rules/composepod"
	"shoal/internal/warning"
)

type cpCommand struct {
	Source      string `arg:"" help:"SERVICE:PATH, a local path, or - for a tar archive on the standard input."`
	Destination string `arg:"" help:"SERVICE:PATH, a local path, or - for a tar archive on the standard output."`
	Archive     bool   `short:"a" help:"Give the files to the container's user; when copying out, keep their owners."`
	FollowLink  bool   `short:"L" help:"Copy the target if the source is a symbolic link."`
	Index       int    `placeholder:"N" help:"The replica, counted from 1. Default: from the first, and to all."`
	All         bool   `help:"Also copy to the pods of 'peer compose run'."`
}

// Help returns the details of the help.
func (*cpCommand) Help() string {
	return "The image needs neither tar nor a shell. Only files in a volume outlast the pod, and only those can be copied to a stopped " +
		"service.\n\n" +
		"\tpeer compose cp dump.sql db:/tmp/\n\tpeer compose cp web:/srv/uploads ./uploads"
}

// splitPath returns no service for a local path. One with a colon must be absolute, or begin with a dot.
func splitPath(text string) (service, path string) {
	service, path, found := strings.Cut(text, ":")
	if !found || filepath.IsAbs(text) || strings.HasPrefix(text, ".") || strings.HasPrefix(text, "/") {
		return "", text
	}
	return service, path
}

// Run copies in one direction.
func (c *cpCommand) Run(ctx context.Context, flags *Selection, source *connect.Source, std stdio.Streams) error {
	from, sourcePath := splitPath(c.Source)
	to, destinationPath := splitPath(c.Destination)
	switch {
	case from != "" && to != "":
		return errors.New("copying between services is not supported")
	case from == "" && to == "" || sourcePath == "" || destinationPath == "":
		return errors.New("one argument must be SERVICE:PATH, and the other a local path")
	}
	p, err := flags.openOwn(ctx, source, std)
	if err != nil {
		return err
	}
	if s := p.find(compose.ServiceName(from + to)); s != nil && s.isDown() && !c.All {
		return c.copyStopped(ctx, p, s, std)
	}
	pods, err := c.pods(p, from+to)
	if err != nil {
		return err
	}
	return c.copy(ctx, p, pods, std)
}

func (c *cpCommand) copy(ctx context.Context, p *project, pods []*corev1.Pod, std stdio.Streams) error {
	from, sourcePath := splitPath(c.Source)
	_, destinationPath := splitPath(c.Destination)
	switch {
	case from != "":
		p.say("Copying %s:%s to %s", pods[0].Name, sourcePath, destinationPath)
		return c.download(ctx, p, pods[0], sourcePath, std)
	case sourcePath == "-" && len(pods) > 1:
		return fmt.Errorf("the standard input can go to only one of the %d replicas: choose it with --index", len(pods))
	}
	for _, pod := range pods {
		p.say("Copying %s to %s:%s", sourcePath, pod.Name, destinationPath)
		if err := c.upload(ctx, p, pod, destinationPath, std); err != nil {
			return err
		}
	}
	return nil
}

// copyStopped reaches the volumes of a service that does not run, through a pod that runs nothing.
func (c *cpCommand) copyStopped(ctx context.Context, p *project, s *service, std stdio.Streams) error {
	_, destination := splitPath(c.Destination)
	spec := &s.template.Spec
	if from, source := splitPath(c.Source); from != "" && !isInVolume(spec, source) {
		p.say("%s", warning.Inherent.Linef("%s is not running, so files outside its volumes are those of its image", s.name))
	} else if from == "" && !isInVolume(spec, destination) && !isInVolume(spec, path.Join(destination, filepath.Base(source))) {
		return fmt.Errorf("service %s is not running, and %s is in none of its volumes, so the files would be lost", s.name, destination)
	}
	return p.withIdlePod(ctx, s, func(pod *corev1.Pod) error { return c.copy(ctx, p, []*corev1.Pod{pod}, std) })
}

// withIdlePod calls use with a temporary pod that has a service's volumes. A dry run creates none.
func (p *project) withIdlePod(ctx context.Context, s *service, use func(*corev1.Pod) error) error {
	parts, err := p.Deployed(ctx)
	if err != nil {
		return err
	}
	options := compose.OneOffOptions{Service: s.label, ID: newID(), Idle: true, Labels: map[string]string{removeAnnotation: "true"}}
	oneOff, err := p.planOneOff(ctx, parts, options)
	if err != nil || p.dryRun {
		return err
	}
	oneOff.Pod.Spec.ActiveDeadlineSeconds = new(int64(idleLimit.Seconds()))
	pod, err := p.launch(ctx, oneOff, nil)
	if err != nil {
		return err
	}
	return p.abort(ctx, pod, use(pod))
}

// isInVolume reports whether the innermost mount around a path outlasts its pod.
func isInVolume(pod *corev1.PodSpec, name string) bool {
	var innermost corev1.VolumeMount
	for _, mount := range pod.Containers[0].VolumeMounts {
		if strings.HasPrefix(path.Join("/", name)+"/", mount.MountPath+"/") && len(mount.MountPath) > len(innermost.MountPath) {
			innermost = mount
		}
	}
	return slices.ContainsFunc(pod.Volumes, func(v corev1.Volume) bool {
		return v.Name == innermost.Name && (v.PersistentVolumeClaim != nil || v.HostPath != nil || v.NFS != nil)
	})
}

func (c *cpCommand) pods(p *project, service string) ([]*corev1.Pod, error) {
	pods, err := p.running(service, c.Index)
	if !c.All || c.Index != 0 {
		return pods, err
	}
	for i := range p.pods {
		if pod := &p.pods[i]; pod.Labels[composepod.OneOffLabel] == compose.ServiceName(service) && stateOf(pod).state == stateRunning {
			pods = append(slices.Clip(pods), pod)
			err = nil
		}
	}
	return pods, err
}

func (c *cpCommand) download(ctx context.Context, p *project, pod *corev1.Pod, path string, std stdio.Streams) error {
	request := podexec.Request{Op: podexec.Read, Path: path, Follow: c.FollowLink}
	switch {
	case p.dryRun:
		return nil
	case c.Destination == "-" && stdio.IsTerminal(std.Out):
		return errors.New("the standard output is a terminal: name a path, or redirect the output")
	case c.Destination == "-":
		return p.operate(ctx, pod, request, session{out: std.Out})
	}
	var owner archive.Owner
	if c.Archive && os.Geteuid() == 0 {
		owner = archive.KeepOwner
	} else if c.Archive {
		warning.Inherent.Printf(std.Err, "--archive is ignored, because only root can keep the owners; copy to - for an archive that has them")
	}
	return p.download(ctx, pod, "", request, func(tarball io.Reader) error {
		return filecopy.Unpack(tarball, filecopy.Local{}, c.Destination, owner)
	})
}

// download passes the archive of a path in a container to unpack.
func (p *project) download(ctx context.Context, pod *corev1.Pod, container string, request podexec.Request, unpack func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	reader, writer := io.Pipe()
	defer reader.Close()
	remote := make(chan error, 1)
	go func() {
		err := p.operate(ctx, pod, request, session{out: writer, container: container})
		remote <- err
		_ = writer.CloseWithError(err)
	}()
	err := unpack(reader)
	if err == nil {
		_, err = io.Copy(io.Discard, reader)
	}
	select {
	case cause := <-remote:
		return cmp.Or(cause, err)
	default:
		return err
	}
}

func (c *cpCommand) upload(ctx context.Context, p *project, pod *corev1.Pod, path string, std stdio.Streams) error {
	request := podexec.Request{Op: podexec.Write, Path: path, Chown: c.Archive}
	switch {
	case p.dryRun:
		return nil
	case c.Source == "-":
		request.Op = podexec.Extract
		return p.operate(ctx, pod, request, session{in: std.In})
	}
	return p.upload(ctx, pod, "", request, c.Source, c.FollowLink)
}

// upload sends the archive of a local path to a container.
func (p *project) upload(ctx context.Context, pod *corev1.Pod, container string, request podexec.Request, source string, follow bool) error {
	reader, writer := io.Pipe()
	local := make(chan error, 1)
	go func() {
		local <- filecopy.Pack(writer, filecopy.Local{}, source, follow)
		_ = writer.Close()
	}()
	err := p.operate(ctx, pod, request, session{in: reader, container: container})
	_ = reader.Close()
	if cause := <-local; cause != nil && !errors.Is(cause, io.ErrClosedPipe) {
		return cause
	}
	return err
}
