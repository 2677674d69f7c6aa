package consensus

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

// peers sends requests to other peers, which respond from their own replicas and never forward a request. For retries, see attempts.
type peers struct {
	cfg    Config
	life   *lifetime
	clock  *clock
	routes *routes
	heard  heard

	mu     sync.Mutex
	conns  map[string]*peerConn
	closed bool
}

type peerConn struct {
	*grpc.ClientConn
	woken atomic.Pointer[time.Time] // when the connection last left the idle state
	// lenient is set if the connection has overloadedKeepaliveTimeout.
	lenient bool
}

// A request waits connectTimeout for a new connection, but the handshake may continue for connectLimit: an overloaded peer would stay
// overloaded if its handshakes were aborted and restarted.
const (
	connectTimeout = 2 * time.Second
	connectLimit   = 20 * time.Second
)

func newPeers(cfg Config, life *lifetime, c *clock, r *routes) *peers {
	return &peers{cfg: cfg, life: life, clock: c, routes: r, conns: map[string]*peerConn{}}
}

// disconnect closes all connections and prevents new ones.
func (p *peers) disconnect() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for peer, conn := range p.conns {
		p.hangUp(peer, conn)
	}
}

func (p *peers) hangUp(peer string, conn *peerConn) {
	if err := conn.Close(); err != nil {
		p.cfg.Logger.Debug("close connection", "peer", peer, "error", err)
	}
}

// DropPeer closes the connection to a peer that is believed dead, so that its pending requests and watches fail over at once. A machine
// that loses power sends no reset, and its connections would stay open for about twenty seconds. During an overload the peer is probably
// only slow, so the keepalive decides.
func (p *peers) DropPeer(peer string) {
	p.routes.unhintPeer(peer)
	if !p.cfg.overloaded() {
		p.drop(peer)
	}
}

// drop closes the connection to a peer, if there is one.
func (p *peers) drop(peer string) {
	p.mu.Lock()
	conn, ok := p.conns[peer]
	delete(p.conns, peer)
	p.mu.Unlock()
	if ok {
		p.hangUp(peer, conn)
	}
}

// hangUpAfter is the idle timeout of a connection. Every peer is contacted occasionally, and each open connection keeps waking both ends
// for keepalives.
const hangUpAfter = 2 * time.Minute

// keepaliveTimeout is how long a peer has to respond to a ping.
const keepaliveTimeout = 3 * time.Second

// conn returns the connection to a peer, and creates it on first use. Config.Dial authenticates and encrypts it, so gRPC does not.
func (p *peers) conn(peer string) (*peerConn, error) {
	lenient := p.cfg.overloaded()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, ErrClosed
	}
	if conn, ok := p.conns[peer]; ok {
		// gRPC cannot change the keepalive of a client, so a client that has to reconnect anyway is replaced.
		if state := conn.GetState(); conn.lenient == lenient || state == connectivity.Ready || state == connectivity.Connecting {
			return conn, nil
		}
		delete(p.conns, peer)
		p.hangUp(peer, conn)
	}
	timeout := keepaliveTimeout
	if lenient {
		timeout = overloadedKeepaliveTimeout
	}
	codec, err := newWireCodec()
	if err != nil {
		return nil, err
	}
	conn, err := grpc.NewClient("passthrough:///"+peer,
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return p.cfg.Dial(ctx, peer, ServiceStore)
		}),
		grpc.WithDefaultCallOptions(grpc.ForceCodec(codec),
			grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           grpcbackoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: connectLimit,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: timeout}),
		grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(connectionWindow),
		grpc.WithReadBufferSize(0), // TLS already buffers
		grpc.WithIdleTimeout(hangUpAfter),
		grpc.WithDisableServiceConfig(),
	)
	if err != nil {
		return nil, fmt.Errorf("peer %s: %w", peer, err)
	}
	made := &peerConn{ClientConn: conn, lenient: lenient}
	made.woken.Store(new(time.Now()))
	p.conns[peer] = made
	return made, nil
}

// connected waits until the connection to the peer is ready, so that a call that fails earlier is known not to have been sent.
func (p *peers) connected(ctx context.Context, peer string) (*grpc.ClientConn, error) {
	if peer == "" {
		return nil, &tryAgain{cause: errNoPeer}
	}
	conn, err := p.conn(peer)
	if err != nil {
		return nil, err
	}
	for {
		state := conn.GetState()
		switch state {
		case connectivity.Ready:
			return conn.ClientConn, nil
		case connectivity.Idle:
			conn.woken.Store(new(time.Now()))
			conn.Connect()
		case connectivity.TransientFailure, connectivity.Shutdown:
			return nil, &tryAgain{cause: fmt.Errorf("peer %s cannot be reached", peer)}
		}
		waiting, cancel := context.WithDeadline(ctx, conn.woken.Load().Add(connectTimeout))
		changed := conn.WaitForStateChange(waiting, state)
		cancel()
		switch {
		case changed:
		case ctx.Err() != nil:
			return nil, &tryAgain{cause: fmt.Errorf("peer %s: %w", peer, ctx.Err())}
		default:
			return nil, &tryAgain{cause: fmt.Errorf("peer %s cannot be reached", peer)}
		}
	}
}

// ask makes one unary call. Errors are those the other peer reported, or tryAgain.
func (p *peers) ask(ctx context.Context, peer string, c call, timeout time.Duration) (*answer, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout+answerSlack)
	defer cancel()
	conn, err := p.connected(ctx, peer)
	if err != nil {
		return nil, err
	}
	var a answer
	if err := conn.Invoke(ctx, methodCall, &c, &a); err != nil {
		return nil, &tryAgain{cause: fmt.Errorf("peer %s: %w", peer, err), uncertain: c.Verb == verbPropose}
	}
	return &a, p.digest(peer, c.Shard, &a)
}

// digest records the routing hints of a response, and returns the response's error.
func (p *peers) digest(peer string, shard uint64, a *answer) error {
	p.routes.hint(shard, a.Leader)
	if a.Failure == nil {
		return nil
	}
	for key, value := range a.Failure.Assignments {
		if known, err := shardmap.Decode(key, value); err == nil {
			p.routes.suggest(known)
		}
	}
	return a.Failure.asError(peer)
}

func (p *peers) propose(ctx context.Context, peer string, shard uint64, cmd []byte) (store.Result, error) {
	a, err := p.ask(ctx, peer, call{Verb: verbPropose, Shard: shard, Command: cmd}, writeAttempt)
	if err != nil {
		return store.Result{}, err
	}
	return store.DecodeResult(a.Result)
}

func (p *peers) get(ctx context.Context, peer string, shard uint64, key string, level ReadLevel) (kv store.KV, found bool, at store.Revision, err error) {
	a, err := p.ask(ctx, peer, call{Verb: verbGet, Shard: shard, Key: key, Level: level}, readAttempt)
	if err != nil || len(a.KVs) == 0 {
		if err == nil {
			at = a.At
		}
		return kv, false, at, err
	}
	kvs, err := store.DecodeKVs(a.KVs)
	if err != nil || len(kvs) != 1 {
		return kv, false, 0, fmt.Errorf("peer %s: %w", peer, store.ErrMalformed)
	}
	return kvs[0], true, a.At, nil
}

func (p *peers) status(ctx context.Context, peer string, shard uint64) (ShardStatus, error) {
	a, err := p.askStatus(ctx, peer, call{Verb: verbStatus, Shard: shard})
	if err != nil {
		return ShardStatus{}, err
	}
	return *a.Status, nil
}

// statuses returns a peer's status of the shard and of its other shards.
func (p *peers) statuses(ctx context.Context, peer string, shard uint64) ([]ShardStatus, error) {
	a, err := p.askStatus(ctx, peer, call{Verb: verbStatus, Shard: shard, All: true})
	if err != nil {
		return nil, err
	}
	return append(a.Statuses, *a.Status), nil
}

func (p *peers) askStatus(ctx context.Context, peer string, c call) (*answer, error) {
	a, err := p.ask(ctx, peer, c, readAttempt)
	if err == nil && a.Status == nil {
		err = fmt.Errorf("peer %s: %w", peer, store.ErrMalformed)
	}
	return a, err
}

func (p *peers) members(ctx context.Context, peer string, shard uint64) (membership, error) {
	a, err := p.ask(ctx, peer, call{Verb: verbMembers, Shard: shard}, readAttempt)
	if err != nil {
		return membership{}, err
	}
	if a.Members == nil {
		return membership{}, fmt.Errorf("peer %s: %w", peer, store.ErrMalformed)
	}
	return *a.Members, nil
}

// open starts a stream: List or Watch. A Watch may be sent further calls.
func (p *peers) open(ctx context.Context, peer, method string, c call) (grpc.ClientStream, error) {
	dialling, cancel := context.WithTimeout(ctx, readAttempt)
	defer cancel()
	conn, err := p.connected(dialling, peer)
	if err != nil {
		return nil, err
	}
	talks := method == methodWatch
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: talks}, method)
	if err == nil {
		err = stream.SendMsg(&c)
	}
	if err == nil && !talks {
		err = stream.CloseSend()
	}
	if err != nil {
		return nil, &tryAgain{cause: fmt.Errorf("peer %s: %w", peer, err)}
	}
	return stream, nil
}

func (p *peers) receive(stream grpc.ClientStream, peer string, shard uint64) (*answer, error) {
	var a answer
	if err := stream.RecvMsg(&a); err != nil {
		return nil, &tryAgain{cause: fmt.Errorf("peer %s: %w", peer, err)}
	}
	return &a, p.digest(peer, shard, &a)
}

func (p *peers) list(ctx context.Context, peer string, shard uint64, opts ListOptions, level ReadLevel) (ListResult, error) {
	ctx, end := patient(ctx)
	defer end()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := p.open(ctx, peer, methodList, call{Shard: shard, List: &opts, Level: level})
	if err != nil {
		return ListResult{}, err
	}
	// The first message must arrive within the timeout of one attempt. A large list may then take as long as ctx allows.
	slow := time.AfterFunc(readAttempt+answerSlack, cancel)
	defer slow.Stop()
	var res ListResult
	for {
		a, err := p.receive(stream, peer, shard)
		slow.Stop()
		if err != nil {
			return ListResult{}, err
		}
		if len(a.KVs) > 0 {
			kvs, err := store.DecodeKVs(a.KVs)
			if err != nil {
				return ListResult{}, fmt.Errorf("peer %s: %w", peer, err)
			}
			res.KVs = append(res.KVs, kvs...)
		}
		if a.Last {
			res.More, res.Count, res.Revision, res.Whole = a.More, a.Count, a.At, a.Whole
			return res, nil
		}
	}
}

func (p *peers) copy(ctx context.Context, peer string, shard uint64) (Copy, error) {
	a, err := p.ask(ctx, peer, call{Verb: verbCopy, Shard: shard}, readAttempt)
	if err != nil {
		return Copy{}, err
	}
	if a.Copy == nil || a.Copy.Peer != peer {
		return Copy{}, errors.New("the response describes no replica of that peer")
	}
	return *a.Copy, nil
}

// group asks the peers that hold the shard for its membership.
func (p *peers) group(ctx context.Context, shard uint64) (membership, error) {
	err := error(errNoPeer)
	for _, peer := range p.routes.candidates(shard) {
		m, askErr := p.members(ctx, peer, shard)
		if askErr == nil {
			return m, nil
		}
		err = errors.Join(err, fmt.Errorf("peer %s: %w", peer, askErr))
		if ctx.Err() != nil {
			break
		}
	}
	return membership{}, err
}
