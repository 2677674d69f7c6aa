package heartbeat

import (
	"reflect"
	"testing"
	"time"

	"shoal/peer/liveness/clock"
	"shoal/peer/liveness/lease"
)

// TestOnlyTheUsualIsBrief, and both forms stay as they are: peers of other versions read them.
func TestOnlyTheUsualIsBrief(t *testing.T) {
	at := time.Unix(5, 6).UTC()
	for want, content := range map[string]interface {
		appendLine(line []byte, brief bool) ([]byte, error)
	}{
		"5000000006 7 one":     request{Node: "one", Now: at, Seen: 7},
		"5000000006 7 -1 2 3 ": told{answer: answer{Renewed: at, Seen: 7, Clock: lease.Verdict{Ahead: -1, Clocks: 2, Nodes: 3}}},

		`{"node":"","now":"0001-01-01T00:00:00Z","seen":0,"quarantined":[3]}`: request{Quarantined: []uint64{3}},

		`{"renewed":"0001-01-01T00:00:00Z","clock":{"ahead":0,"clocks":0,"nodes":0},"seen":0,"refused":"no","brief":true}`: told{
			Refused: "no",
		},
		`{"renewed":"0001-01-01T00:00:00Z","clock":{"ahead":0,"clocks":0,"nodes":0},"seen":0,"broken":true,"brief":true}`: told{
			answer: answer{Revoked: true},
		},
		`{"renewed":"0001-01-01T00:00:00Z","clock":{"ahead":0,"clocks":0,"nodes":0},"seen":0,"noVisitors":true,"brief":true}`: told{
			answer: answer{NoVisitors: true},
		},
	} {
		if got, err := content.appendLine(nil, true); err != nil || string(got) != want+"\n" {
			t.Errorf("%+v is %q, want %q: %v", content, got, want, err)
		}
	}
}

// TestBriefRenewalsAreJudgedLikeOthers: by whose lease they are, and whether that node counts as lost.
func TestBriefRenewalsAreJudgedLikeOthers(t *testing.T) {
	l := newLeader(t)
	to := l.leaderConn()
	defer to.close()
	for _, lost := range []bool{false, false, true, false} {
		l.server.Table.Judge(always{}, map[string]bool{"one": lost}, 3)
		got, err := to.renew(t.Context(), "leader", request{Node: "one", Now: time.Now(), Seen: 41})
		if err != nil || !to.brief || got.Seen != 42 || got.Revoked != lost || got.Clock.Nodes != 3 || got.Clock.Clocks != 1 {
			t.Fatalf("lost %t, brief %t: %+v, %v", lost, to.brief, got, err)
		}
	}
	if _, err := to.renew(t.Context(), "leader", request{Node: "another", Now: time.Now()}); err == nil {
		t.Error("another's lease was renewed")
	}
}

// FuzzLines: a brief line that is understood says the same when it is written again.
func FuzzLines(f *testing.F) {
	for _, seed := range []string{"5 7 one", "5 7 -1 2 3 ", "5 7 -1 2 3 4", "5", "", "99999999999999999999 1 ", `{"node":"one"}`, "{"} {
		f.Add([]byte(seed + "\n"))
	}
	f.Fuzz(func(t *testing.T, line []byte) {
		readsBack(t, line, parseRequest, request.appendLine)
		readsBack(t, line, parseTold, told.appendLine)
	})
}

func readsBack[T any](t *testing.T, line []byte, parse func([]byte) (T, error), write func(T, []byte, bool) ([]byte, error)) {
	t.Helper()
	content, err := parse(line)
	if err != nil || !isBrief(line) {
		return
	}
	written, err := write(content, nil, true)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := parse(written); err != nil || !reflect.DeepEqual(again, content) {
		t.Errorf("%q is %+v, and then %+v: %v", line, content, again, err)
	}
}

// TestRenewalSaysWhetherVisitorsGoElsewhere: a node with a hung disk has no other way to learn that.
func TestRenewalSaysWhetherVisitorsGoElsewhere(t *testing.T) {
	l := newLeader(t)
	to := l.leaderConn()
	defer to.close()
	var elsewhere bool
	r := &Renewer{Clock: clock.New(nil), NoVisitors: func(told bool) { elsewhere = told }}
	for _, node := range []struct{ unhealthy, lost bool }{{}, {unhealthy: true}, {}, {lost: true}, {}} {
		l.server.Table.Judge(always{}, map[string]bool{"one": node.lost}, 3)
		l.server.Table.SetNoVisitors(map[string]bool{"one": node.unhealthy, "another": true})
		got, err := to.renew(t.Context(), "leader", request{Node: "one", Now: time.Now()})
		if err != nil {
			t.Fatal(err)
		}
		err = r.note(r.Clock.Moment(), got)
		if (err != nil) != node.lost || elsewhere != (node.unhealthy || node.lost) {
			t.Errorf("%+v: visitors go elsewhere: %t; %v", node, elsewhere, err)
		}
	}
}
