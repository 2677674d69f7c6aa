package pki

import (
	"context"
	"errors"
	"net/http"

	"shoal/internal/rules/protocol"
)

// checkLevels refuses a host that is more than one release apart from this peer, or from another live one.
func (s *JoinServer) checkLevels(request JoinRequest) error {
	level := protocol.Of(request.Level, request.Version)
	if level < protocol.Oldest {
		return refusal(ReasonTooOld, "this host runs %s, and the cluster's %s runs only beside %s: install %[2]s on this host, and join again",
			level, protocol.Current, protocol.Oldest)
	}
	if err := s.Registry.LiveLevels().RefuseBeside(level); err != nil {
		return refusal(ReasonTooOld, "%v", err)
	}
	return nil
}

// LevelAt returns the name and the protocol level of this cluster's peer at an address. A nil dial uses TCP.
func (p *Peer) LevelAt(ctx context.Context, dial Dial, address string) (name string, level protocol.Level, err error) {
	// Witnesses and peers without quorum offer only the first service, and the first release only the second.
	for _, service := range []string{ReturnService, JoinService} {
		hello, failed := p.helloAt(ctx, caller{dial: dial, service: service, pins: p.Cluster().Pins(), own: p.Certificate()}, address)
		if failed == nil {
			return hello.Name, protocol.Of(hello.Level, hello.Version), nil
		}
		err = errors.Join(err, failed)
	}
	return "", 0, err
}

func (p *Peer) helloAt(ctx context.Context, c caller, address string) (hello Hello, err error) {
	if p.Guest() {
		c.pins, c.trusts = nil, p.Trusts
	}
	conn, err := dialPinned(ctx, c, address)
	if err != nil {
		return hello, err
	}
	defer conn.Close()
	err = call(ctx, conn.client, http.MethodGet, address, helloPath, nil, &hello)
	return hello, err
}
