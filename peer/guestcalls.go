package peer

import (
	"context"
	"net/http"

	"golang.org/x/sync/errgroup"

	"shoal/peer/daemon/guestcalls"
	"shoal/peer/ops/adminserver"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// guestCalls are all calls that a guest may make. A handler takes the guest's identity from transport.Caller, never from the request.
func (s *server) guestCalls() *http.ServeMux {
	calls := http.NewServeMux()
	(&guestcalls.Server{Client: s.client, Records: s.records, Pods: s.api.Guests(), Events: s.guestEvents, Now: s.clock.Now}).Handle(calls)
	adminserver.Vouched{Peer: s.adminServices.self}.Handle(calls)
	return calls
}

func (s *server) serveGuests(ctx context.Context, group *errgroup.Group) error {
	listener, err := s.link.ListenFor(noderpc.GuestService, transport.TrustedAndGuests)
	if err != nil {
		return err
	}
	calls := s.guestCalls()
	group.Go(func() error { return transport.Serve(ctx, listener, calls, s.log) })
	return nil
}
