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
	// maxReports bounds what waits for a peer that is away or does not read. The oldest are lost: requests are made again.
	maxReports = 4096
	// prepareTimeout bounds how long a stalled volume delays the hand-over to another binary.
	prepareTimeout = 2 * time.Second
)

// Server keeps the replicas of one host.
type Server struct {
	Config
	listener   *os.File
	supervisor *control.Conn
	pods       *freezer
	over       chan error

	runs      atomic.Uint64 // counts the openings of replicas
	resyncing atomic.Int64  // volumes that send to a replica which is not in sync: they share one rate
	scrubs    chan struct{}

	exportGroups sync.Map // *exportGroup by ID, while its members gather

	mu          sync.Mutex
	copies      map[string]*entry
	attachments map[string]*held // as the supervisor has them
	retired     bool
	peer        *control.Conn
	reports     []control.Report
	told        sync.Cond // there are reports, or another peer
}

// Serve takes over the attachments that wait in the connection to the supervisor, and serves until a peer ends it, or ctx does.
func Serve(ctx context.Context, c Config, listener, supervisor *os.File) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s := &Server{
		Config: c, listener: listener, pods: newFreezer(c), over: make(chan error, 1), scrubs: make(chan struct{}, 1),
		copies: map[string]*entry{}, attachments: map[string]*held{},
	}
	s.told.L = &s.mu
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

// lockDir waits until the last thread of an earlier server has left the kernel.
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
		s.attachments[g.Volume], s.copies[g.Volume] = g, &entry{s: s, name: g.Volume, want: control.Want{Copy: g.Copy}}
	}
	var all sync.WaitGroup
	for _, g := range attachments {
		e := s.copies[g.Volume]
		all.Go(func() { e.resume(g) })
	}
	all.Wait()
}

func (s *Server) outliveSupervisor() {
	_, err := s.supervisor.Receive(&held{}) // it says nothing more
	s.Log.Info("supervisor exited", "error", err)
	s.end(s.succeed(s.Program))
}

func (s *Server) end(err error) {
	select {
	case s.over <- err:
	default: // it ends already
	}
}

// succeed hands all over to a program. To the volumes it is a crash like any other.
func (s *Server) succeed(program string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired {
		return nil
	}
	_ = s.supervisor.Send(held{}) // it may be dead
	return s.become(program, s.listener, slices.Collect(maps.Values(s.attachments)))
}

// retire ends the program, unless it has an attachment.
func (s *Server) retire() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retired = len(s.attachments) == 0; s.retired {
		_ = s.supervisor.Send(held{}) // it may be dead
		s.end(nil)
	}
}

// replace has another program take over, if it runs and understands what it is left.
func (s *Server) replace(program string) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	out, err := exec.CommandContext(ctx, program, "format").Output()
	if format, _ := strconv.Atoi(strings.TrimSpace(string(out))); err == nil && format < Format {
		err = fmt.Errorf("it supports hand-over format %d, and this binary needs %d", format, Format)
	}
	if err == nil && exec.CommandContext(ctx, program, CommandStateCache).Run() != nil {
		err = os.RemoveAll(s.CacheDir()) // the other version would leave the caches stale
	}
	if err == nil {
		s.Log.Info("handing over to another binary", "binary", program)
		callOff := s.prepareRestart()
		defer callOff()
		err = s.succeed(program) // then the supervisor has ended, and this program becomes one
	}
	s.Log.Error("hand-over failed, this binary keeps running", "binary", program, "error", err)
}

// prepareRestart shortens the dirty lists of the attached volumes, which the next server compares while their pods are frozen.
func (s *Server) prepareRestart() (callOff func()) {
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
		if e := s.copies[name]; e != nil && e.open != nil {
			volumes = append(volumes, e.open)
		}
	}
	return volumes
}

// hold tells the supervisor of an attachment.
func (s *Server) hold(g held) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old := s.attachments[g.Volume]
	if s.attachments[g.Volume] = &g; g.Device == "" {
		delete(s.attachments, g.Volume)
	}
	_ = g.send(s.supervisor, g.Device != "" && (old == nil || old.Device != g.Device)) // a dead one is succeeded
}

// accept serves one peer at a time: the last.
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
		go s.tell(conn)
		go s.obey(conn)
	}
}

func (s *Server) greet(conn *control.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.peer != nil {
		_ = s.peer.Close() // it has a successor
	}
	var first []control.Report
	for name, e := range s.copies {
		first = append(first, control.Report{Volume: name, Status: new(e.status)})
	}
	first = append(first, control.Report{Hello: &control.Hello{Program: s.Program, PID: os.Getpid(), CountsIO: true}})
	s.peer, s.reports = conn, append(first, slices.DeleteFunc(s.reports, func(r control.Report) bool { return r.Ask == nil && r.Dial == 0 })...)
	s.told.Broadcast()
}

// report never waits.
func (s *Server) report(r control.Report) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.copies[r.Volume]; e != nil && r.Status != nil {
		e.status = *r.Status
	}
	if len(s.reports) >= maxReports+len(s.copies) {
		if s.reports = s.reports[1:]; s.peer != nil {
			_ = s.peer.Close() // it learns all anew
		}
	}
	s.reports = append(s.reports, r)
	s.told.Broadcast()
}

func (s *Server) tell(conn *control.Conn) {
	for {
		s.mu.Lock()
		for s.peer == conn && len(s.reports) == 0 {
			s.told.Wait()
		}
		if s.peer != conn {
			s.mu.Unlock()
			return
		}
		next := s.reports[0]
		s.reports = s.reports[1:]
		s.mu.Unlock()
		if conn.Send(next) != nil {
			_ = conn.Close() // obey notices
			return
		}
	}
}

func (s *Server) obey(conn *control.Conn) {
	for {
		var order control.Order
		files, err := conn.Receive(&order)
		if err != nil {
			break
		}
		s.carryOut(&order, files)
	}
	_ = conn.Close() // it has failed
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.peer == conn {
		s.peer = nil
		s.told.Broadcast()
	}
}

// carryOut waits for no disk.
func (s *Server) carryOut(o *control.Order, files []*os.File) {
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

// volume is nil unless its replica is open.
func (s *Server) volume(name string) *volume {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.copies[name]; e != nil {
		return e.open
	}
	return nil
}
