package localengine

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"os/exec"
	"strings"
	"time"
)

// mountPoint is where the reading container has the data.
const mountPoint = "data"

// Archive calls use with a tar archive of the data, which has the owners that containers see. If the data cannot be read to its end, the archive
// ends with an error, and Archive returns the cause.
func (e *Engine) Archive(ctx context.Context, data Data, use func(io.Reader) error) error {
	if e.podman != nil {
		return e.archiveFromPodman(ctx, data, use)
	}
	return e.archiveFromDocker(ctx, data, use)
}

// archiveFromDocker creates a container of an empty image with a read-only mount, never starts it, and removes both. Docker copies only out of
// containers.
func (e *Engine) archiveFromDocker(ctx context.Context, data Data, use func(io.Reader) error) error {
	ids, err := e.dockerMappings()
	if err != nil {
		return err
	}
	remove := func(args ...string) {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), readTimeout)
		defer cancel()
		_, _ = e.run(ctx, nil, args...) // what is left takes no space
	}
	const emptyArchiveSize = 1024
	image, err := e.run(ctx, bytes.NewReader(make([]byte, emptyArchiveSize)), "import", "-")
	if err != nil {
		return err
	}
	defer remove("rmi", lastWord(image))
	source := "type=volume,source=" + data.Volume
	if data.Volume == "" {
		source = `type=bind,"source=` + strings.ReplaceAll(data.Dir, `"`, `""`) + `"` // the option is a line of CSV
	}
	container, err := e.run(ctx, nil, "create", "--network=none", "--mount", source+",target=/"+mountPoint+",readonly", lastWord(image), "none")
	if err != nil {
		return err
	}
	defer remove("rm", lastWord(container))
	return stream(ctx, tarCommand{args: []string{e.Command, "cp", lastWord(container) + ":/" + mountPoint, "-"}, top: mountPoint, ids: ids}, use)
}

// tarCommand is a command that prints a tar archive of the data.
type tarCommand struct {
	args []string
	// top is the archive's name for the data's directory.
	top string
	// ids map the archive's owners to those that containers see.
	ids idMappings
}

func stream(ctx context.Context, source tarCommand, use func(io.Reader) error) error {
	from, to := io.Pipe()
	failed := make(chan error, 1)
	go func() {
		err := source.copyOut(ctx, to)
		failed <- err
		_ = to.CloseWithError(err)
	}()
	err := use(from)
	_ = from.Close()
	if cause := <-failed; !errors.Is(cause, io.ErrClosedPipe) {
		return cmp.Or(cause, err)
	}
	return err
}

func lastWord(text string) string { return text[strings.LastIndexAny(text, " \n")+1:] }

// copyOut ends the archive only if the command has succeeded.
func (c tarCommand) copyOut(ctx context.Context, to io.Writer) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var complaint bytes.Buffer
	command := exec.CommandContext(ctx, c.args[0], c.args[1:]...)
	command.WaitDelay = time.Second // a child of `podman unshare` outlives it
	command.Stderr = &complaint
	output, err := command.StdoutPipe()
	if err == nil {
		err = command.Start()
	}
	if err != nil {
		return err
	}
	archive := tar.NewWriter(to)
	if err = c.rebase(archive, tar.NewReader(output)); err == nil {
		_, err = io.Copy(io.Discard, output)
	}
	if err != nil {
		cancel()
	}
	if exit := command.Wait(); exit != nil && !errors.Is(err, io.ErrClosedPipe) && (err == nil || complaint.Len() > 0) {
		return explain(command, exit, &complaint)
	}
	if err != nil {
		return err
	}
	return archive.Close()
}

// rebase copies the entries, with names relative to the top.
func (c tarCommand) rebase(to *tar.Writer, from *tar.Reader) error {
	relative := func(name string) string { return "." + strings.TrimPrefix(strings.TrimPrefix(name, "/"), c.top) }
	for {
		header, err := from.Next()
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		header.Name = relative(header.Name)
		header.Uid = c.ids.UIDMap.inContainer(header.Uid)
		header.Gid = c.ids.GIDMap.inContainer(header.Gid)
		header.Format = tar.FormatPAX
		if header.Typeflag == tar.TypeLink {
			header.Linkname = relative(header.Linkname)
		}
		if err := to.WriteHeader(header); err != nil {
			return err
		}
		if _, err := io.Copy(to, from); err != nil {
			return err
		}
	}
}
