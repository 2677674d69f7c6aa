// Package fleet runs whole peers in one process under virtual time. dragonboat, serf, the Kubernetes API and everything between are production code;
// only the network, the store's disk, the clock and the kernel interfaces are replaced.
//
// Unlike sim/model it is not deterministic, because goroutine scheduling cannot be controlled, but it runs all the code that the model omits. Faults
// are generated from a seed, which a failure prints.
//
// A fleet runs inside a testing/synctest bubble. It may block only on channels, condition variables and timers; a real socket would stop the clock.
package fleet

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/apiserver/pkg/server/healthz"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"shoal/peer"
	"shoal/peer/daemon/config"
	"shoal/peer/pki"
	"shoal/peer/pki/kube"
)

// port is the one port of every peer.
const port = 7443

// Epoch is the time at which a fleet starts. A bubble starts in 2000, which is before the epoch of revisions. Also, some upstream code remembers the
// process's start time, which must not be in a fleet's future.
var Epoch = time.Date(2040, 1, 1, 0, 0, 0, 0, time.UTC)

// lingering is how long library goroutines outlive their owners, until their timers fire. Close must wait for them, because a bubble's clock stops
// when its test returns. Upstream's error handler sleeps until a time that it remembers from the previous bubble, which had the same start time: so
// for up to the length of that bubble.
const lingering = 15 * time.Minute

// Fleet is a cluster in one process.
type Fleet struct {
	Network *Network
	Log     *slog.Logger
	// SeedsFromDisk gives a peer the founder's address only until it has served once.
	SeedsFromDisk bool
	// ReadLeases starts the peers with --read-leases.
	ReadLeases bool

	dir   string
	ctx   context.Context
	end   context.CancelFunc
	never chan struct{}

	mu        sync.Mutex
	machines  []*Machine
	processes map[string]*peerProcess // by machine
	tokens    map[bool]string         // join tokens: true for guests, false for peers
	client    netip.Addr
	watchers  sync.WaitGroup
}

// peerProcess is one run of a peer, from its start to its exit.
type peerProcess struct {
	stop   context.CancelFunc
	killed chan struct{} // closed by Kill: nothing that the process does has an effect afterwards
	done   chan struct{}
	err    error
	inside atomic.Pointer[config.Inside] // nil until the peer serves
}

func (l *peerProcess) alive() bool {
	select {
	case <-l.killed:
		return false
	default:
		return true
	}
}

// Open creates a fleet without machines. dir holds the peers' small files. It must be called in a bubble.
func Open(dir string, seed uint64, log *slog.Logger) *Fleet {
	if now := time.Now(); now.Before(Epoch) {
		time.Sleep(Epoch.Sub(now))
	}
	// Upstream's goroutines wait for this channel inside the bubble, so the channel must be created there.
	never := make(chan struct{})
	wait.NeverStop = never
	// Upstream's check compares the time with one that a goroutine of the first bubble stores. It would fail in every later bubble that lasts longer.
	healthz.LogHealthz = healthz.NamedCheck("log", func(*http.Request) error { return nil })
	ctx, end := context.WithCancel(context.Background())
	return &Fleet{
		Network: NewNetwork(seed), Log: log, dir: dir, ctx: ctx, end: end, never: never, processes: map[string]*peerProcess{},
		tokens: map[bool]string{},
		client: netip.MustParseAddr("198.51.100.1"),
	}
}

// Add creates a machine. When started, the first one initializes the cluster and all others join it.
func (f *Fleet) Add(zone string) *Machine {
	f.mu.Lock()
	defer f.mu.Unlock()
	i := len(f.machines)
	address := netip.AddrFrom4([4]byte{192, 0, 2 + byte(i/250), byte(1 + i%250)})
	name := fmt.Sprintf("peer-%d", i+1)
	m := newMachine(f.Network, name, address, filepath.Join(f.dir, name), filepath.Join(f.dir, "proc"))
	if err := errors.Join(m.disk.Make(m.dir), makeProc(m.proc)); err != nil {
		panic(err) // an in-memory file system and a test directory
	}
	m.Zone = zone
	m.fleet = f
	f.machines = append(f.machines, m)
	f.watchers.Go(func() { m.watch(f.ctx) })
	return m
}

// Machines returns all machines.
func (f *Fleet) Machines() []*Machine {
	f.mu.Lock()
	defer f.mu.Unlock()
	return append([]*Machine(nil), f.machines...)
}

// trusted returns the machines that are not guests.
func (f *Fleet) trusted() []*Machine { return withoutGuests(f.Machines()) }

func withoutGuests(machines []*Machine) []*Machine {
	return slices.DeleteFunc(slices.Clone(machines), func(m *Machine) bool { return m.Guest })
}

func guestsOf(all []*Machine) []*Machine {
	return slices.DeleteFunc(slices.Clone(all), func(m *Machine) bool { return !m.Guest })
}

// Start starts the peer of a machine: `peer join`. It returns at once.
func (f *Fleet) Start(m *Machine) {
	ctx, stop := context.WithCancel(f.ctx)
	l := &peerProcess{stop: stop, killed: make(chan struct{}), done: make(chan struct{})}
	f.mu.Lock()
	if old := f.processes[m.Name]; old != nil {
		select {
		case <-old.done:
		default:
			panic("fleet: " + m.Name + " runs already")
		}
	}
	f.processes[m.Name] = l
	cfg := config.Config{
		DataDir: m.dir, Name: m.Name, Advertise: m.Address.String(), Port: port, Zone: m.Zone, Version: "fleet", Output: io.Discard,
		Witness: m.Witness, ReadLeases: f.ReadLeases,
		Logger: f.Log.With("peer", m.Name), Machine: process{m, l.alive}.parts(),
	}
	cfg.Machine.Observe = func(inside config.Inside) {
		m.setID(inside.PeerID)
		l.inside.Store(&inside)
	}
	if m != f.machines[0] && (!f.SeedsFromDisk || m.ID() == "") {
		cfg.Addresses = []string{net.JoinHostPort(f.machines[0].Address.String(), fmt.Sprint(port))}
		cfg.Token = f.tokens[m.Guest]
	}
	f.mu.Unlock()
	go func() {
		defer close(l.done)
		pprof.SetGoroutineLabels(pprof.WithLabels(ctx, pprof.Labels("peer", m.Name))) // to distinguish the peers in profiles
		l.err = peer.Run(ctx, cfg)
		if l.err != nil && l.alive() && ctx.Err() == nil {
			f.Log.Error("a peer has ended by itself", "peer", m.Name, "error", l.err)
		}
	}()
}

// Stop shuts a peer down gracefully, like SIGTERM, and waits for its exit.
func (f *Fleet) Stop(m *Machine) error {
	l := f.processOf(m)
	l.stop()
	<-l.done
	return l.err
}

// Kill stops a peer like kill -9: its connections are reset, and unsynced writes are lost. Containers keep running.
func (f *Fleet) Kill(m *Machine) {
	l := f.processOf(m)
	close(l.killed)
	f.Network.Reset(m.Address)
	m.disk.Fail() // after the network, or the peer could acknowledge a write that its disk loses
	l.stop()
	<-l.done // the remaining goroutines finish without any effect
	f.Network.Reset(m.Address)
	m.disk.Restore()
}

// Crash cuts a machine's power. Its connections are not reset, but stall.
func (f *Fleet) Crash(m *Machine) {
	f.Isolate(m, true)
	f.Kill(m)
	m.crash()
}

// Running reports whether a peer runs on the machine.
func (f *Fleet) Running(m *Machine) bool {
	f.mu.Lock()
	l := f.processes[m.Name]
	f.mu.Unlock()
	if l == nil {
		return false
	}
	select {
	case <-l.done:
		return false
	default:
		return true
	}
}

// Inside returns a peer's internals for the checkers, or false if the peer is not serving.
func (f *Fleet) Inside(m *Machine) (config.Inside, bool) {
	f.mu.Lock()
	l := f.processes[m.Name]
	f.mu.Unlock()
	if l == nil || !l.alive() || !f.Running(m) {
		return config.Inside{}, false
	}
	if inside := l.inside.Load(); inside != nil {
		return *inside, true
	}
	return config.Inside{}, false
}

func (f *Fleet) processOf(m *Machine) *peerProcess {
	f.mu.Lock()
	defer f.mu.Unlock()
	l := f.processes[m.Name]
	if l == nil {
		panic("fleet: " + m.Name + " was never started")
	}
	return l
}

// Isolate disconnects a machine from all other machines and from clients, or reconnects it.
func (f *Fleet) Isolate(m *Machine, cut bool) {
	for _, other := range f.Machines() {
		if other != m {
			f.Network.Cut(m.Address, other.Address, cut)
			f.Network.Cut(other.Address, m.Address, cut)
		}
	}
	f.Network.Cut(m.Address, f.client, cut)
	f.Network.Cut(f.client, m.Address, cut)
}

// Config returns an administrator's client configuration for one peer's API. A guest has no kubeconfig, so it gets the first peer's credentials and
// relays the requests.
func (f *Fleet) Config(m *Machine) (*rest.Config, error) {
	dir := m.dir
	if m.Guest {
		dir = f.Machines()[0].dir
	}
	text, err := os.ReadFile(filepath.Join(dir, "kubeconfig"))
	if err != nil {
		return nil, err
	}
	config, err := clientcmd.RESTConfigFromKubeConfig(text)
	if err != nil {
		return nil, err
	}
	config.Host = "https://" + net.JoinHostPort(m.Address.String(), fmt.Sprint(port))
	config.QPS, config.Timeout = -1, 0
	config.Dial = func(ctx context.Context, _, address string) (net.Conn, error) {
		return f.Network.dial(ctx, f.client, address)
	}
	return config, nil
}

// Client returns a client of one peer's API. Close its connections before the fleet is closed.
func (f *Fleet) Client(m *Machine) (*kubernetes.Clientset, error) {
	config, err := f.Config(m)
	if err != nil {
		return nil, err
	}
	return kubernetes.NewForConfig(config)
}

// Grow creates n machines, starts their peers one by one, and waits until each API is ready. Zones are optional, and are assigned round-robin.
func (f *Fleet) Grow(ctx context.Context, n int, zones ...string) error {
	return f.grow(ctx, n, false, zones)
}

// AddGuests is Grow for guests. The fleet must have a full peer.
func (f *Fleet) AddGuests(ctx context.Context, n int, zones ...string) error {
	return f.grow(ctx, n, true, zones)
}

func (f *Fleet) grow(ctx context.Context, n int, guests bool, zones []string) error {
	for i := range n {
		zone := ""
		if len(zones) > 0 {
			zone = zones[i%len(zones)]
		}
		m := f.Add(zone)
		m.Guest = guests
		if founder := f.Machines()[0]; m != founder && f.tokens[guests] == "" {
			if err := f.makeToken(ctx, founder, guests); err != nil {
				return err
			}
		}
		f.Start(m)
		if err := f.AwaitReady(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// readyTimeout bounds AwaitReady. Waiting costs CPU for all peers of the fleet.
const readyTimeout = 3 * time.Minute

// AwaitReady waits until a peer's API is ready.
func (f *Fleet) AwaitReady(ctx context.Context, m *Machine) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	var last error
	for ctx.Err() == nil {
		if !f.Running(m) {
			return fmt.Errorf("%s has ended: %w", m.Name, f.processOf(m).err)
		}
		if last = f.ready(ctx, m); last == nil {
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return fmt.Errorf("%s is not ready: %w", m.Name, errors.Join(ctx.Err(), last))
}

func (f *Fleet) ready(ctx context.Context, m *Machine) error {
	client, err := f.Client(m)
	if err != nil {
		return err
	}
	defer closeIdle(client)
	return readyz(ctx, client)
}

func readyz(ctx context.Context, client *kubernetes.Clientset) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	return client.RESTClient().Get().AbsPath("/readyz").Do(ctx).Error()
}

func (f *Fleet) makeToken(ctx context.Context, m *Machine, guest bool) error {
	self, err := pki.Load(m.dir, time.Now())
	if err != nil {
		return err
	}
	client, err := f.Client(m)
	if err != nil {
		return err
	}
	token, err := pki.NewToken(self.Cluster().Pin())
	if err != nil {
		return err
	}
	secretOf := kube.TokenSecret
	if guest {
		secretOf = kube.GuestTokenSecret
	}
	secret := secretOf(token, time.Now().Add(365*24*time.Hour), "the fleet's")
	if _, err := client.CoreV1().Secrets(secret.Namespace).Create(ctx, secret, metav1.CreateOptions{}); err != nil {
		return err
	}
	f.tokens[guest] = token.String()
	return nil
}

// Close stops all peers concurrently.
func (f *Fleet) Close() {
	f.end()
	f.mu.Lock()
	lives := f.processes
	f.mu.Unlock()
	for _, l := range lives {
		<-l.done
	}
	f.watchers.Wait()
	close(f.never)
	time.Sleep(lingering)
}
