package consensus

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"shoal/consensus/fsm"
	"shoal/consensus/shardmap"
	"shoal/consensus/store"
)

const (
	grpcService = "shoal.Store"
	methodCall  = "/" + grpcService + "/Call"
	methodList  = "/" + grpcService + "/List"
	methodWatch = "/" + grpcService + "/Watch"

	// listChunk is the approximate size, in bytes, of one message of a List or a Watch.
	listChunk = 1 << 20
)

// server serves other peers from the local replicas. It never forwards a request: without a replica of the shard, it returns an error with
// routing hints.
type server struct {
	projector projector
	cfg       Config
	life      *lifetime
	clock     *clock
	clocks    *peerClocks
	replicas  *replicas
	routes    *routes
	catalog   *catalog

	listener net.Listener
	grpc     *grpc.Server
	beats    beats
}

type service interface {
	call(ctx context.Context, c *call) *answer
	list(c *call, stream grpc.ServerStream) error
	watch(c *call, stream grpc.ServerStream) error
}

// listen opens the listener. Requests are handled only once serve runs.
func (s *server) listen() error {
	codec, err := newWireCodec()
	if err != nil {
		return err
	}
	if s.listener, err = s.cfg.Listen(ServiceStore); err != nil {
		return fmt.Errorf("listen for %s: %w", ServiceStore, err)
	}
	s.grpc = grpc.NewServer(
		grpc.ForceServerCodec(codec),
		grpc.ReadBufferSize(0), // TLS already buffers
		grpc.MaxRecvMsgSize(maxMessage), grpc.MaxSendMsgSize(maxMessage),
		grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connectionWindow),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 30 * time.Second, Timeout: 5 * time.Second}),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 2 * time.Second, PermitWithoutStream: true}),
	)
	s.grpc.RegisterService(&grpc.ServiceDesc{
		ServiceName: grpcService,
		HandlerType: (*service)(nil),
		Methods:     []grpc.MethodDesc{{MethodName: "Call", Handler: handleCall}},
		Streams: []grpc.StreamDesc{
			{StreamName: "List", Handler: handleStream(service.list), ServerStreams: true},
			{StreamName: "Watch", Handler: handleStream(service.watch), ServerStreams: true, ClientStreams: true},
		},
	}, s)
	return nil
}

//nolint:revive // gRPC says where the context goes
func handleCall(srv any, ctx context.Context, decode func(any) error, _ grpc.UnaryServerInterceptor) (any, error) {
	var c call
	if err := decode(&c); err != nil {
		return nil, err
	}
	return srv.(service).call(ctx, &c), nil
}

func handleStream(do func(service, *call, grpc.ServerStream) error) grpc.StreamHandler {
	return func(srv any, stream grpc.ServerStream) error {
		var c call
		if err := stream.RecvMsg(&c); err != nil {
			return err
		}
		return do(srv.(service), &c, stream)
	}
}

func (s *server) serve() {
	if err := s.grpc.Serve(s.listener); err != nil && s.life.ctx.Err() == nil {
		s.cfg.Logger.Error("store listener stopped", "error", err)
	}
}

// stop aborts all requests. It does nothing if listen has not succeeded.
func (s *server) stop() {
	if s.grpc != nil {
		s.grpc.Stop()
	}
}

func (s *server) call(ctx context.Context, c *call) *answer {
	a := &answer{}
	if err := s.answer(ctx, c, a); err != nil {
		return s.fail(c.Shard, err)
	}
	a.Leader = s.catalog.KnownLeader(c.Shard)
	return a
}

func (s *server) answer(ctx context.Context, c *call, a *answer) error {
	if c.Verb == verbStatus {
		status := s.catalog.status(c.Shard)
		a.Status = &status
		if c.Usage {
			a.Usage = s.replicas.usage(c.Shard)
		}
		if c.All {
			a.Statuses = slices.DeleteFunc(s.catalog.Status(), func(s ShardStatus) bool { return !s.answersWhere() })
		}
		return nil
	}
	if c.Verb == verbClock {
		a.Clock = s.clocks.reading()
		return nil
	}
	if c.Verb == verbStanding {
		a.Standing = new(s.replicas.standingOf(c.Replicas))
		return nil
	}
	r, here := s.replicas.get(c.Shard)
	if !here {
		return errNoReplica
	}
	switch c.Verb {
	case verbCopy:
		described, err := s.replicas.copy(c.Shard)
		a.Copy = &described
		return err
	case verbFinalCommit:
		final, err := s.replicas.finalCommit(r)
		a.FinalCommit = &final
		return err
	case verbPropose:
		res, err := s.propose(ctx, r, c.Command)
		a.Result = store.AppendResult(nil, res)
		return err
	case verbGet:
		view, err := r.read(ctx, c.Level)
		if err != nil {
			return err
		}
		a.At = view.Revision()
		if kv, found := view.Get(c.Key); found {
			a.KVs = store.AppendKVs(nil, []store.KV{kv})
		}
		return nil
	case verbMembers:
		m, err := r.readMembers(ctx)
		if err != nil {
			return &tryAgain{cause: err}
		}
		a.Members = &m
		return nil
	default:
		return fmt.Errorf("unknown request %d", c.Verb)
	}
}

// propose validates another peer's transaction before proposing it: in the log, a bad transaction would stop or mislead every replica of the shard.
func (s *server) propose(ctx context.Context, r *replica, cmd []byte) (store.Result, error) {
	tx, err := store.DecodeTransaction(cmd)
	if err != nil {
		return store.Result{}, err
	}
	if err := checkSize(tx, s.cfg.MaxTransaction); err != nil {
		return store.Result{}, err
	}
	if err := s.clock.admit(ctx, tx.Stamp); err != nil {
		return store.Result{}, err
	}
	// Only a response tells the caller that nothing was written, so it must be sent before the caller's deadline.
	forLeader := leaderTimeout
	if deadline, ok := ctx.Deadline(); ok {
		forLeader = min(forLeader, time.Until(deadline)-answerSlack)
	}
	return r.propose(ctx, cmd, forLeader)
}

func (s *server) fail(shard uint64, err error) *answer {
	f := wireFailure(err)
	f.Assignments = map[string][]byte{}
	for _, n := range []uint64{MetaShard, shard} {
		if a, ok := s.routes.assignment(n); ok {
			f.Assignments[shardmap.Key(n)] = a.Encode()
		}
	}
	return &answer{Failure: f, Leader: s.catalog.KnownLeader(shard)}
}

func (s *server) list(c *call, stream grpc.ServerStream) error {
	r, here := s.replicas.get(c.Shard)
	if !here || c.List == nil {
		return stream.SendMsg(s.fail(c.Shard, errNoReplica))
	}
	res, err := r.list(stream.Context(), *c.List, c.Level)
	if err != nil {
		return stream.SendMsg(s.fail(c.Shard, err))
	}
	for kvs := c.List.Filter.versions(res.KVs, &s.projector); len(kvs) > 0; {
		n, size := 0, 0
		for n < len(kvs) && size < listChunk {
			size += len(kvs[n].Key) + len(kvs[n].Value)
			n++
		}
		if err := stream.SendMsg(&answer{KVs: store.AppendKVs(make([]byte, 0, size+64*n+16), kvs[:n])}); err != nil {
			return err
		}
		kvs = kvs[n:]
	}
	return stream.SendMsg(&answer{Last: true, More: res.More, Count: res.Count, At: res.Revision, Whole: res.Whole})
}

func (s *server) watch(c *call, stream grpc.ServerStream) error {
	r, here := s.replicas.get(c.Shard)
	if !here || c.Watch == nil {
		return stream.SendMsg(s.fail(c.Shard, errNoReplica))
	}
	if _, ready := r.view(); !ready {
		return stream.SendMsg(s.fail(c.Shard, &tryAgain{cause: errNotReady}))
	}
	if r.cutOff.Load() {
		return stream.SendMsg(s.fail(c.Shard, &tryAgain{cause: errCutOff}))
	}
	sub, err := r.machine.Load().Subscribe(c.Watch.Prefix, c.Watch.After, c.Watch.Progress)
	if err != nil {
		return stream.SendMsg(s.fail(c.Shard, closedToTryAgain(err)))
	}
	defer sub.Stop()
	// The first message confirms the watch and gives its starting revision.
	if err := stream.SendMsg(&answer{At: sub.Position(), Recovered: sub.Recovered()}); err != nil {
		return err
	}
	reader := s.beats.add(sub)
	defer s.beats.remove(reader)
	go func() {
		for { // ends with the stream
			var more call
			if stream.RecvMsg(&more) != nil {
				return
			}
			sub.Mark(more.UpTo)
		}
	}()
	for {
		events, err := sub.Next(stream.Context())
		if events = c.Watch.Filter.events(events, &s.projector); len(events) > 0 { // if all events are filtered out, beats reports the position
			reader.heard.Store(int64(events[len(events)-1].Revision))
		}
		if sendErr := sendEvents(stream, events); sendErr != nil {
			return sendErr
		}
		if stream.Context().Err() != nil {
			return stream.Context().Err()
		}
		if err != nil {
			return stream.SendMsg(s.fail(c.Shard, closedToTryAgain(err)))
		}
	}
}

func closedToTryAgain(err error) error {
	if errors.Is(err, fsm.ErrStopped) {
		return &tryAgain{cause: err}
	}
	return err
}

// sendEvents sends the events in messages of bounded size.
func sendEvents(stream grpc.ServerStream, events []store.Event) error {
	for len(events) > 0 {
		n, size := 0, 0
		for n < len(events) && size < listChunk {
			size += len(events[n].Key) + len(events[n].Value) + len(events[n].Prev) + 64
			n++
		}
		if err := stream.SendMsg(&answer{Events: store.AppendEvents(make([]byte, 0, size+16), events[:n])}); err != nil {
			return err
		}
		events = events[n:]
	}
	return nil
}
