package peer

import (
	"context"
	"errors"
	"net/http"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/rules/nodehealth"
	"shoal/peer/host/sockholder"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/transport"
	"shoal/peer/transport/noderpc"
	"shoal/runtime/containerd/fence"
)

// leaseSubject is the node whose lease is renewed, with its health callbacks. The functions are passed to heartbeat.Renewer, and are nil
// on a witness.
type leaseSubject struct {
	node       heartbeat.Node
	report     func() *nodehealth.Report
	healthy    func() error
	noVisitors func(bool)
}

// checkDisk returns an error, which suspends lease renewal regardless of the node's health verdict, if the stalled disk of a
// volume's primary also holds the data directory. This peer can then neither record the failure nor stop the pods, so only the
// other peers can fail the volume over.
func (s *server) checkDisk() error {
	const timeout = 5 * time.Second
	if s.volumeAgent != nil && s.node.Health().DataDiskStalled() >= timeout && s.volumeAgent.WantsFailover() {
		return errors.New("the disk of the data directory does not respond")
	}
	return nil
}

// startLeases renews the lease of a full peer or a witness, receives the renewals of others, and serves calls.
func (b *base) startLeases(ctx context.Context, group *errgroup.Group, own leaseSubject, calls *http.ServeMux) error {
	renewals, err := b.link.ListenFor(heartbeat.Service, transport.TrustedAndGuests)
	if err != nil {
		return err
	}
	listener, err := b.link.Listen(noderpc.Service)
	if err != nil {
		return err
	}
	server := &heartbeat.Server{Table: b.leases, Peer: leaseholder{b}, Guests: &guestLeases{base: b}, Calls: b.nodecalls}
	server.Handle(calls)
	b.dialBack().Handle(calls)
	calls.Handle("POST "+noderpc.QuarantinedPath, noderpc.QuarantinedHandler(b.host.Quarantined))
	renewer := &heartbeat.Renewer{
		Store: b.host, Link: b.link, PeerID: b.Self.ID, Name: b.Self.Name, Table: b.leases, Clock: b.clock,
		Node: own.node, Health: own.report, Healthy: own.healthy, NoVisitors: own.noVisitors, Voucher: b.voucher(), Log: b.log,
	}
	group.Go(func() error { return server.Serve(ctx, renewals) })
	group.Go(func() error { return transport.Serve(ctx, listener, calls, b.log) })
	group.Go(func() error { return renewer.Run(ctx) })
	group.Go(func() error { return b.addressCheck.Run(ctx) })
	return nil
}

// leaseholder implements heartbeat.Peer.
type leaseholder struct{ *base }

// LeadsMeta implements heartbeat.Peer.
func (l leaseholder) LeadsMeta() bool { return l.host.Leads(consensus.MetaShard) }

// MetaLeader implements heartbeat.Peer.
func (l leaseholder) MetaLeader() string { return l.host.KnownLeader(consensus.MetaShard) }

// Exchange implements heartbeat.Peer.
func (l leaseholder) Exchange(seen store.Revision) store.Revision { return l.host.Exchange(seen) }

// NodeOf implements heartbeat.Peer, by gossip.
func (l leaseholder) NodeOf(peerID string) string {
	member, _ := l.members.Member(peerID)
	return member.Name
}

// voucher returns nil on a witness, and on a host without a socket holder.
func (b *base) voucher() heartbeat.Voucher {
	if b.socketHolder == nil || b.Config.Witness {
		return nil
	}
	return socketHolderVoucher{Client: b.socketHolder, state: b.fenceDir()}
}

// socketHolderVoucher implements heartbeat.Voucher.
type socketHolderVoucher struct {
	*sockholder.Client
	state fence.Dir
}

// LeaseAge implements heartbeat.Voucher.
func (v socketHolderVoucher) LeaseAge() (time.Duration, bool) { return v.state.LeaseAge() }
