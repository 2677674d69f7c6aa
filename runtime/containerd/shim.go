//go:build linux

package containerd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/pidfd"
	"shoal/internal/sleep"
	"shoal/runtime/containerd/failure"
	"shoal/runtime/containerd/shimapi"
	"shoal/runtime/engine"
)

const (
	shimCallLimit = 5 * time.Second
	// shimHangLimit is how long a shim may not respond before the node reports it. The shim's supervisor replaces a server much sooner.
	shimHangLimit = 30 * time.Second
	shimLog       = "shim.log" // in a shim's directory
)

// shims starts and calls the shared shims. There is one for each build of peer-shim that still has containers, and new containers go to the
// current one.
type shims struct {
	*link
	cgroups *cgroupTree
	current string // name of this build's shim
	fdStore fdStore

	hangLimit time.Duration
	ping      atomic.Pointer[pendingPing]

	launching sync.Mutex // held while a shim's socket is created or removed
}

func newShims(l *link, cgroups *cgroupTree) *shims {
	return &shims{
		link: l, cgroups: cgroups, current: shimName(l.config),
		fdStore: fdStore{kept: map[string]keptContainer{}}, hangLimit: shimHangLimit,
	}
}

// shimName hashes everything that a shim passes on to containers: the binaries, whose paths contain their hashes, and the namespaces
// and limits that the shim inherits from the peer. So a changed service unit applies to new containers.
func shimName(config Config) string {
	identity := []string{config.Shim, config.Runtime}
	for _, namespace := range []string{"mnt", "net", "time"} {
		id, _ := os.Readlink("/proc/thread-self/ns/" + namespace) // a kernel may lack the kind
		identity = append(identity, id)
	}
	for _, file := range []string{"limits", "oom_score_adj"} {
		content, _ := os.ReadFile("/proc/self/" + file)
		identity = append(identity, string(content))
	}
	sum := sha256.Sum256([]byte(strings.Join(identity, "\x00")))
	return hex.EncodeToString(sum[:6])
}

// close stops the shims that have no containers.
func (sh *shims) close() error {
	sh.fdStore.forgetAll()
	var failed []error
	for _, name := range sh.shimNames() {
		failed = append(failed, sh.retire(name))
	}
	return errors.Join(failed...)
}

// shimFor returns the shared shim for a new container of a sandbox, or "" if containerd is to start a shim.
func (sh *shims) shimFor(s *sandbox) string {
	if sh.config.SystemShim || s.Runtime != "" {
		return ""
	}
	return sh.current
}

func (sh *shims) shimDir(name string) string { return filepath.Join(sh.config.StateDir, "h", name) }

func (sh *shims) shimNames() (names []string) {
	entries, _ := os.ReadDir(sh.shimDir("")) // missing before the first pod
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

func (sh *shims) dialShim(name string) (shimapi.Conn, error) { return shimapi.Dial(sh.shimDir(name)) }

// pendingPing is a ping that a shim has not answered yet.
type pendingPing struct {
	shim string
	sent time.Time
}

// checkShims never waits. It pings the shims in the background, and fails while an earlier ping has been unanswered for hangLimit.
func (sh *shims) checkShims(background func(func(context.Context))) error {
	if ping := sh.ping.Load(); ping != nil {
		if waited := time.Since(ping.sent); waited > sh.hangLimit {
			return sh.shimUnavailable(ping.shim, fmt.Errorf("no response for %s", waited.Round(time.Second)))
		}
	} else if sh.ping.CompareAndSwap(nil, &pendingPing{sh.current, time.Now()}) {
		background(func(ctx context.Context) {
			defer sh.ping.Store(nil)
			for _, name := range sh.shimNames() {
				sh.ping.Store(&pendingPing{name, time.Now()})
				shimapi.Hangs(ctx, sh.shimDir(name))
			}
		})
	}
	return nil
}

func notListening(err error) bool {
	return errors.Is(err, unix.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist)
}

// connectShim starts the shim if it is not running. It does not wait for the shim: the socket already listens.
func (sh *shims) connectShim(name string) (shimapi.Conn, error) {
	conn, err := sh.dialShim(name)
	if !notListening(err) {
		return conn, err
	}
	sh.launching.Lock()
	defer sh.launching.Unlock()
	if conn, err = sh.dialShim(name); !notListening(err) {
		return conn, err
	}
	if err := sh.launch(name); err != nil {
		return conn, failure.Disk(err)
	}
	return sh.dialShim(name)
}

// prestart lets the shim start while a sandbox is being set up.
func (sh *shims) prestart() {
	if conn, err := sh.connectShim(sh.current); err == nil { // the container's start reports an error
		conn.Close()
	}
}

// launch starts this build's shim under any name. Under the name of a shim that has died, it takes over the containers in the
// fdStore, and removes the others.
func (sh *shims) launch(name string) error {
	dir := sh.shimDir(name)
	path := filepath.Join(dir, shimapi.Socket)
	if err := errors.Join(os.MkdirAll(dir, 0o700), removeIfThere(path)); err != nil {
		return err
	}
	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		return fmt.Errorf("shim socket: %w", err)
	}
	defer listener.Close()
	listener.SetUnlinkOnClose(false)
	socket, err := listener.File()
	if err != nil {
		return err
	}
	defer socket.Close()
	logFile, err := os.OpenFile(filepath.Join(dir, shimLog), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer logFile.Close()
	inherited, err := sh.fdStore.handOver(name, shimapi.ListenerFD+1)
	defer func() {
		for _, file := range inherited {
			file.Close()
		}
	}()
	if err != nil {
		return err
	}
	if len(inherited) > 1 {
		sh.logger.Warn("both processes of a shim have died; a new shim takes over its containers", "log", logFile.Name())
	}

	command := exec.Command(sh.config.Shim, shimapi.Command, dir, strconv.Itoa(shimapi.ListenerFD+len(inherited)))
	command.Dir = "/"
	command.Env = append(os.Environ(), "PATH="+cmp.Or(os.Getenv("PATH"), "/usr/bin")+":"+sh.runcDir())
	command.ExtraFiles = append([]*os.File{socket}, inherited...) // from shimapi.ListenerFD
	command.Stdout, command.Stderr = logFile, logFile
	if err := detachedBeside(sh.config.CgroupRoot).Start(command); err != nil {
		return fmt.Errorf("start shim: %w", err)
	}
	pidfd.Reap(command)
	return nil
}

// callShim sends a request, and repeats it if the shim dies before it responds. It fails with engine.ErrNotFound if the shim has no such
// container, and with engine.ErrUnavailable if the shim keeps dying. The caller closes the descriptors.
func (sh *shims) callShim(ctx context.Context, name string, request shimapi.Request) (shimapi.Response, []int, error) {
	for pause := time.Millisecond; ; pause *= 2 {
		var response shimapi.Response
		var fds []int
		begun := time.Now()
		conn, err := sh.connectShim(name)
		if err == nil {
			response, fds, err = conn.Exchange(ctx, request)
		}
		switch {
		case err == nil:
			return response, fds, refusal(request, response)
		case time.Since(begun) > shimCallLimit: // a long wait, which may outlast any number of servers
			pause = time.Millisecond
		case pause > shimCallLimit/2:
			return response, nil, sh.shimUnavailable(name, err)
		}
		if err := sleep.For(ctx, pause); err != nil {
			return response, nil, err
		}
	}
}

// sendShim is callShim for a request about c that returns nothing.
func (sh *shims) sendShim(ctx context.Context, c *container, request shimapi.Request) error {
	request.ID = c.ID
	_, _, err := sh.callShim(ctx, c.Shim, request)
	return err
}

func (sh *shims) shimUnavailable(name string, err error) error {
	return fmt.Errorf("%w: the shim does not respond, see %s: %w", engine.ErrUnavailable, filepath.Join(sh.shimDir(name), shimLog), err)
}

func refusal(request shimapi.Request, response shimapi.Response) error {
	switch {
	case response.NotFound:
		return fmt.Errorf("container %s: %w", request.ID, engine.ErrNotFound)
	case response.Error != "":
		return errors.New(response.Error)
	}
	return nil
}

// retire stops a shim and removes its files, unless it has containers.
func (sh *shims) retire(name string) error {
	sh.launching.Lock()
	defer sh.launching.Unlock()
	if conn, err := sh.dialShim(name); !notListening(err) {
		ctx, cancel := context.WithTimeout(context.Background(), shimCallLimit)
		defer cancel()
		var response shimapi.Response
		if err == nil {
			response, _, err = conn.Exchange(ctx, shimapi.Request{Op: shimapi.Shutdown})
		}
		if err != nil {
			sh.logger.Warn("a shim does not respond; an idle shim exits automatically", "error", err)
		}
		if len(response.ProcessIDs) == 0 {
			return nil
		}
		for _, pid := range response.ProcessIDs {
			if process, err := pidfd.Open(pid); err == nil {
				if err := errors.Join(process.Wait(ctx), process.Close()); err != nil {
					return fmt.Errorf("process %d of a shim did not exit: %w", pid, err)
				}
			}
		}
	}
	dir := sh.shimDir(name)
	err := errors.Join(removeIfThere(filepath.Join(dir, shimapi.Socket)), removeIfThere(filepath.Join(dir, shimLog)))
	_ = os.Remove(dir) // a shim that has died leaves files for its successor
	return err
}

func removeIfThere(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
