package node

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"shoal/internal/rules/deadlines"
	"shoal/peer/pki"
	"shoal/peer/transport/noderpc"
)

// announcementFeeder has an announcement of revision 7, and records all requests but the read of that revision.
type announcementFeeder struct {
	Feeder
	duringRead func() error
	requests   []any
}

func (f *announcementFeeder) Post(_ context.Context, path string, body, response any) error {
	if path != noderpc.GuestAnnouncementPath {
		f.requests = append(f.requests, body)
		return nil
	}
	response.(*noderpc.GuestAnnouncement).Revision = 7
	return f.duringRead()
}

func TestRestartWithdrawal(t *testing.T) {
	for name, test := range map[string]struct {
		duringRead func(*Node) error
		requests   []any
		err        error
	}{
		"undisturbed": {duringRead: func(*Node) error { return nil }, requests: []any{noderpc.GuestAnnouncement{Revision: 7}}},
		"next restart": {
			duringRead: func(n *Node) error { return n.AnnounceRestart(context.Background()) },
			requests:   []any{noderpc.GuestRestarting{Restarting: true}},
		},
		"stall": {err: errStalled, duringRead: func(*Node) error {
			time.Sleep(deadlines.Stall)
			return nil
		}},
	} {
		synctest.Test(t, func(t *testing.T) {
			feeder := &announcementFeeder{}
			n := &Node{base: &base{cfg: Config{Self: &pki.Peer{}, Feeder: feeder}, standing: &standing{}}, watchdog: &watchdog{runtime: &told{}}}
			feeder.duringRead = func() error { return test.duringRead(n) }
			if err := n.Returned(t.Context(), time.Now()); !errors.Is(err, test.err) || !slices.Equal(feeder.requests, test.requests) {
				t.Errorf("%s: the requests are %+v, and the error is %v", name, feeder.requests, err)
			}
		})
	}
}
