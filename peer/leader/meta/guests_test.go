package meta

import (
	"log/slog"
	"net/netip"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/sets"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/heartbeat"
	"shoal/peer/liveness/lease"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/placement"
)

func TestGuestWithoutNodeStaysWhileItRenews(t *testing.T) {
	book, guests, since := records.New(consensustest.NewHost(t, 1), time.Now), new(records.Guests), time.Now()
	record := pki.PeerRecord{PeerID: "1", Name: "g", Guest: true}
	if _, err := book.RegisterGuest(t.Context(), record, netip.MustParsePrefix("10.32.0.0/12")); err != nil {
		t.Fatal(err)
	}
	known := guests.Changed()
	go func() { _ = guests.Run(t.Context(), book) }()
	<-known
	l := &Leader{
		Records: book, Guests: guests, Members: gossip(nil), Leases: heartbeat.NewTable(clock.New(nil)), Log: slog.New(slog.DiscardHandler),
		view: placement.NewView(), judge: lease.Judge{Since: since}, sawNode: sets.New("1"),
	}
	want := func(after time.Duration, stays bool) {
		t.Helper()
		l.sweep(t.Context(), since.Add(after))
		if _, found, err := book.Guest(t.Context(), "1", consensus.Linearizable); err != nil || found != stays {
			t.Fatalf("after %s the guest is on record: %t, %v", after, found, err)
		}
	}
	want(time.Second, true) // a new leader has received no renewal yet
	l.Leases.Renew("g", since.Add(time.Minute), 0, nil)
	want(time.Minute+time.Second, true)
	want(time.Minute+guestSilence, false)
}

func TestDeletedNodeSparesTheNextPeerOfItsName(t *testing.T) {
	book, guests := records.New(consensustest.NewHost(t, 1), time.Now), new(records.Guests)
	record := pki.PeerRecord{PeerID: "new", Name: "g", Guest: true, Joined: time.Now()}
	if _, err := book.RegisterGuest(t.Context(), record, netip.MustParsePrefix("10.32.0.0/12")); err != nil {
		t.Fatal(err)
	}
	known := guests.Changed()
	go func() { _ = guests.Run(t.Context(), book) }()
	<-known
	l := &Leader{
		Records: book, Guests: guests, Members: gossip(nil), Leases: heartbeat.NewTable(clock.New(nil)), Log: slog.New(slog.DiscardHandler),
		view: placement.NewView(),
	}
	for _, owner := range []string{"revoked", "new"} {
		node := &corev1.Node{}
		node.Name, node.Annotations = "g", map[string]string{records.PeerAnnotation: owner}
		l.noteNode(node, false)
		l.noteNode(node, true)
		l.sweep(t.Context(), time.Now())
		if _, found, err := book.Guest(t.Context(), "new", consensus.Linearizable); err != nil || found != (owner != "new") {
			t.Fatalf("after the Node of peer %s was deleted, the new guest is on record: %t, %v", owner, found, err)
		}
	}
}

func TestANodeDeletionCountsAfterAnElection(t *testing.T) {
	book := records.New(consensustest.NewHost(t, 1), time.Now)
	guests := new(records.Guests)
	known := guests.Changed()
	go func() { _ = guests.Run(t.Context(), book) }()
	<-known
	elect := func(nodes ...string) {
		l := &Leader{
			Records: book, Guests: guests, Members: gossip(nil), Leases: heartbeat.NewTable(clock.New(nil)), Log: slog.New(slog.DiscardHandler),
			view: placement.NewView(), swept: time.Now(), // only a new Node makes the sweep due
		}
		for _, name := range nodes {
			node := &corev1.Node{}
			node.Name = name
			node.Annotations = map[string]string{records.PeerAnnotation: name}
			l.noteNode(node, false)
		}
		l.sweep(t.Context(), time.Now())
	}
	// All peers have just joined, and gossip knows none. No leader sees the deletion itself, and the two share no memory.
	for _, name := range []string{"starting", "deleted", "recreated"} {
		if err := book.Register(t.Context(), nil, pki.PeerRecord{PeerID: name, Name: name, Joined: time.Now()}); err != nil {
			t.Fatal(err)
		}
	}
	elect("deleted", "recreated")
	elect("recreated")
	if peers, err := book.Peers(t.Context()); err != nil || len(peers) != 2 || peers["deleted"].PeerID != "" {
		t.Errorf("on record: %v, %v", peers, err)
	}
}

func TestGuestTakesNoAddressFromAService(t *testing.T) {
	taken, free := netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")
	given := records.Addresses{Given: map[netip.Addr]records.Given{taken: {}}}
	for isGuest, want := range map[bool]string{true: "", false: "n"} {
		a := &Addresses{hosts: map[string]host{"n": {[]string{taken.String(), free.String()}, isGuest}}}
		if hosts := a.state(nil, nil, given).Hosts; hosts[taken] != want || hosts[free] != "n" {
			t.Errorf("guest %t: %v", isGuest, hosts)
		}
	}
}
