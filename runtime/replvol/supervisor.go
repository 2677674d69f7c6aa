package replvol

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/protocol"
)

// Format is the version of the hand-over between two binaries: the command line, [held], and the shared memory of package fuse.
const Format = 1

// CommandStateCache is a subcommand that does nothing.
//
// For 0.7: its server deletes the state caches of disk.OpenCached before it hands over to a binary in which the subcommand fails.
const CommandStateCache = "state-cache"

// exitGrace is how long a supervisor stays after SIGTERM. If the server got the signal too, it exits meanwhile. If not, it takes over.
const exitGrace = time.Second

// Config configures both the supervisor and the server.
type Config struct {
	control.Place
	// Program is the path of the binary that this process was started from.
	Program string
	Log     *slog.Logger
}

// held is the state of an attachment that outlives a server, and the message between server and supervisor. The first message of an
// attachment carries two descriptors: /dev/fuse, and the shared memory of its requests. A message without Device removes the
// volume's attachment. A message without Volume ends the list of inherited attachments or, if the server sends it, makes the
// supervisor exit.
type held struct {
	Volume string          `json:"volume,omitempty"`
	Copy   protocol.CopyID `json:"copy,omitempty"`
	control.Attach
	Appeared bool          `json:"appeared,omitempty"`
	Pods     []control.Pod `json:"pods,omitempty"`

	files []*os.File
}

func (h *held) send(to *control.Conn, withFiles bool) error {
	if !withFiles {
		return to.Send(h)
	}
	return to.Send(h, h.files[0], h.files[1])
}

// queueAttachments creates a socket pair and queues all attachments in it. It returns this process's end, and the end for the
// process that inherits them.
func queueAttachments(attachments []*held) (*control.Conn, *os.File, error) {
	a, b, err := control.Pair(unix.SOCK_SEQPACKET)
	if err != nil {
		return nil, nil, err
	}
	_ = unix.SetsockoptInt(int(a.Fd()), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, 64<<20) // the default buffer holds only a few hundred
	conn, err := control.FileConn(a)
	if err != nil {
		return nil, nil, errors.Join(err, b.Close())
	}
	err = conn.SetWriteDeadline(time.Now().Add(time.Second)) // there is no reader yet
	for _, g := range attachments {
		err = errors.Join(err, g.send(conn, true))
	}
	if err = errors.Join(err, conn.Send(held{}), conn.SetWriteDeadline(time.Time{})); err != nil {
		return nil, nil, errors.Join(err, conn.Close(), b.Close())
	}
	return conn, b, nil
}

func inherit(from *control.Conn) (attachments []*held, err error) {
	for {
		g := &held{}
		if g.files, err = from.Receive(g); err != nil || g.Volume == "" {
			return attachments, err
		}
		if len(g.files) != 2 {
			return nil, fmt.Errorf("volume %s was left with %d descriptors", g.Volume, len(g.files))
		}
		attachments = append(attachments, g)
	}
}

// become replaces this process by binary in the supervisor's role, and passes the attachments on. It returns only if that fails.
func (c Config) become(binary string, listener *os.File, attachments []*held) error {
	conn, inheritance, err := queueAttachments(attachments)
	if err != nil {
		return err
	}
	defer conn.Close()
	defer inheritance.Close()
	var fds [2]int
	for i, file := range []*os.File{listener, inheritance} {
		if fds[i], err = unix.Dup(int(file.Fd())); err != nil { // a duplicate has no close-on-exec flag
			return err
		}
		defer unix.Close(fds[i])
	}
	return syscall.Exec(binary, append([]string{binary}, c.Args(control.RoleHold, fds[0], fds[1])...), os.Environ())
}

// Hold is the supervisor. It runs a server and restarts it whenever it dies, until a server tells it to exit or ctx is done.
// inheritance carries the attachments of the previous process, and is nil on the first start.
func Hold(ctx context.Context, c Config, listener, inheritance *os.File) error {
	// Writeback of the attachments' pages waits for peer-volumes, so its memory allocations must not wait for writeback, and the
	// OOM killer must spare it. Child processes inherit both settings.
	runtime.LockOSThread()
	flusher, spared := unix.Prctl(unix.PR_SET_IO_FLUSHER, 1, 0, 0, 0), os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0)
	if err := errors.Join(flusher, spared); err != nil {
		c.Log.Warn("volumes may stall under memory pressure: CAP_SYS_RESOURCE is missing", "error", err)
	}
	h := &supervisor{Config: c, listener: listener, pods: newFreezer(c)}
	if inheritance == nil { // since the last server, the disk may have lost unsynced writes
		if err := os.RemoveAll(c.CacheDir()); err != nil {
			return err
		}
	}
	_ = os.Mkdir(c.CacheDir(), 0o700) // replicas work without a cache
	if inheritance != nil {
		from, err := control.FileConn(inheritance)
		if err != nil {
			return err
		}
		h.attachments, err = inherit(from)
		if err = errors.Join(err, from.Close()); err != nil {
			return err
		}
	}
	for pause := time.Duration(0); ; {
		for _, g := range h.attachments {
			h.pods.set(g.Pods, true)
		}
		time.Sleep(pause)
		begun := time.Now()
		over, err := h.run(ctx)
		if over || ctx.Err() != nil {
			return nil
		}
		c.Log.Error("server exited, restarting it", "error", err)
		pause = min(2*pause+10*time.Millisecond, time.Second)
		if time.Since(begun) > time.Second {
			pause = 0
		}
	}
}

type supervisor struct {
	Config
	listener    *os.File
	attachments []*held
	pods        *freezer
}

// run starts one server and tracks its attachments. It returns as soon as the server has closed its socket, because the next server
// waits for the directory's lock. over is set if the server told the supervisor to exit.
func (h *supervisor) run(ctx context.Context) (over bool, err error) {
	conn, inheritance, err := queueAttachments(h.attachments)
	if err != nil {
		return false, err
	}
	defer conn.Close()
	server := exec.Command("/proc/self/exe", h.Args(control.RoleServe, 3, 4)...) //nolint:noctx // it outlives this process
	server.Args[0] = h.Program
	server.Stderr = os.Stderr
	server.ExtraFiles = []*os.File{h.listener, inheritance}
	if err := errors.Join(server.Start(), inheritance.Close()); err != nil {
		return false, err
	}
	defer context.AfterFunc(ctx, func() { _ = conn.SetReadDeadline(time.Now().Add(exitGrace)) })() // unblocks Receive
	go func() { _ = server.Wait() }()                                                              // the log has the cause of its exit
	for {
		g := &held{}
		if g.files, err = conn.Receive(g); err != nil {
			if !errors.Is(err, io.EOF) && ctx.Err() == nil {
				_ = server.Process.Kill() // it may have exited already
			}
			return false, err
		}
		if g.Volume == "" {
			return true, nil
		}
		h.note(g)
	}
}

func (h *supervisor) note(g *held) {
	if i := slices.IndexFunc(h.attachments, func(old *held) bool { return old.Volume == g.Volume }); i >= 0 {
		if old := h.attachments[i]; g.Device == old.Device {
			g.files = old.files
		} else {
			control.CloseAll(old.files)
		}
		h.attachments = slices.Delete(h.attachments, i, i+1)
	}
	if len(g.files) == 2 {
		h.attachments = append(h.attachments, g)
	}
}
