package replvol

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

const (
	// maxReports limits the reports queued for a peer that is down or does not read. The oldest are dropped, which is safe because
	// requests are retried.
	maxReports = 4096
	// prepareTimeout bounds how long a stalled volume delays the hand-over to another binary.
	prepareTimeout = 2 * time.Second
)

// Server manages the replicas of one node.
type Server struct {
	Config
	listener   *os.File
	supervisor *control.Conn
	pods       *freezer
	over       chan error

	runs      atomic.Uint64 // incremented each time a replica is opened
	resyncing atomic.Int64  // volumes that resync an out-of-sync replica; they share one rate limit
	scrubs    chan struct{}

	exportGroups sync.Map // *exportGroup by ID, while its members gather

	mu             sync.Mutex
	replicas       map[string]*entry
	attachments    map[string]*held // mirrors the supervisor's list
	retired        bool
	peer           *control.Conn
	reports        []control.Report
	reportsChanged sync.Cond // signals new reports, or a change of peer
}

// Serve takes over the attachments that the supervisor has queued on its connection, and serves until the peer orders it to exit or
// ctx is done.
func Serve(ctx context.Context, c Config, listener, supervisor *os.File) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &Server{
		Config: c, listener: listener, pods: newFreezer(c), over: make(chan error, 1), scrubs: make(chan struct{}, 1),
		replicas: map[string]*entry{}, attachments: map[string]*held{},
	}
	s.reportsChanged.L = &s.mu
	lock, err := lockDir(c.Root)
	if err != nil {
		return err
	}
	defer lock.Close()
	if s.supervisor, err = control.FileConn(supervisor); err != nil {
		return err
	}
	attachments, err := inherit(s.supervisor)
	if err != nil {
		return err
	}
	peers, err := net.FileListener(listener)
	if err != nil {
		return err
	}
	defer peers.Close()
	if err := errors.Join(disk.Tidy(c.Root), os.RemoveAll(c.StalledDir())); err != nil {
		c.Log.Warn("cannot remove unfinished replicas", "error", err)
	}
	s.resume(attachments)
	go s.outliveSupervisor()
	go s.accept(peers)
	go s.scrub(ctx)
	go s.watchFiles(ctx)
	select {
	case <-ctx.Done():
		return nil
	case err := <-s.over:
		return err
	}
}

// lockDir takes an exclusive flock on root. That blocks until the last thread of the previous server has left the kernel.
func lockDir(root string) (*os.File, error) {
	if err := os.MkdirAll(root, 0o700); err != nil {
		return nil, err
	}
	dir, err := os.Open(root)
	if err != nil {
		return nil, err
	}
	for err = unix.EINTR; errors.Is(err, unix.EINTR); {
		err = unix.Flock(int(dir.Fd()), unix.LOCK_EX)
	}
	return dir, err
}

// resume opens the replicas that have attachments. None of their pods is thawed before all their volumes are known.
func (s *Server) resume(attachments []*held) {
	for _, g := range attachments {
		s.pods.set(g.Pods, true)
		s.attachments[g.Volume] = g
		s.replicas[g.Volume] = &entry{s: s, name: g.Volume, want: control.Want{Copy: g.Copy}}
	}
	var all sync.WaitGroup
	for _, g := range attachments {
		e := s.replicas[g.Volume]
		all.Go(func() { e.resume(g) })
	}
	all.Wait()
}

func (s *Server) outliveSupervisor() {
	_, err := s.supervisor.Receive(&held{}) // the supervisor sends nothing more, so this returns when it exits
	s.Log.Info("supervisor exited", "error", err)
	s.end(s.handOver(s.Program))
}

func (s *Server) end(err error) {
	select {
	case s.over <- err:
	default: // already exiting
	}
}

// handOver tells the supervisor to exit, and executes binary as the new supervisor, with all attachments. The volumes recover as
// from any crash of the server.
func (s *Server) handOver(binary string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired {
		return nil
	}
	_ = s.supervisor.Send(held{}) // the supervisor may be dead
	return s.become(binary, s.listener, slices.Collect(maps.Values(s.attachments)))
}

// retire makes the server and the supervisor exit, unless there is an attachment.
func (s *Server) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.retired = len(s.attachments) == 0
	if s.retired {
		_ = s.supervisor.Send(held{}) // the supervisor may be dead
		s.end(nil)
	}
}

// replace hands over to another binary, if that binary runs and supports the hand-over format.
func (s *Server) replace(binary string) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, binary, "format").Output()
	if format, _ := strconv.Atoi(strings.TrimSpace(string(out))); err == nil && format < Format {
		err = fmt.Errorf("it supports hand-over format %d, and this binary needs %d", format, Format)
	}
	if err == nil {
		s.Log.Info("handing over to another binary", "binary", binary)
		undo := s.prepareRestart()
		defer undo()
		err = s.handOver(binary) // on failure the supervisor has exited, so this binary becomes one
	}
	s.Log.Error("hand-over failed, this binary keeps running", "binary", binary, "error", err)
}

// prepareRestart shortens the dirty lists of the attached volumes, which the next server compares while their pods are frozen.
func (s *Server) prepareRestart() (undo func()) {
	attached := s.attached()
	expect := func(expected bool) {
		for _, v := range attached {
			v.with(func() { v.core.ExpectRestart(expected) })
		}
	}
	expect(true)
	ctx, cancel := context.WithTimeout(context.Background(), prepareTimeout)
	defer cancel()
	for _, v := range attached {
		v.await(ctx, func() bool { return v.savedDirty <= protocol.DefaultMinDirty })
	}
	return func() { expect(false) }
}

// attached lists the open replicas that have an attachment.
func (s *Server) attached() (volumes []*volume) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.attachments {
		if e := s.replicas[name]; e != nil && e.open != nil {
			volumes = append(volumes, e.open)
		}
	}
	return volumes
}

// hold records a new, changed or removed attachment, and sends it to the supervisor.
func (s *Server) hold(g held) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.attachments[g.Volume]
	s.attachments[g.Volume] = &g
	if g.Device == "" {
		delete(s.attachments, g.Volume)
	}
	_ = g.send(s.supervisor, g.Device != "" && (old == nil || old.Device != g.Device)) // see outliveSupervisor
}

// accept serves one peer at a time. A new connection replaces the previous one.
func (s *Server) accept(peers net.Listener) {
	for {
		socket, err := peers.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil {
			time.Sleep(50 * time.Millisecond)
			continue
		}
		conn := control.NewConn(socket.(*net.UnixConn))
		s.greet(conn)
		go s.sendReports(conn)
		go s.receiveOrders(conn)
	}
}

func (s *Server) greet(conn *control.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.peer != nil {
		_ = s.peer.Close() // replaced by conn
	}
	var first []control.Report
	for name, e := range s.replicas {
		first = append(first, control.Report{Volume: name, Status: new(e.status)})
	}
	first = append(first, control.Report{Hello: s.hello()})
	s.peer = conn
	s.reports = append(first, slices.DeleteFunc(s.reports, func(r control.Report) bool { return r.Ask == nil && r.Dial == 0 })...)
	s.reportsChanged.Broadcast()
}

func (c Config) hello() *control.Hello {
	return &control.Hello{Program: c.Program, PID: os.Getpid(), CountsIO: true}
}

// report queues a report for the peer. It never blocks.
func (s *Server) report(r control.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.replicas[r.Volume]; e != nil && r.Status != nil {
		e.status = *r.Status
	}
	if len(s.reports) >= maxReports+len(s.replicas) {
		s.reports = s.reports[1:]
		if s.peer != nil {
			_ = s.peer.Close() // the peer reconnects and gets every status again
		}
	}
	s.reports = append(s.reports, r)
	s.reportsChanged.Broadcast()
}

func (s *Server) sendReports(conn *control.Conn) {
	for {
		s.mu.Lock()
		for s.peer == conn && len(s.reports) == 0 {
			s.reportsChanged.Wait()
		}
		if s.peer != conn {
			s.mu.Unlock()
			return
		}
		next := s.reports[0]
		s.reports = s.reports[1:]
		s.mu.Unlock()
		if conn.Send(next) != nil {
			_ = conn.Close() // receiveOrders notices
			return
		}
	}
}

func (s *Server) receiveOrders(conn *control.Conn) {
	for {
		var order control.Order
		files, err := conn.Receive(&order)
		if err != nil {
			break
		}
		s.handleOrder(&order, files)
	}
	_ = conn.Close() // it has failed
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.peer == conn {
		s.peer = nil
		s.reportsChanged.Broadcast()
	}
}

// handleOrder executes an order, and takes ownership of files. It never blocks on a disk.
func (s *Server) handleOrder(o *control.Order, files []*os.File) {
	switch v := s.volume(o.Volume); {
	case o.Want != nil:
		s.want(o.Volume, *o.Want)
	case o.Become != "":
		go s.replace(o.Become)
	case o.End:
		s.retire()
	case o.QueryIO != 0:
		s.reportIO(o.QueryIO)
	case v == nil:
	case o.Answer != nil:
		v.answer(o.Answer)
	case o.Connection != nil:
		v.connect(o.Connection, files)
	case o.Attach != nil && len(files) == 1:
		v.attach(o.Attach, files[0])
		return
	case o.Export != nil && len(files) == 1:
		go v.export(*o.Export, o.Group, files[0])
		return
	case o.Detach != "":
		v.detach(o.Detach)
	case o.Enter != nil:
		v.changePods(o.Enter.Target, o.Enter)
	case o.Leave != "":
		v.changePods(o.Leave, nil)
	}
	control.CloseAll(files)
}

// volume returns the open replica of a volume, or nil.
func (s *Server) volume(name string) *volume {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.replicas[name]; e != nil {
		return e.open
	}
	return nil
}
