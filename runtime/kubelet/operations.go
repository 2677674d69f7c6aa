package kubelet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/cri-streaming/pkg/streaming/remotecommand"

	"shoal/internal/podexec"
	"shoal/internal/rules/composepod"
	"shoal/runtime/engine"
	"shoal/runtime/pods"
)

// operator is an engine that supports package podexec.
type operator interface {
	ExecWith(ctx context.Context, id string, command []string, process podexec.Process, stdio engine.Stdio) (exitCode int, err error)
	AttachFromStart(ctx context.Context, id string, stdio engine.Stdio) error
	Replay(logPath string, files int, stdio engine.Stdio) error
	AttachPiped(ctx context.Context, podUID, container string, stdio engine.Stdio) error
	Signal(ctx context.Context, id, signal string) error
}

// detachWait is how long a detached command has to report that it cannot start.
const detachWait = time.Second

// operation is one request of package podexec.
type operation struct {
	podexec.Request
	engine     operator
	deliveries Deliveries
	pod        *corev1.Pod
	name       string // of the container
	// firstLog is the log of the container's first attempt.
	firstLog string
	// container returns the container's present state, and an error unless it runs.
	container func() (engine.ContainerState, error)
}

func (s *Server) serveOperation(w http.ResponseWriter, r *http.Request, words []string, options *remotecommand.Options) {
	request, command, err := podexec.Parse(words)
	operator, supported := s.cfg.Streams.(operator)
	if err == nil && !supported {
		err = errors.New("the container runtime does not support " + podexec.Marker)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	pod := s.pod(w, r)
	if pod == nil {
		return
	}
	name := r.PathValue("container")
	o := operation{Request: request, engine: operator, deliveries: s.cfg.Deliveries, pod: pod, name: name}
	if slices.ContainsFunc(pod.Spec.Containers, func(c corev1.Container) bool { return c.Name == name }) {
		o.firstLog = s.cfg.Agent.LogPath(pod, name, 0)
	}
	o.container = func() (engine.ContainerState, error) { return s.cfg.Agent.Container(pod.UID, name) }
	remotecommand.ServeExec(linger(w, r), r, o, pod.Name, string(pod.UID), name, command, options, StreamIdle, streamCreation,
		remotecommand.SupportedStreamingProtocols)
}

// ExecInContainer implements remotecommand.Executor.
func (o operation) ExecInContainer(ctx context.Context, _, _, _ string, command []string, in io.Reader, out, errOut io.WriteCloser, tty bool,
	resize <-chan remotecommand.TerminalSize, _ time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	streams := stdio(ctx, in, out, errOut, tty, resize)
	container, err := o.container()
	switch {
	case o.Op == podexec.Attach:
		if composepod.IsPiped(o.pod, o.name) {
			err = o.engine.AttachPiped(ctx, string(o.pod.UID), o.name, streams)
		} else {
			if container.ID != "" {
				err = o.engine.AttachFromStart(ctx, container.ID, streams)
			}
			if errors.Is(err, engine.ErrNotFound) && o.firstLog != "" { // the containers of a finished pod are removed at once
				err = o.engine.Replay(o.firstLog, pods.LogMaxFiles, streams)
			}
		}
		if in != nil {
			go io.Copy(io.Discard, in) //nolint:errcheck // unread input would block the connection, and so the result
		}
		return exitError(podexec.Completed, err)
	case err != nil:
		return err
	case o.Op == podexec.Exec:
		return o.exec(ctx, container, command, streams)
	case o.Op == podexec.Kill:
		return exitError(podexec.Completed, o.engine.Signal(ctx, container.ID, o.Signal))
	case o.Op == podexec.ListDisplaced, o.Op == podexec.RestoreDisplaced, o.Op == podexec.Yield:
		return exitError(podexec.Completed, o.serveDisplaced(ctx, streams.Out))
	}
	return exitError(podexec.Completed, o.copyFiles(container, streams))
}

func (o operation) exec(ctx context.Context, container engine.ContainerState, command []string, streams engine.Stdio) (err error) {
	process := podexec.Process{Dir: o.Dir}
	if o.EnvSize > 0 {
		if process.Env, err = readEnv(streams.In, o.EnvSize); err != nil {
			return err
		}
	}
	if o.User != "" {
		if process.User, err = o.lookUpUser(container); err != nil {
			return err
		}
	}
	if !o.Detach {
		return exitError(o.engine.ExecWith(ctx, container.ID, command, process, streams))
	}
	failed := make(chan error, 1)
	go func() { // ends with the command, and at the latest with the container
		_, err := o.engine.ExecWith(context.WithoutCancel(ctx), container.ID, command, process, engine.Stdio{})
		failed <- err
	}()
	select {
	case err := <-failed:
		return err
	case <-time.After(detachWait):
		return nil
	}
}

func readEnv(in io.Reader, size int) ([]string, error) {
	if in == nil {
		return nil, errors.New("the variables need the standard input")
	}
	text := make([]byte, size)
	if _, err := io.ReadFull(in, text); err != nil {
		return nil, fmt.Errorf("read the variables: %w", err)
	}
	env := strings.Split(string(text), "\x00")
	if slices.ContainsFunc(env, func(entry string) bool { return strings.Index(entry, "=") < 1 }) {
		return nil, errors.New("a variable is not NAME=VALUE")
	}
	return env, nil
}

// checkRootAccess decides whether a caller may act as another user than the container's. The API server has checked that the caller may
// create pods. That access is limited to the pods of Compose projects, and never overrides Pod Security.
func checkRootAccess(pod *corev1.Pod, container string) error {
	nonRoot := pod.Spec.SecurityContext != nil && isTrue(pod.Spec.SecurityContext.RunAsNonRoot)
	containers := slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers)
	i := slices.IndexFunc(containers, func(c corev1.Container) bool { return c.Name == container })
	switch {
	case pod.Labels[composepod.ProjectLabel] == "" || i < 0:
		return errors.New("only the containers of Compose services allow that")
	case nonRoot || containers[i].SecurityContext != nil && isTrue(containers[i].SecurityContext.RunAsNonRoot):
		return errors.New("the pod has runAsNonRoot, so only the container's own user has access")
	case pod.Spec.RuntimeClassName != nil || pod.Spec.HostUsers != nil && !*pod.Spec.HostUsers:
		return errors.New("the node cannot reach the files of a pod with a runtime class or a user namespace")
	}
	return nil
}

func isTrue(value *bool) bool { return value != nil && *value }
