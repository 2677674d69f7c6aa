package console

import (
	"context"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/mesh/gateway/traffic"
	"shoal/peer/diagnose"
	"shoal/peer/state/feed"
	"shoal/peer/state/records"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/runtime/stats"
)

func TestDescribeBackup(t *testing.T) {
	then := time.Unix(1e9, 0)
	report := func(volume string, outcome backupplan.Outcome, reason string) backupplan.Report {
		return backupplan.Report{Items: []backupplan.Item{{Name: "shop/data", Volume: volume, Outcome: outcome, Reason: reason, Time: then}}}
	}
	for want, test := range map[string]struct {
		off        bool
		report     backupplan.Report
		replicated []adminapi.Volume
		backedUp   time.Time
	}{
		"":                        {report: report("pv", backupplan.Saved, ""), backedUp: then},
		"backups are off":         {off: true},
		"not in a backup yet":     {report: report("the former claim's", backupplan.Saved, "")},
		"the last attempt failed": {report: report("pv", backupplan.Failed, "s3://private"), backedUp: then},
		"left out: it is NFS":     {report: report("pv", backupplan.LeftOut, "it is NFS"), backedUp: then},
		"the last backup cannot be restored": {
			replicated: []adminapi.Volume{{Claim: "shop/data", BackedUp: then, BackupBroken: "s3://private"}}, backedUp: then,
		},
	} {
		v := diagnose.AppVolume{Volume: "pv"}
		describeBackup(&v, "shop/data", !test.off, test.report, test.replicated)
		if v.Backup.Text != want || !v.BackedUp.Equal(test.backedUp) {
			t.Errorf("%+v, want %q", v, want)
		}
	}
}

// mixedNodes has a node "failing" that responds with errors, and a node "hung" that never responds.
type mixedNodes struct{ asked chan string }

func (mixedNodes) Usage(context.Context, []string) map[string]stats.Use { return nil }
func (mixedNodes) Day(context.Context, string, []string) (stats.Curve, error) {
	return stats.Curve{}, nil
}

func (mixedNodes) VolumeUsage(context.Context, string, []string) (map[string]int64, error) {
	return nil, nil
}

func (mixedNodes) RoundTrip(_ context.Context, from, _ string) (time.Duration, error) {
	if from == "failing" {
		return 0, io.ErrUnexpectedEOF
	}
	return 21 * time.Millisecond, nil
}

func TestNotesHaveTheRoundTripIfItIsKnown(t *testing.T) {
	q := &question{Console: &Console{}, ctx: t.Context()}
	q.Nodes = mixedNodes{}
	separations := []diagnose.Separation{{Nodes: []string{"new", "failing"}}, {Nodes: []string{"failing"}}}
	notes := q.notesOn(separations, false)
	if !strings.HasSuffix(notes[0], "a round trip of 21 ms.") || !strings.HasSuffix(notes[1], "crosses the network.") {
		t.Errorf("the notes are %q", notes)
	}
	if notes := q.notesOn(separations, true); strings.Contains(notes[0], "round trip") {
		t.Errorf("the history has today's round trip: %q", notes)
	}
}

func (mixedNodes) Listeners(context.Context, string, string) ([]netip.AddrPort, error) {
	return nil, nil
}

func (mixedNodes) GatewayRequests(context.Context, string, []string) ([]traffic.Minute, error) {
	return nil, nil
}

func (mixedNodes) GatewayErrors(context.Context, string) ([]traffic.ServerErrors, error) {
	return nil, io.ErrUnexpectedEOF
}

func (n mixedNodes) GatewayFailures(ctx context.Context, node string) ([]traffic.Failure, error) {
	switch n.asked <- node; node {
	case "failing":
		return nil, io.ErrUnexpectedEOF
	case "hung":
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return []traffic.Failure{{Backend: "shop/web:80"}}, nil
}

func TestObserveBackendsNamesTheNodesWithoutAReport(t *testing.T) {
	nodes := mixedNodes{make(chan string, 10)}
	c := New(t.Context(), Config{Nodes: nodes})
	objects := map[string]feed.Object{feed.Nodes + "guest": &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "guest"}}}
	for _, name := range []string{"new", "failing", "hung"} {
		serves := map[string]string{records.GatewayPortsAnnotation: "80"}
		objects[feed.Nodes+name] = &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: serves}}
	}
	c.observeBackends(diagnose.NewSnapshot(objects, time.Now(), false))
	if len(nodes.asked) > 0 {
		t.Errorf("%s was asked in a cluster without routes", <-nodes.asked)
	}
	objects[feed.Ingresses+"shop/web"] = &networkingv1.Ingress{}
	got := c.observeBackends(diagnose.NewSnapshot(objects, time.Now(), false))
	if len(got.Failures) != 1 || got.Failures[0].Node != "new" || !slices.Equal(got.Unreported, []string{"failing", "hung"}) {
		t.Errorf("%+v", got)
	}
	delete(objects, feed.Nodes+"hung")
	c.backends.expire()
	if got := c.observeBackends(diagnose.NewSnapshot(objects, time.Now(), false)); !slices.Equal(got.Unreported, []string{"failing"}) {
		t.Errorf("an expired report was used: %+v", got)
	}
}
