package lab

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"shoal/internal/diskspace"
	"shoal/internal/scheduled"
	"shoal/peer/host/datadir"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/device"
	"shoal/runtime/stats"
)

// APIPort is the peers' one port, the default of peer join.
const APIPort = "7443"

// Peer is one peer of a lab.
type Peer struct {
	Name string
	// Dir is the data directory, and Log the file with the peer's output.
	Dir, Log string
	// API is where its API is reached from the host's loopback.
	API string
	// Address is the peer's address in the underlay, and Second its address in Config.Second.
	Address string
	Second  netip.Addr
	// Host is the machine that it runs on.
	Host *Host
	// Zone is its zone, empty for none.
	Zone string
	// Binary is the executable. A change applies from the next start or command, as in an upgrade.
	Binary string
	// Cgroup is the parent cgroup of the peer's pods.
	Cgroup string
	// ScheduledWork is that of the lab's Config. A change applies from the next start.
	ScheduledWork scheduled.Mode
	// Hooks may be set by Config.Equip.
	Hooks Hooks
	// Took is the time from its first start until it was ready.
	Took time.Duration

	forward *forwarder
	args    []string // of every start
	guest   bool     // it joins as a guest
	bootID  string   // empty until the host is reset

	mu      sync.Mutex
	command *exec.Cmd     // the last that was started
	exited  chan struct{} // closed when command has exited
}

// Hooks customize a peer's lifecycle. Each may be nil.
type Hooks struct {
	// Start starts the peer's process in place of exec.Cmd.Start, on a locked thread in the host's namespace.
	Start func(command *exec.Cmd) error
	// Close is called when nothing of the peer runs any more, before its files are removed.
	Close func() error
}

// environment returns the environment of a lab's processes: this process's variables and more, without those that would point them to
// another cluster, which most Kubernetes users have in their shells.
func environment(more ...string) []string {
	foreign := func(variable string) bool {
		name, _, _ := strings.Cut(variable, "=")
		return name == clientcmd.RecommendedConfigPathEnvVar || name == "SHOAL_DATA_DIR" || name == "SHOAL_TOKEN"
	}
	return slices.Concat(slices.DeleteFunc(os.Environ(), foreign), []string{diskspace.SharedDiskVariable + "=true"}, more)
}

// Start runs `peer join` with the given further arguments and returns when the process runs. A peer that was stopped or killed can be
// started again: it then resumes.
func (p *Peer) Start(args ...string) error {
	log, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	own := []string{"join", "--data-dir", p.Dir, "--name", p.Name, "--advertise", p.Address, "--cgroup-parent", p.Cgroup}
	if p.Zone != "" {
		own = append(own, "--zone", p.Zone)
	}
	command := exec.Command(p.Binary, slices.Concat(own, p.args, args)...)
	command.Env = environment(stats.BootIDVariable+"="+p.bootID, scheduled.Variable+"="+string(p.ScheduledWork))
	command.Stdout, command.Stderr = log, log
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	start := command.Start
	if p.Hooks.Start != nil {
		start = func() error { return p.Hooks.Start(command) }
	}
	if err := p.Host.Do(start); err != nil {
		return fmt.Errorf("starting %s: %w", p.Name, err)
	}
	exited := make(chan struct{})
	p.mu.Lock()
	p.command, p.exited = command, exited
	p.mu.Unlock()
	go func() {
		// The log has the cause of the exit; Wait only reaps the process.
		_ = command.Wait()
		close(exited)
	}()
	return nil
}

// Boot starts the peer and waits until it is ready, for a minute at most.
func (p *Peer) Boot(ctx context.Context, args ...string) error {
	return p.bootWithin(ctx, time.Minute, args...)
}

func (p *Peer) bootWithin(ctx context.Context, limit time.Duration, args ...string) error {
	begun := time.Now()
	if err := p.Start(args...); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	err := p.Await(ctx)
	if p.Took == 0 {
		p.Took = time.Since(begun)
	}
	return err
}

// Dial connects from inside the peer's namespace, as a local process would. The address must be literal.
func (p *Peer) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return p.Host.Dial(ctx, network, address)
}

// Pid is the process ID of the peer, 0 when it does not run.
func (p *Peer) Pid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.command == nil {
		return 0
	}
	select {
	case <-p.exited:
		return 0
	default:
		return p.command.Process.Pid
	}
}

// Exited is closed when the process that was started last has exited; nil if none was started.
func (p *Peer) Exited() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.exited
}

// ExitCode returns the exit status of the process that was started last, or -1 if it has not exited.
func (p *Peer) ExitCode() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.exited:
		return p.command.ProcessState.ExitCode()
	default:
		return -1
	}
}

// Await waits until the peer's API reports ready. If the process exits, Await fails at once with its last log lines. It polls with
// backoff, because every poll is a new connection, and those would be most of the load when many peers start together.
func (p *Peer) Await(ctx context.Context) error {
	for begun := time.Now(); ; {
		if ready, err := p.ready(ctx); ready {
			return nil
		} else if ctx.Err() != nil {
			return fmt.Errorf("%s is not ready: %w (%v); its log ends with:\n%s", p.Name, ctx.Err(), err, p.logTail())
		}
		select {
		case <-p.Exited():
			return fmt.Errorf("%s ended: %s", p.Name, p.logTail())
		case <-ctx.Done():
		case <-time.After(min(max(20*time.Millisecond, time.Since(begun)/20), time.Second)):
		}
	}
}

func (p *Peer) ready(ctx context.Context) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	status, err := p.get(ctx, "https://"+net.JoinHostPort(p.Address, APIPort)+"/readyz")
	if status != 200 || !p.guest {
		return status == 200, err
	}
	// That was the response of its feeder.
	own, err := p.Status(ctx)
	if err == nil && !own.Ready {
		err = fmt.Errorf("its problems: %q", own.Problems)
	}
	return err == nil, err
}

// Status asks the peer for its view of the cluster, over its admin socket.
func (p *Peer) Status(ctx context.Context) (*adminapi.Status, error) {
	return adminapi.NewClientOver(&http.Transport{DisableKeepAlives: true, DialContext: func(context.Context, string, string) (net.Conn, error) {
		return net.Dial("unix", datadir.Dir(p.Dir).Socket())
	}}).Status(ctx)
}

// Command runs another command of the same binary inside the peer's namespace and returns its output.
func (p *Peer) Command(ctx context.Context, args ...string) (string, error) {
	command := exec.CommandContext(ctx, p.Binary, args...)
	command.Env = environment("SHOAL_DATA_DIR=" + p.Dir)
	var out, complaint bytes.Buffer
	command.Stdout, command.Stderr = &out, &complaint
	if err := p.Host.Do(command.Start); err != nil {
		return "", fmt.Errorf("peer %s: %w", args[0], err)
	}
	if err := command.Wait(); err != nil {
		return out.String(), fmt.Errorf("peer %s on %s: %w: %s", strings.Join(args, " "), p.Name, err, strings.TrimSpace(complaint.String()))
	}
	return out.String(), nil
}

// Processes returns the IDs of the peer's process, containerd, shims and containers.
func (p *Peer) Processes() []int {
	return processesOf(p.Host.name, []string{p.Dir, containerd.StateDir(p.Dir)}, p.Cgroup)
}

// Kill sends SIGKILL to the peer's process, containerd, shims and containers. Nothing is cleaned up: files, mounts and cgroups stay.
// [Peer.PowerOff] is a power cut.
func (p *Peer) Kill() error {
	if p.Host == nil {
		return nil // the host was never created
	}
	if pid := p.Pid(); pid != 0 { // first, or it could restart a container that was killed before it
		_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
	}
	asked := false
	err := killAll(func() []int {
		left := p.Processes()
		if len(left) > 0 && asked {
			thaw(p.Cgroup)
		}
		asked = true
		return left
	})
	if exited := p.Exited(); err == nil && exited != nil {
		// Its main thread is gone from its namespace a moment before its other threads have closed their files.
		<-exited
	}
	return err
}

// KillProcess sends SIGKILL to the peer's process only, and waits for it to exit. Its containers keep running.
func (p *Peer) KillProcess() error {
	if pid := p.Pid(); pid != 0 {
		if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
			return err
		}
		<-p.Exited()
	}
	return nil
}

// Stop stops the peer gracefully, as systemd would, and waits for it to exit.
func (p *Peer) Stop(ctx context.Context) error {
	pid := p.Pid()
	if pid == 0 {
		return nil
	}
	if err := syscall.Kill(pid, syscall.SIGTERM); err != nil {
		return err
	}
	select {
	case <-p.Exited():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%s did not exit: %w", p.Name, ctx.Err())
	}
}

// Wipe gives a peer that was killed an empty data directory, as a host with a new disk has.
func (p *Peer) Wipe() error {
	state := containerd.StateDir(p.Dir)
	return errors.Join(device.SweepAll(state), UnmountBelow(p.Dir), UnmountBelow(state), removeCgroups(p.Cgroup), os.RemoveAll(state),
		os.RemoveAll(p.Dir))
}

// logTail returns the last lines of the peer's log.
func (p *Peer) logTail() string {
	log, err := os.ReadFile(p.Log)
	if err != nil {
		return err.Error()
	}
	lines := strings.Split(strings.TrimSpace(string(log)), "\n")
	return strings.Join(lines[max(0, len(lines)-5):], "\n")
}

// close removes everything that the peer left on the machine, its data directory excepted.
func (p *Peer) close() error {
	var failed []error
	if p.forward != nil {
		failed = append(failed, p.forward.close())
	}
	state := containerd.StateDir(p.Dir)
	failed = append(failed, p.Kill(), device.SweepAll(state), UnmountBelow(p.Dir), UnmountBelow(state), removeCgroups(p.Cgroup),
		os.RemoveAll(state))
	if p.Hooks.Close != nil {
		failed = append(failed, p.Hooks.Close())
	}
	if p.Host != nil {
		failed = append(failed, p.Host.close())
	}
	return errors.Join(append(failed, p.removeTunnelSockets())...)
}
