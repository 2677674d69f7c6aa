package node

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

const someLayer = "sha256:0000000000000000000000000000000000000000000000000000000000000001"

// shelf is a runtime that has layers, by name alone.
type shelf struct{ has sync.Map }

func (s *shelf) HasLayer(_ context.Context, digest string) bool {
	_, has := s.has.Load(digest)
	return has
}

func (s *shelf) ServeLayer(w http.ResponseWriter, _ *http.Request, digest string) {
	_, _ = io.WriteString(w, digest)
}

// everybody is a cluster whose peers all live.
type everybody []string

func (e everybody) Alive() []string { return e }

// street is some peers that reach each other through pipes.
type street struct {
	peers map[string]*layers
	has   map[string]*shelf
	asked sync.Map // peer → *atomic.Int64, questions that reached it
}

func newStreet(t *testing.T, witnesses int, names ...string) *street {
	t.Helper()
	s := &street{peers: map[string]*layers{}, has: map[string]*shelf{}}
	servers := map[string]chan net.Conn{}
	for i, name := range names {
		conns := make(chan net.Conn)
		servers[name] = conns
		calls := noderpc.NewClient(func(ctx context.Context, peer, _ string) (net.Conn, error) {
			if servers[peer] == nil {
				return nil, fmt.Errorf("%s is away", peer)
			}
			near, far := net.Pipe()
			select {
			case servers[peer] <- callerConn{far, name}:
				return near, nil
			case <-ctx.Done():
				return nil, ctx.Err()
			}
		})
		one := &layers{self: name, members: everybody(names), calls: calls}
		s.peers[name], s.has[name] = one, &shelf{}
		mux, count := http.NewServeMux(), new(atomic.Int64)
		s.asked.Store(name, count)
		if i >= witnesses {
			layerServer{one, s.has[name]}.handle(mux)
		}
		go func() {
			_ = transport.Serve(t.Context(), pipeListener{t.Context(), conns}, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				count.Add(1)
				mux.ServeHTTP(w, r)
			}), slog.New(slog.DiscardHandler))
		}()
	}
	return s
}

type callerConn struct {
	net.Conn
	peer string
}

func (c callerConn) PeerID() string { return c.peer }

type pipeListener struct {
	ctx   context.Context
	conns chan net.Conn
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.ctx.Done():
		return nil, net.ErrClosed
	}
}
func (pipeListener) Close() error   { return nil }
func (pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// pull opens the layer everywhere at once and returns which peers were sent to the registry.
func (s *street) pull(t *testing.T, names ...string) []string {
	t.Helper()
	var mu sync.Mutex
	var registry []string
	var all sync.WaitGroup
	for _, name := range names {
		all.Go(func() {
			body, err := s.peers[name].open(t.Context(), someLayer)
			if err != nil {
				t.Errorf("%s: %v", name, err)
				return
			}
			if body == nil {
				mu.Lock()
				defer mu.Unlock()
				registry = append(registry, name)
				return
			}
			defer body.Close()
			if content, err := io.ReadAll(body); err != nil || string(content) != someLayer {
				t.Errorf("%s got %q, %v", name, content, err)
			}
		})
	}
	all.Wait()
	return registry
}

func names(n int) []string {
	var list []string
	for i := range n {
		list = append(list, fmt.Sprintf("peer-%d", i))
	}
	return list
}

func TestManyPeersAskTheRegistryOnce(t *testing.T) {
	all := names(30)
	s := newStreet(t, 0, all...)
	if registry := s.pull(t, all...); len(registry) != 1 {
		t.Errorf("sent to the registry: %v", registry)
	}
}

func TestWhatANeighbourHasComesFromIt(t *testing.T) {
	all := names(5)
	s := newStreet(t, 0, all...)
	s.has["peer-3"].has.Store(someLayer, true)
	if registry := s.pull(t, "peer-1"); len(registry) != 0 {
		t.Errorf("sent to the registry: %v", registry)
	}
	if registry := s.pull(t, "peer-1"); len(registry) != 1 {
		t.Error("who asks again is not sent to the registry")
	}
}

func TestWitnessesAreNotAskedAgain(t *testing.T) {
	all := names(6)
	s := newStreet(t, 3, all...)
	nodes := all[3:]
	if registry := s.pull(t, nodes...); len(registry) != 1 {
		t.Errorf("sent to the registry: %v", registry)
	}
	questions := func() (sum int64) {
		for _, name := range all[:3] {
			count, _ := s.asked.Load(name)
			sum += count.(*atomic.Int64).Load()
		}
		return sum
	}
	before := questions()
	s.pull(t, nodes...)
	if now := questions(); before > 9 || now != before {
		t.Errorf("witnesses were asked %d times, then %d", before, now)
	}
	alone := newStreet(t, 0, "a")
	if registry := alone.pull(t, "a"); len(registry) != 1 {
		t.Error("a peer that is alone found a neighbour")
	}
}

func TestALayersKeeperIsTheSameForAll(t *testing.T) {
	all := names(20)
	keeper := byDigest(all, someLayer)[0]
	fewer := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name != keeper && strings.HasSuffix(name, "1") })
	slices.Reverse(fewer)
	if got := byDigest(fewer, someLayer)[0]; got != keeper {
		t.Errorf("with fewer peers %s keeps the list, not %s", got, keeper)
	}
	others := map[string]bool{}
	for i := range 40 {
		others[byDigest(all, fmt.Sprint(i))[0]] = true
	}
	if len(others) < 10 {
		t.Errorf("the lists of 40 layers are kept by %d peers of 20", len(others))
	}
	h := &holders{}
	served := map[string]int{}
	for _, name := range all {
		served[h.source(name)]++
	}
	for name, n := range served {
		if name == "" && n != 1 || n > layerReaders {
			t.Errorf("%q serves %d", name, n)
		}
	}
}
