package records

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/peer/pki"
	"shoal/peer/wire/storekey"
	"shoal/placement/departure"
	"shoal/placement/replvol"
)

// book is a cluster's records with a clock that the test sets.
type book struct {
	*Records
	t      *testing.T
	passed time.Duration
}

// newBook registers peers whose IDs are their names.
func newBook(t *testing.T, names ...string) *book {
	b := &book{t: t}
	b.Records = New(consensustest.NewHost(t, 1), func() time.Time { return time.Now().Add(b.passed) })
	for _, name := range names {
		b.must(b.register(name, name))
	}
	return b
}

func (b *book) must(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatal(err)
	}
}

func (b *book) register(id, name string) error {
	return b.Register(b.t.Context(), func(string) bool { return false }, pki.PeerRecord{PeerID: id, Name: name, Joined: b.now()})
}

func (b *book) hold(id string, kind departure.Kind, check func(map[string]Maintenance) error) error {
	return b.HoldMaintenance(b.t.Context(), id, Maintenance{Node: id, Kind: kind}, time.Minute, check)
}

func (b *book) wantLeaving(when, anyStage, marked string) {
	b.t.Helper()
	leaving, err := b.Leaving(b.t.Context())
	b.must(err)
	votes, err := b.MarkedLeaving(b.t.Context())
	b.must(err)
	if got := fmt.Sprint(leaving, votes); got != "map["+anyStage+"] map["+marked+"]" {
		b.t.Errorf("%s: leaving and marked are %s", when, got)
	}
}

var errBusy = errors.New("another host is in maintenance")

func alone(all map[string]Maintenance) error {
	if len(all) > 0 {
		return errBusy
	}
	return nil
}

func TestMaintenanceExpiresUnlessExtended(t *testing.T) {
	b := newBook(t, "a")
	b.must(b.hold("a", departure.Leave, alone))
	b.wantLeaving("the first stage", "a:true", "")
	b.passed = 50 * time.Second
	b.must(b.hold("a", departure.Leave, alone)) // an extension is not checked
	b.must(b.MarkLeaving(t.Context(), "a", "a"))
	b.passed += 50 * time.Second
	b.wantLeaving("the last stage", "a:true", "a:true")
	b.passed += 11 * time.Second
	b.wantLeaving("abandoned", "", "")
	b.must(b.RemovePeer(t.Context(), "a", "a"))
	if err := b.hold("a", departure.Leave, nil); !errors.Is(err, ErrRemoved) {
		t.Errorf("the maintenance of a removed peer: %v", err)
	}
}

func TestMaintenanceStartsAreSerialized(t *testing.T) {
	b := newBook(t, "a", "b")
	err := b.hold("a", departure.Reboot, func(all map[string]Maintenance) error {
		b.must(b.hold("b", departure.Reboot, alone)) // between a's check and its write
		return alone(all)
	})
	if all, _ := b.Maintenances(t.Context()); !errors.Is(err, errBusy) || len(all) != 1 {
		t.Errorf("in maintenance are %v: %v", all, err)
	}
}

func TestNameIsHeldOnlyForMaintenanceOrALastReplica(t *testing.T) {
	b := newBook(t, "a", "b")
	refused := func(why string) {
		t.Helper()
		if err := b.register("new", "a"); !errors.Is(err, ErrNameTaken) || !strings.Contains(err.Error(), why) {
			t.Errorf("the error is %v, want %q", err, why)
		}
	}
	volume := func(otherInSync bool) {
		members := []replvol.Member{{ID: 1, Host: "a", InSync: true}, {ID: 2, Host: "b", InSync: otherInSync}}
		value, err := json.Marshal(replvol.Record{Claim: "shop/db", Members: members})
		b.must(errors.Join(err, b.write(t.Context(), store.Op{Key: storekey.Volumes + "v", Value: value})))
	}
	b.must(b.hold("a", departure.Reboot, nil))
	refused("is in maintenance (reboot)")
	b.passed = 2 * time.Minute
	volume(false)
	refused("has the last in-sync replica of the volume of shop/db")
	volume(true)
	b.must(b.register("new", "a"))
}

func TestOutagesEndWhenThePeerStarts(t *testing.T) {
	b := newBook(t, "a", "b")
	b.passed = time.Hour
	b.must(b.SetOutages(t.Context(), []Outage{{Peer: "a", Age: time.Minute}, {Peer: "b", Age: time.Minute}, {Peer: "removed"}}))
	b.passed += time.Minute
	b.must(b.register("b", "b"))
	got, err := b.Outages(t.Context())
	if err != nil || len(got) != 1 || got[0].Peer != "a" || got[0].Age.Truncate(time.Minute) != 2*time.Minute {
		t.Errorf("%+v, %v", got, err)
	}
}
