package node

import (
	"context"
	"errors"
	"time"

	"shoal/consensus/store"
	"shoal/internal/rules/deadlines"
	"shoal/peer/state/records"
	"shoal/peer/transport/noderpc"
)

// announcements stores restart announcements. A full peer uses records.Records.
type announcements interface {
	MarkRestarting(ctx context.Context, node string) error
	RestartRevision(ctx context.Context, node string) (store.Revision, error)
	ClearRestarting(ctx context.Context, node string, revision store.Revision) error
}

func (n *Node) announcements() announcements {
	if n.cfg.Feeder != nil {
		return guestAnnouncements{n.cfg.Feeder}
	}
	return n.cfg.Records
}

// AnnounceRestart tells the cluster that this peer is restarting, so that its pods are not replaced. Without a quorum it fails, but then no
// leader can mark the node lost either.
func (n *Node) AnnounceRestart(ctx context.Context) error {
	n.standing.announced.Store(true)
	begun := time.Now()
	if err := n.announcements().MarkRestarting(ctx, n.cfg.Self.Name); err != nil {
		return err
	}
	// Singleton pods may keep running for as long as the cluster waits for this peer.
	return n.watchdog.restart(begun.Add(records.RestartTimeout))
}

var errStalled = errors.New("the peer may have stalled since its last renewal")

// Returned implements heartbeat.Node. The withdrawal can arrive at any later time, so it names a revision on which the watchdog does not rely.
func (n *Node) Returned(ctx context.Context, renewed time.Time) error {
	revision, err := n.announcements().RestartRevision(ctx, n.cfg.Self.Name)
	// The checks follow the read, so they cover the writer of that revision.
	switch {
	case err != nil || revision == 0 || n.standing.announced.Load():
		return err
	case time.Since(renewed) >= deadlines.Stall: // the socket holder may have vouched again
		return errStalled
	}
	return n.announcements().ClearRestarting(ctx, n.cfg.Self.Name, revision)
}

// guestAnnouncements calls the feeder, which takes the node's name from the guest's certificate.
type guestAnnouncements struct{ Feeder }

func (g guestAnnouncements) MarkRestarting(ctx context.Context, _ string) error {
	return g.Post(ctx, noderpc.GuestRestartingPath, noderpc.GuestRestarting{Restarting: true}, &struct{}{})
}

func (g guestAnnouncements) RestartRevision(ctx context.Context, _ string) (store.Revision, error) {
	var announcement noderpc.GuestAnnouncement
	err := g.Post(ctx, noderpc.GuestAnnouncementPath, struct{}{}, &announcement)
	return announcement.Revision, err
}

func (g guestAnnouncements) ClearRestarting(ctx context.Context, _ string, revision store.Revision) error {
	return g.Post(ctx, noderpc.GuestWithdrawalPath, noderpc.GuestAnnouncement{Revision: revision}, &struct{}{})
}
