package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/consensus/consensustest"
	"shoal/internal/rules/nodehealth"
	"shoal/mesh/membership"
	"shoal/peer/node"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/placement/departure"
)

// fixture is the first of the peers a, b and c, with a real store and API objects in a fake client.
type fixture struct {
	*testing.T
	service Service
	client  *fake.Clientset
	parts   *parts
	output  string
}

// parts stands in for the node agent, the registry and the process, and records the calls that change them.
type parts struct {
	Node
	calls    []string
	handOver func() error
}

func (p *parts) note(call string)     { p.calls = append(p.calls, call) }
func (p *parts) Refuse(reason string) { p.note(fmt.Sprint("refuse=", reason != "")) }
func (p *parts) Retire()              { p.note("retire") }
func (p *parts) Resume()              { p.note("resume") }
func (p *parts) Restart()             { p.note("restart") }
func (p *parts) Leave()               { p.note("leave") }
func (p *parts) End()                 { p.note("end") }

func (p *parts) Clear(context.Context) error                         { return nil }
func (p *parts) Pods() ([]*corev1.Pod, int)                          { return nil, 0 }
func (p *parts) SoleBlobs(context.Context, string) (int, int, error) { return 0, 2, nil }
func (p *parts) HandOver(context.Context, func(string)) error        { return p.handOver() }

// healthy is a cluster in which every peer is alive, and the other peers take over shard replicas at once.
type healthy struct {
	Members
	Consensus
}

func (healthy) Member(string) (membership.Member, bool) { return membership.Member{}, false }

func (healthy) IsAlive(string) bool         { return true }
func (healthy) Leave(context.Context) error { return nil }
func (healthy) Shards() []uint64            { return nil }
func (healthy) HostedShards() []uint64      { return nil }

type noGuests struct{}

func (noGuests) Members() []membership.Member { return nil }

func newFixture(t *testing.T) *fixture {
	f := &fixture{T: t, client: fake.NewClientset(), parts: &parts{handOver: func() error { return nil }}}
	peers := []string{"a", "b", "c"}
	f.service = Service{
		Self: &pki.Peer{ID: "a", Name: "a"}, DataDir: t.TempDir(), Records: records.New(consensustest.NewHost(t, 1), time.Now),
		Host: healthy{}, Members: healthy{}, Roster: noGuests{}, Process: f.parts, Now: time.Now, Log: slog.New(slog.DiscardHandler),
		Health: func(context.Context, string) nodehealth.Verdict { return nodehealth.Verdict{} },
		Shards: func(context.Context) []adminapi.ShardStatus {
			return []adminapi.ShardStatus{{Leader: "b", Voters: peers}}
		},
		Serving: func() (*Serving, error) { return &Serving{Client: f.client, Node: f.parts, Registry: f.parts}, nil },
	}
	for _, name := range peers {
		f.must(f.service.Records.Register(t.Context(), healthy{}.IsAlive, pki.PeerRecord{PeerID: name, Name: name}))
		meta := metav1.ObjectMeta{Name: name, Labels: map[string]string{corev1.LabelHostname: name}}
		f.must(f.client.Tracker().Add(&corev1.Node{ObjectMeta: meta}))
	}
	return f
}

func (f *fixture) say(line string) { f.output += line + "\n" }

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// want fails unless an error or another value prints with the text.
func (f *fixture) want(got any, text string) {
	f.Helper()
	if !strings.Contains(fmt.Sprint(got), text) {
		f.Fatalf("got %v, want %q", got, text)
	}
}

// state lists which of these a peer has: a record, a Node, a cordon, a maintenance, and the mark that moves its votes.
func (f *fixture) state(name string) (has []string) {
	owner, noOwner := f.service.Records.Owner(f.Context(), name)
	maintenances, noMaintenances := f.service.Records.Maintenances(f.Context())
	marks, noMarks := f.service.Records.MarkedLeaving(f.Context())
	f.must(errors.Join(noOwner, noMaintenances, noMarks))
	object, err := f.client.CoreV1().Nodes().Get(f.Context(), name, metav1.GetOptions{})
	for i, is := range []bool{owner != "", err == nil, err == nil && object.Spec.Unschedulable, maintenances[name].Kind != "", marks[name]} {
		if is {
			has = append(has, []string{"record", "node", "cordon", "maintenance", "mark"}[i])
		}
	}
	return has
}

func (f *fixture) addLocalClaim() {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "db", UID: "1"}}
	f.must(f.client.Tracker().Add(claim))
	f.must(f.client.Tracker().Add(node.LocalVolume("pvc-1", "/data", "a", claim, &storagev1.StorageClass{})))
}

func TestLeaveGivesUpLocalDataOnlyWithConsent(t *testing.T) {
	f := newFixture(t)
	f.addLocalClaim()
	f.want(f.service.NodeDeletionWarnings(t.Context(), "a"), "shop/db")
	f.want(Departure{Service: f.service}.Leave(t.Context(), f.say), "add --allow data-loss")
	f.want(f.state("a"), "[record node]")
	f.must(Departure{Service: f.service, LoseData: true}.Leave(t.Context(), f.say))
	f.want(f.state("a"), "[]")
	f.want(f.parts.calls, "[refuse=true retire leave end]")
}

func TestLeaveUndoesItselfWhenInterrupted(t *testing.T) {
	f := newFixture(t)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	f.parts.handOver = func() error {
		f.want(f.state("a"), "[record node cordon maintenance]") // the votes go last
		interrupt()
		return ctx.Err()
	}
	f.want(Departure{Service: f.service}.Leave(ctx, f.say), "the peer stays in the cluster")
	f.want(f.state("a"), "[record node]")
	f.want(f.parts.calls, "[refuse=true refuse=false resume]")
}

func TestLeaveNoticesAVolumeThatArrivesLate(t *testing.T) {
	f := newFixture(t)
	f.parts.handOver = func() error {
		f.addLocalClaim()
		return nil
	}
	f.want(Departure{Service: f.service}.Leave(t.Context(), f.say), "shop/db")
	f.want(f.state("a"), "[record node]")
}

func TestRebootsTakeTurnsAndKeepEarlierCordons(t *testing.T) {
	f := newFixture(t)
	_, err := f.client.CoreV1().Nodes().Patch(t.Context(), "c", types.MergePatchType, []byte(`{"spec":{"unschedulable":true}}`),
		metav1.PatchOptions{})
	f.must(err)
	reboot := func(name string) error {
		return f.service.StartMaintenance(t.Context(), adminapi.MaintenanceRequest{Node: name, Kind: departure.Reboot, For: time.Hour, Cordon: true})
	}
	f.must(reboot("b"))
	f.want(f.state("b"), "[record node cordon maintenance]")
	f.want(reboot("c"), "b is rebooting")
	f.must(f.service.EndMaintenance(t.Context(), "b"))
	f.want(f.state("b"), "[record node]")
	f.must(reboot("c"))
	f.must(f.service.EndMaintenance(t.Context(), "c"))
	f.want(f.state("c"), "[record node cordon]")
}

func TestReplicaOnAFailedNodeIsNotReliedOn(t *testing.T) {
	cluster := departure.Cluster{Hosts: []departure.Host{{ID: "a", CannotVote: "its disk hangs"}, {ID: "b", Failed: true}, {ID: "c"}}}
	data := hostData{Service: Service{Members: healthy{}}, cluster: &cluster}
	for id, want := range map[string]bool{"a": false, "b": false, "c": true} {
		if data.stays(id) != want {
			t.Errorf("the replica on %s counts: %t", id, !want)
		}
	}
}
