package control

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"shoal/internal/detached"
)

// The roles of the program's two processes.
const (
	RoleHold  = "hold"
	RoleServe = "serve"
)

// Place is where a program works.
type Place struct {
	// Root is the directory of the replicas. StateDir is the peer's, with the socket, the log and the pods that the fence lists.
	Root, StateDir string
	// Cluster is the ID of the one that copies belong to.
	Cluster string
}

func (p Place) socket() string { return filepath.Join(p.StateDir, "volumes.sock") }

// CacheDir holds the state caches of the open replicas, see disk.OpenCached.
func (p Place) CacheDir() string { return filepath.Join(p.StateDir, "volumes.cache") }

// StalledDir has a file for each attached volume whose disk is stalled or has failed while another replica is in sync.
func (p Place) StalledDir() string { return filepath.Join(p.StateDir, "volumes.stalled") }

// WantsFailover reports whether [Place.StalledDir] has one. It works while the peer is down, as it is on a full disk.
func (p Place) WantsFailover() bool {
	volumes, _ := os.ReadDir(p.StalledDir()) // it exists only after a stall
	return len(volumes) > 0
}

// LogFile is what the program writes to.
func (p Place) LogFile() string { return filepath.Join(p.StateDir, "volumes.log") }

// Args are those of the program's start in a role, with the numbers of its socket and of its inheritance, which is 0 for the first.
func (p Place) Args(role string, listener, inheritance int) []string {
	return []string{
		role, "--root", p.Root, "--state", p.StateDir, "--cluster", p.Cluster,
		"--listener", strconv.Itoa(listener), "--inheritance", strconv.Itoa(inheritance),
	}
}

// ErrNoProgram says that none runs.
var ErrNoProgram = errors.New("peer-volumes is not running")

// Dial connects to the program. While one process succeeds another the socket stays open, so this succeeds, and the answer comes later.
func (p Place) Dial(ctx context.Context) (*Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, Network, p.socket())
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ECONNREFUSED) {
		return nil, ErrNoProgram
	}
	if err != nil {
		return nil, err
	}
	return NewConn(conn.(*net.UnixConn)), nil
}

// Start starts peer-volumes, which must not be running. It can be dialed at once.
func (p Place) Start(program string, cgroup detached.Cgroup) error {
	if err := os.MkdirAll(p.StateDir, 0o711); err != nil {
		return err
	}
	if err := os.Remove(p.socket()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	listener, err := listenPrivately(p.socket())
	if err != nil {
		return err
	}
	defer listener.Close()
	log, err := os.OpenFile(p.LogFile(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	command := exec.Command(program, p.Args(RoleHold, 3, 0)...) //nolint:noctx // it outlives the caller
	command.Stderr, command.Dir, command.ExtraFiles = log, "/", []*os.File{listener}
	if err := cgroup.Start(command); err != nil {
		return err
	}
	go func() { _ = command.Wait() }() // its socket tells of its end
	return nil
}

// listenPrivately lets nobody else connect, not for a moment: keys pass through the socket.
func listenPrivately(path string) (*os.File, error) {
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_SEQPACKET|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	socket := os.NewFile(uintptr(fd), path)
	err = syscall.Bind(fd, &syscall.SockaddrUnix{Name: path})
	if err == nil {
		err = os.Chmod(path, 0o600)
	}
	if err == nil {
		err = syscall.Listen(fd, 16)
	}
	if err != nil {
		return nil, errors.Join(&fs.PathError{Op: "listen", Path: path, Err: err}, socket.Close())
	}
	return socket, nil
}

// Stop kills the program, if one runs, and returns when it has gone. Whatever still uses a volume gets errors from then on.
func (p Place) Stop(ctx context.Context) error {
	for {
		conn, err := p.Dial(ctx)
		if errors.Is(err, ErrNoProgram) {
			return nil
		}
		if err != nil {
			return err
		}
		_ = conn.SetDeadline(time.Now().Add(time.Second)) // then it is asked again
		var r Report
		for err == nil && r.Hello == nil {
			_, err = conn.Receive(&r)
		}
		_ = conn.Close() // nothing was sent
		if r.Hello != nil {
			if group, err := syscall.Getpgid(r.Hello.PID); err == nil && group != syscall.Getpgrp() {
				_ = syscall.Kill(-group, syscall.SIGKILL) // both processes; they may have ended
			}
		}
		time.Sleep(10 * time.Millisecond)
	}
}
