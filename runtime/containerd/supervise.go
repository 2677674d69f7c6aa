//go:build linux

package containerd

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/hang"
	"shoal/internal/pidfd"
	"shoal/internal/rules/protocol"
	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/fence"
)

// maxStateDir bounds the length of a state directory, in characters: a Unix
// socket's path has 108 bytes and the shims' sockets are 64 hex digits below "s/".
const maxStateDir = 38

const (
	startTimeout = 15 * time.Second // for the daemon to accept connections
	stopTimeout  = 10 * time.Second // for the daemon to exit on SIGTERM
	firstBackoff = 100 * time.Millisecond
	maxBackoff   = 10 * time.Second
	steadyAfter  = 30 * time.Second // a daemon that ran this long restarts without back-off
)

// StateDir returns the directory for the state that a peer with this data directory loses at a reboot. The path is deterministic,
// and short because it holds sockets.
func StateDir(dataDir string) string {
	sum := sha256.Sum256([]byte(filepath.Clean(dataDir)))
	return filepath.Join("/run/shoal", hex.EncodeToString(sum[:6]))
}

// LogFile is where the containerd of a data directory logs.
func LogFile(dataDir string) string { return filepath.Join(StateDir(dataDir), logName) }

const logName = "containerd.log"

// DaemonConfig says how to run the embedded containerd.
type DaemonConfig struct {
	Program  string // absolute path of peer-containerd; see embedded.Find
	Root     string // absolute directory of images and snapshots, kept over reboots
	StateDir string // the peer's state directory, see StateDir
	DataDir  string // the peer's data directory, absolute, if the daemon is to stand in for it
	LogLevel string // default "warn"
	// KubeletDir is advertised to tools that search the host's processes for a kubelet; see poseAsKubelet. Optional.
	KubeletDir string
	// CgroupRoot is that of Config: containerd has a cgroup beside it. Empty leaves it in that of the peer.
	CgroupRoot string
	// FenceAfter is the age of the peer's last renewal at which the daemon fences
	// the pods that must not run twice; default fence.KillAfter.
	FenceAfter time.Duration
	Logger     *slog.Logger
}

// Daemon is a running containerd of our own, restarted when it dies or hangs.
type Daemon struct {
	config DaemonConfig
	cancel context.CancelFunc
	done   chan struct{}

	watchdog hang.Watchdog

	mu  sync.Mutex
	pid int // 0 while none runs
}

// StartDaemon returns once containerd accepts connections. It adopts a daemon that an earlier peer process left running on the same
// directories. Whenever the daemon dies it is restarted with back-off, until Close is called. Containers are not affected. ctx
// bounds only the first start.
func StartDaemon(ctx context.Context, config DaemonConfig) (*Daemon, error) {
	for name, path := range map[string]string{"Program": config.Program, "Root": config.Root, "StateDir": config.StateDir} {
		if !filepath.IsAbs(path) {
			return nil, fmt.Errorf("containerd: %s must be an absolute path, got %q", name, path)
		}
	}
	if len(config.StateDir) > maxStateDir {
		return nil, fmt.Errorf("containerd: state directory %q is longer than %d characters: sockets in it could not be opened",
			config.StateDir, maxStateDir)
	}
	if config.Logger == nil {
		config.Logger = slog.Default()
	}
	if config.LogLevel == "" {
		config.LogLevel = "warn"
	}
	if config.FenceAfter == 0 {
		config.FenceAfter = fence.KillAfter
	}
	for _, dir := range []string{config.Root, config.StateDir} {
		if err := os.MkdirAll(dir, 0o711); err != nil {
			return nil, fmt.Errorf("containerd: %w", failure.Disk(err))
		}
	}
	run, cancel := context.WithCancel(context.WithoutCancel(ctx))
	d := &Daemon{config: config, cancel: cancel, done: make(chan struct{})}
	process, err := d.ensure(ctx)
	if err != nil {
		cancel()
		return nil, err
	}
	go d.supervise(run, process)
	go d.killIfHung(run)
	return d, nil
}

// Socket is where the daemon listens.
func (d *Daemon) Socket() string { return daemonSocket(d.config.StateDir) }

// PID of the daemon, 0 while it is being started again.
func (d *Daemon) PID() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pid
}

// Close stops the supervision. With stop it also terminates the daemon; otherwise the daemon keeps running and the next StartDaemon
// adopts it. Containers keep running either way.
func (d *Daemon) Close(stop bool) error {
	d.cancel()
	<-d.done
	pid := d.PID()
	if !stop || pid == 0 {
		return nil
	}
	if err := terminate(pid, stopTimeout); err != nil || d.config.CgroupRoot == "" {
		return err
	}
	if err := removeDetached(d.config.CgroupRoot); !errors.Is(err, unix.EBUSY) {
		return err
	}
	return nil // other detached processes still run
}

// process is a daemon that was started or adopted.
type process struct {
	pid  int
	gone <-chan struct{} // closed when it exits
}

// ensure adopts the daemon of these directories or starts one.
func (d *Daemon) ensure(ctx context.Context) (process, error) {
	p, found := d.adopt()
	if !found {
		var err error
		if p, err = d.start(); err != nil {
			return p, err
		}
	}
	if d.config.CgroupRoot != "" {
		if err := detachedBeside(d.config.CgroupRoot).Move(p.pid); err != nil {
			d.config.Logger.Warn("containerd may stop before the pods when this host shuts down", "error", err)
		}
	}
	if err := d.waitListening(ctx, p); err != nil {
		return p, err
	}
	d.setPID(p.pid)
	return p, nil
}

func (d *Daemon) setPID(pid int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.pid = pid
}

func (d *Daemon) arguments() []string {
	return []string{
		d.config.Program, "--root", d.config.Root, "--state", filepath.Join(d.config.StateDir, "c"),
		"--address", d.Socket(), "--shim-sockets", filepath.Join(d.config.StateDir, "s"),
		"--log-level", d.config.LogLevel, "--fence", d.config.StateDir, "--fence-after", d.config.FenceAfter.String(),
		"--data-dir", d.config.DataDir,
	}
}

const asKubelet = "/kubelet" // see poseAsKubelet

// poseAsKubelet advertises the kubelet's directory in a command line. Installers of storage drivers, such as Longhorn's, search
// /proc for an argv[0] that ends in "/kubelet", and read its --root-dir. The process keeps its name, so `pkill kubelet` does not
// kill it.
func poseAsKubelet(command *exec.Cmd, kubeletDir string) {
	if kubeletDir != "" {
		command.Args[0] = command.Path + asKubelet
		command.Args = append(command.Args, "--root-dir", kubeletDir)
	}
}

func pidFile(stateDir string) string { return filepath.Join(stateDir, "containerd.pid") }

func daemonSocket(stateDir string) string { return filepath.Join(stateDir, "containerd.sock") }

// findDaemon returns the running daemon of a state directory, or nil. The caller closes the process. The recorded process ID
// alone proves nothing, since the kernel uses it again: the command line must name our socket.
func findDaemon(stateDir string) (running *pidfd.Process, pid int) {
	data, err := os.ReadFile(pidFile(stateDir))
	if err != nil {
		return nil, 0
	}
	if pid, err = strconv.Atoi(string(bytes.TrimSpace(data))); err != nil {
		return nil, 0
	}
	if running, err = pidfd.Open(pid); err != nil {
		return nil, 0
	}
	if !slices.Contains(procStrings(pid, "cmdline"), daemonSocket(stateDir)) {
		_ = running.Close()
		return nil, 0
	}
	return running, pid
}

// procStrings returns the command line or the environment of a process. The result is empty if the process has exited.
func procStrings(pid int, file string) []string {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/%s", pid, file))
	return strings.FieldsFunc(string(data), func(r rune) bool { return r == 0 })
}

// adopt finds a daemon that an earlier peer started.
func (d *Daemon) adopt() (process, bool) {
	running, pid := findDaemon(d.config.StateDir)
	if running == nil {
		return process{}, false
	}
	d.config.Logger.Info("containerd adopted", "pid", pid)
	gone := make(chan struct{})
	go func() {
		defer close(gone)
		defer running.Close()
		_ = running.Wait(context.Background()) // after an error, the supervisor adopts the daemon again
	}()
	return process{pid: pid, gone: gone}, true
}

// start runs the daemon in its own session, so that a Ctrl-C meant for the peer does not reach it. It logs to a file, because a pipe
// would break when the peer exits.
func (d *Daemon) start() (process, error) {
	logFile, err := os.OpenFile(filepath.Join(d.config.StateDir, logName), os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return process{}, fmt.Errorf("containerd: %w", failure.Disk(err))
	}
	defer logFile.Close()
	arguments := d.arguments()
	command := exec.Command(arguments[0], arguments[1:]...)
	poseAsKubelet(command, d.config.KubeletDir)
	command.Stdout, command.Stderr = logFile, logFile
	command.Dir = d.config.StateDir
	command.Env = append(os.Environ(), levelVariable+strconv.Itoa(int(protocol.Current)))
	command.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := command.Start(); err != nil {
		return process{}, fmt.Errorf("containerd: %w", err)
	}
	p := process{pid: command.Process.Pid, gone: pidfd.Reap(command)}
	if err := os.WriteFile(pidFile(d.config.StateDir), []byte(strconv.Itoa(p.pid)), 0o600); err != nil {
		return p, errors.Join(fmt.Errorf("containerd: %w", failure.Disk(err)), terminate(p.pid, stopTimeout))
	}
	return p, nil
}

// waitListening returns once the daemon's socket accepts connections.
func (d *Daemon) waitListening(ctx context.Context, p process) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for pause := time.Millisecond; ; pause = min(2*pause, 20*time.Millisecond) {
		conn, err := net.Dial("unix", d.Socket())
		if err == nil {
			return conn.Close()
		}
		select {
		case <-p.gone:
			return fmt.Errorf("containerd exited at startup: %s", d.lastLog())
		case <-ctx.Done():
			return fmt.Errorf("containerd is not responding on %s: %w: %s", d.Socket(), ctx.Err(), d.lastLog())
		case <-time.After(pause):
		}
	}
}

// lastLog is the end of the daemon's log, for error messages.
func (d *Daemon) lastLog() string {
	data, err := os.ReadFile(filepath.Join(d.config.StateDir, logName))
	if err != nil {
		return err.Error()
	}
	data = bytes.TrimSpace(data)
	if i := bytes.LastIndexByte(data, '\n'); i >= 0 {
		data = data[i+1:]
	}
	return string(data)
}

// supervise starts the daemon again when it dies.
func (d *Daemon) supervise(ctx context.Context, p process) {
	defer close(d.done)
	backoff := firstBackoff
	for {
		since := time.Now()
		select {
		case <-ctx.Done():
			return
		case <-p.gone:
			d.config.Logger.Warn("containerd died, starting it again", "pid", p.pid, "log", d.lastLog())
		}
		d.setPID(0)
		if time.Since(since) > steadyAfter {
			backoff = firstBackoff
		}
		for {
			var err error
			if p, err = d.ensure(ctx); err == nil {
				break
			}
			if ctx.Err() != nil {
				return
			}
			d.config.Logger.Error("containerd does not start", "error", err, "next try in", backoff)
			select {
			case <-ctx.Done():
				return
			case <-time.After(backoff):
			}
			backoff = min(2*backoff, maxBackoff)
		}
	}
}

// terminate sends SIGTERM, then SIGKILL after grace, and waits for the exit.
func terminate(pid int, grace time.Duration) error {
	running, err := pidfd.Open(pid)
	if errors.Is(err, unix.ESRCH) {
		return nil
	}
	if err != nil {
		return err
	}
	defer running.Close()
	for _, step := range []struct {
		signal unix.Signal
		wait   time.Duration
	}{{unix.SIGTERM, grace}, {unix.SIGKILL, grace}} {
		if err := running.Signal(step.signal); errors.Is(err, unix.ESRCH) {
			return nil
		}
		if exitsWithin(running, step.wait) {
			return nil
		}
	}
	return fmt.Errorf("process %d did not exit", pid)
}

func exitsWithin(process *pidfd.Process, limit time.Duration) bool {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	return process.Wait(ctx) == nil
}
