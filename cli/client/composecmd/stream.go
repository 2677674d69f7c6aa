package composecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/remotecommand"
	utilexec "k8s.io/client-go/util/exec"
	terminal "k8s.io/kubectl/pkg/util/term"

	"shoal/cli/client/podstream"
	"shoal/cli/client/stdio"
	"shoal/internal/podexec"
	"shoal/internal/warning"
)

// terminalFlags are shared by exec and run.
type terminalFlags struct {
	NoTTY       bool `name:"no-tty" short:"T" aliases:"no-TTY" help:"Do not allocate a terminal. Without one of your own, that is the default."`
	Interactive bool `short:"i" default:"true" hidden:""`
	TTY         bool `name:"tty" short:"t" hidden:""`
}

// session are the streams of a command in a container. Each may be nil.
type session struct {
	in          io.Reader
	out, errOut io.Writer
	// terminal is the user's, if the command gets one too.
	terminal *os.File
	// container is empty for the pod's first.
	container string
}

func (f terminalFlags) session(std stdio.Streams) session {
	s := session{out: std.Out, errOut: std.Err}
	if f.Interactive {
		s.in = std.In
	}
	if !f.NoTTY && stdio.IsTerminal(s.in) && stdio.IsTerminal(std.Out) {
		s.terminal, _ = s.in.(*os.File)
		s.errOut = nil
	} else if f.TTY {
		warning.Ignored.Printf(std.Err, "--tty is ignored, because the input or the output is not a terminal")
	}
	return s
}

// sizeQueue adapts kubectl's sizes of a terminal to client-go's.
type sizeQueue struct{ terminal.TerminalSizeQueue }

func (q sizeQueue) Next() *remotecommand.TerminalSize {
	if size := q.TerminalSizeQueue.Next(); size != nil {
		return &remotecommand.TerminalSize{Width: size.Width, Height: size.Height}
	}
	return nil
}

// exec runs a command in a pod. The error for an exit code is an *ExitError.
func (p *project) exec(ctx context.Context, pod *corev1.Pod, command []string, s session) error {
	options := remotecommand.StreamOptions{Stdin: s.in, Stdout: cmp.Or(s.out, io.Discard), Stderr: s.errOut, Tty: s.terminal != nil}
	address := p.API.CoreV1().RESTClient().Post().Namespace(p.Namespace).Resource("pods").Name(pod.Name).SubResource("exec").Timeout(0).
		VersionedParams(&corev1.PodExecOptions{
			Container: cmp.Or(s.container, pod.Spec.Containers[0].Name), Command: command,
			Stdin: s.in != nil, Stdout: true, Stderr: s.errOut != nil, TTY: options.Tty,
		}, scheme.ParameterCodec).URL()
	if options.Tty {
		before, err := term.MakeRaw(int(s.terminal.Fd()))
		if err != nil {
			return err
		}
		defer term.Restore(int(s.terminal.Fd()), before) //nolint:errcheck // the terminal may be gone
		own := &terminal.TTY{Out: s.out}
		if sizes := own.MonitorSize(own.GetSize()); sizes != nil {
			options.TerminalSizeQueue = sizeQueue{sizes}
		}
	}
	return explain(podstream.Run(ctx, p.Cluster.Config, address, options), pod)
}

// Exit codes of a shell, which Docker uses too.
const (
	exitNotExecutable = 126
	exitNotFound      = 127
	exitInterrupted   = 130
)

func explain(err error, pod *corev1.Pod) error {
	if exit, exited := errors.AsType[utilexec.CodeExitError](err); exited {
		return &ExitError{Code: exit.Code}
	}
	switch _, isLocal := errors.AsType[podstream.LocalError](err); {
	case err == nil || isLocal:
		return err
	case errors.Is(err, context.Canceled):
		return &ExitError{Code: exitInterrupted}
	}
	text := strings.NewReplacer("Internal error occurred: ", "", "error executing command in container: ", "").Replace(err.Error())
	cause := errors.New(stdio.Plain(text))
	switch {
	case strings.Contains(text, podexec.Marker) && strings.Contains(text, "unknown field"): // the option is new in this release
		return fmt.Errorf("node %s runs a version that does not support this: upgrade it", pod.Spec.NodeName)
	case !strings.Contains(text, "container did not start"):
		return cause
	case strings.Contains(text, "not found") || strings.Contains(text, "no such file"):
		return &ExitError{Code: exitNotFound, Cause: cause}
	}
	return &ExitError{Code: exitNotExecutable, Cause: cause}
}

// operate runs an operation of the node that confirms its end.
func (p *project) operate(ctx context.Context, pod *corev1.Pod, request podexec.Request, s session) error {
	err := p.exec(ctx, pod, request.Command(), s)
	switch exit, exited := errors.AsType[*ExitError](err); {
	case exited && exit.Code == podexec.Completed:
		return nil
	case err == nil:
		return fmt.Errorf("the connection to node %s was lost", pod.Spec.NodeName)
	}
	return err
}
