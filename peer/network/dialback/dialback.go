// Package dialback verifies a peer's advertised address: the peer asks others to connect to it. A host that nobody can dial still joins, gossips
// and renews its lease over its own connections, so nothing else shows the cause.
package dialback

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"shoal/internal/sleep"
	"shoal/mesh/membership"
	"shoal/peer/health/problems"
	"shoal/peer/state/records"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// Path is served to full peers and to guests.
const Path = "/dial-back"

const (
	// retryEvery is the pause before the first check, and after one that has failed or had no result.
	retryEvery = 5 * time.Second
	// requestTimeout is longer than a dial with its handshake.
	requestTimeout = 20 * time.Second
)

type request struct {
	// Address is compared with the one on record, and never dialed: a guest must not choose where a full peer connects.
	Address netip.AddrPort `json:"address"`
	// Again says that the last attempt has failed. A second failure is recorded for the whole cluster.
	Again bool `json:"again,omitempty"`
}

type response struct {
	// Failure is nil if the caller was reached.
	Failure *records.Undialable `json:"failure,omitempty"`
}

// Server dials the peers that ask for it.
type Server struct {
	Name   string // of this peer
	Member func(peerID string) (membership.Member, bool)
	Dial   func(ctx context.Context, peerID, service string) (net.Conn, error)
	Mark   func(ctx context.Context, peerID string, failure records.Undialable) error
}

// Handle serves Path.
func (s Server) Handle(mux *http.ServeMux) {
	mux.Handle("POST "+Path, noderpc.Handler(func(r *http.Request, in request) (response, error) {
		return s.dialBack(r.Context(), transport.Caller(r), in)
	}))
}

// dialBack returns an error if the attempt proves nothing. Kernels accept connections even on an overloaded host, but a handshake may time out.
func (s Server) dialBack(ctx context.Context, caller string, in request) (response, error) {
	if member, _ := s.Member(caller); member.Address != in.Address {
		return response{}, errors.New("this peer does not know the caller's address yet")
	}
	conn, err := s.Dial(ctx, caller, noderpc.Service)
	if err == nil {
		_ = conn.Close()
		return response{}, nil
	}
	failure := records.Undialable{Address: in.Address, From: s.Name}
	switch network, is := errors.AsType[*net.OpError](err); {
	case errors.Is(err, transport.ErrWrongPeer):
		failure.Error = transport.ErrWrongPeer.Error()
	case is && network.Op == "dial" && ctx.Err() == nil:
		failure.Error = network.Err.Error()
	default:
		return response{}, err
	}
	if in.Again {
		ctx, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		_ = s.Mark(ctx, caller, failure) // without quorum, the caller's own status and log still have the failure
	}
	return response{&failure}, nil
}

// Checker has this peer's address verified.
type Checker struct {
	Name    string
	Address netip.AddrPort
	// Dialers are the peers to ask. There should be several, because one may be in the same private network.
	Dialers func() []string
	Post    func(ctx context.Context, peerID, path string, body, answer any) error
	// Every is the pause after a check that has passed.
	Every time.Duration
	Log   *slog.Logger

	problem atomic.Pointer[string]
}

// Problem is the line for `peer status`, or "". c may be nil.
func (c *Checker) Problem() string {
	if c == nil || c.problem.Load() == nil {
		return ""
	}
	return *c.problem.Load()
}

// Run checks until ctx ends. c may be nil.
func (c *Checker) Run(ctx context.Context) error {
	if c == nil {
		return nil
	}
	failed := map[string]bool{}
	unsure := sleep.Backoff{First: retryEvery, Max: c.Every}
	for pause := retryEvery; sleep.For(ctx, pause) == nil; {
		var passed bool
		failed, passed = c.check(ctx, failed)
		switch {
		case len(failed) > 0:
			pause = retryEvery
		case passed:
			pause = sleep.Jitter(c.Every)
		default:
			pause = unsure.Next()
		}
	}
	return nil
}

// check asks each dialer once, and returns those that could not connect. before is the result of the last check.
func (c *Checker) check(ctx context.Context, before map[string]bool) (failed map[string]bool, passed bool) {
	failed = map[string]bool{}
	problem := ""
	for _, id := range c.Dialers() {
		var out response
		asking, cancel := context.WithTimeout(ctx, requestTimeout)
		err := c.Post(asking, id, Path, request{Address: c.Address, Again: before[id]}, &out)
		cancel()
		passed = passed || err == nil
		if err != nil || out.Failure == nil {
			continue
		}
		failed[id] = true
		if before[id] {
			problem = Describe(c.Name, *out.Failure)
			break // the remaining dialers would delay the renewal of the record
		}
	}
	if problem != "" && c.Problem() == "" {
		c.Log.Error("other peers cannot connect to this peer", "error", problem)
	}
	c.problem.Store(&problem)
	return failed, passed
}

// Describe words a failure.
func Describe(peer string, failure records.Undialable) string {
	return problems.Undialable.Say(peer, failure.Address, failure.From, failure.Error, failure.Address.Port())
}
