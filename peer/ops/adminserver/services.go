package adminserver

import (
	"context"
	"net/netip"

	"shoal/peer/ops/configure"
	"shoal/peer/state/records"
	"shoal/peer/volume/volumeadmin"
)

// Settings returns the service behind `peer set`.
func (p *Peer) Settings() configure.Service {
	return configure.Service{
		Self: p.Self, Version: p.Version, DataDir: p.DataDir, Witness: p.Witness, Port: p.Endpoint.Port(),
		Host: p.Host, Records: p.Records, Members: p.Members, Backups: Backups{p},
		Serving: whenServing(p, func(s *Serving) *configure.Serving {
			probe := func(ctx context.Context, domain string, server netip.AddrPort) error {
				return s.Node.Network().Names.Probe(ctx, domain, server)
			}
			return &configure.Serving{Client: s.Client, Edge: s.Edge, ProbeDNS: probe}
		}),
	}
}

// Volumes returns the service behind `peer volume`.
func (p *Peer) Volumes() volumeadmin.Service {
	return volumeadmin.Service{
		Self: p.Self, Members: p.Members, Backups: Backups{p}, InvitedNamespaces: p.invitedNamespaces,
		Serving: whenServing(p, func(s *Serving) *volumeadmin.Host {
			return &volumeadmin.Host{Agent: s.Copies, Client: s.Client, Volumes: s.volumes(), Files: s.VolumeFiles.Do}
		}),
	}
}

// whenServing returns a function that selects a service's part of Serving. Services exist before the peer has a node and an API server.
func whenServing[T any](p *Peer, part func(*Serving) T) func() (T, error) {
	return func() (none T, _ error) {
		serving, err := p.serving()
		if err != nil {
			return none, err
		}
		return part(serving), nil
	}
}

// volumes returns nil on a peer without a volume agent.
func (s *Serving) volumes() *records.Volumes {
	if s.Copies == nil {
		return nil
	}
	return s.Copies.Volumes
}
