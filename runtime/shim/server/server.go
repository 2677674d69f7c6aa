//go:build linux

// Package server implements shimapi for the containers of many pods. It may be killed at any instant: package supervisor keeps what a successor
// needs.
//
// No lock is shared between containers while a runtime, a log or a client is waited for, so one container cannot delay another.
package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"shoal/runtime/containerd/shimapi"
	"shoal/runtime/shim/reaper"
	"shoal/runtime/shim/supervisor"
)

const (
	// idleExit is how long a shim without containers waits for the next one.
	idleExit = 10 * time.Minute
	// trimAfter is the time after the last start or deletion at which free memory is returned to the kernel.
	trimAfter = 5 * time.Second
	maxProcs  = 4
	gcPercent = 40
)

var errNotFound = errors.New("no such container")

type server struct {
	dir     string
	link    *supervisor.Link
	reaper  *reaper.Reaper
	null    *os.File
	standby standby
	names   atomic.Uint64 // of temporary files
	trim    *time.Timer
	idle    *time.Timer

	mu          sync.Mutex
	tasks       map[string]*task
	terminating bool // after SIGTERM
}

// Run serves until the process exits, and returns only an error of its start. It must be called by the main goroutine.
func Run(dir string) (err error) {
	runtime.LockOSThread() // see Link.Succeed
	runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), maxProcs))
	debug.SetGCPercent(gcPercent)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, unix.SIGTERM, unix.SIGINT)
	s := &server{dir: dir, tasks: map[string]*task{}}
	if s.reaper, err = reaper.New(); err != nil {
		return err
	}
	if s.null, err = os.OpenFile(os.DevNull, os.O_RDWR, 0); err != nil {
		return err
	}
	var containers []shimapi.Container
	if s.link, containers, err = supervisor.Connect(); err != nil {
		return err
	}
	socket := os.NewFile(shimapi.ListenerFD, "listener")
	defer socket.Close()
	listener, err := net.FileListener(socket)
	if err != nil {
		return err
	}
	s.standby.reaper, s.standby.null = s.reaper, s.null
	s.trim = time.AfterFunc(trimAfter, debug.FreeOSMemory)
	s.idle = time.AfterFunc(idleExit, func() { s.exitIfEmpty(func() {}) })
	go s.reaper.Run()
	if err := s.takeOver(containers); err != nil {
		return err
	}
	go s.accept(listener)
	go func() {
		<-signals
		s.exitIfTerminating(true)
	}()
	for {
		slog.Error("the shim has no supervisor", "error", s.link.Succeed(dir))
		time.Sleep(time.Second)
	}
}

func (s *server) accept(listener net.Listener) {
	for {
		conn, err := listener.Accept()
		if err != nil {
			slog.Error("could not accept a connection", "error", err)
			time.Sleep(100 * time.Millisecond)
			continue
		}
		go s.serve(shimapi.Conn{UnixConn: conn.(*net.UnixConn)})
	}
}

func (s *server) serve(conn shimapi.Conn) {
	defer conn.Close()
	var request shimapi.Request
	fds, err := conn.Receive(&request)
	shimapi.CloseFDs(fds...)
	if err != nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() {
		defer cancel()
		_, _ = conn.Read(make([]byte, 1)) // a client sends nothing more, so this returns when the connection closes
	}()
	response, fds, err := s.handle(ctx, conn, request)
	defer shimapi.CloseFDs(fds...)
	if err != nil {
		response = shimapi.Response{Error: err.Error(), NotFound: errors.Is(err, errNotFound)}
	}
	_ = conn.Send(response, fds...) // the client may be gone
}

// handle returns the last response, with descriptors that the caller closes.
func (s *server) handle(ctx context.Context, conn shimapi.Conn, r shimapi.Request) (response shimapi.Response, fds []int, err error) {
	switch r.Op {
	case shimapi.Start:
		t, err := s.start(ctx, r.ID, r.Task)
		if err != nil {
			return response, nil, err
		}
		response, fds = t.share()
		return response, fds, nil
	case shimapi.Ping:
		s.lookup("")
		s.reaper.Ping()
		return response, nil, nil
	case shimapi.Delete:
		return response, nil, s.delete(ctx, r.ID)
	case shimapi.Shutdown:
		s.exitIfEmpty(func() { _ = conn.Send(shimapi.Response{ProcessIDs: []int{os.Getpid(), os.Getppid()}}) })
		return response, nil, nil
	}
	t, err := s.find(ctx, r.ID)
	if err != nil {
		return response, nil, err
	}
	switch r.Op {
	case shimapi.State, shimapi.Wait:
		if r.Op == shimapi.State && t.running() {
			response, fds = t.share()
		} else {
			response, err = shimapi.Response{PID: t.pid, Exit: &t.exit}, await(ctx, t.exited)
		}
	case shimapi.Kill:
		err = t.signal(unix.Signal(r.Signal))
	case shimapi.Update:
		err = s.update(ctx, t, r.Spec)
	case shimapi.Input:
		fds, err = t.input()
	case shimapi.CloseInput:
		err = s.closeInput(t)
	case shimapi.Resize:
		err = t.resize(r.Width, r.Height)
	case shimapi.Exec:
		response.Exit, err = s.exec(ctx, conn, t, r)
	default:
		err = fmt.Errorf("this shim does not support the operation %q", r.Op)
	}
	return response, fds, err
}

func await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (s *server) lookup(id string) *task {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.tasks[id]
}

// find waits for a container that is being started.
func (s *server) find(ctx context.Context, id string) (*task, error) {
	t := s.lookup(id)
	if t == nil {
		return nil, errNotFound
	}
	if err := await(ctx, t.ready); err != nil {
		return nil, err
	}
	if t.err != nil {
		return nil, errNotFound
	}
	return t, nil
}

// add returns the task that has the same ID, or t if there is none.
func (s *server) add(t *task) *task {
	s.mu.Lock()
	defer s.mu.Unlock()
	if found := s.tasks[t.id]; found != nil {
		return found
	}
	s.tasks[t.id] = t
	s.trim.Reset(trimAfter)
	return t
}

func (s *server) remove(t *task) {
	s.mu.Lock()
	delete(s.tasks, t.id)
	s.trim.Reset(trimAfter)
	s.idle.Reset(idleExit)
	s.mu.Unlock()
	s.exitIfTerminating(false)
}

// exitIfEmpty calls farewell and exits, unless there is a container.
func (s *server) exitIfEmpty(farewell func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.tasks) == 0 {
		farewell()
		os.Exit(0)
	}
}

// exitIfTerminating makes SIGTERM take effect once the exit of every container is recorded. A host that shuts down signals the shim and the
// containers together.
func (s *server) exitIfTerminating(signaled bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.terminating = s.terminating || signaled
	if !s.terminating {
		return
	}
	for _, t := range s.tasks {
		select {
		case <-t.exited:
		default:
			return
		}
	}
	os.Exit(0)
}
