package peer

import (
	"context"
	"net/http"

	"golang.org/x/sync/errgroup"

	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
)

// guestCalls are all calls that a guest may make. A handler takes the guest's identity from transport.Caller, never from the request.
func (s *server) guestCalls() *http.ServeMux {
	calls := http.NewServeMux()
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
