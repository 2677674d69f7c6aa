package alerts

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"

	"shoal/peer/health/problems"
	"shoal/placement/replvol"
)

var noon = time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)

// TestConditionsAreThoseOfTheRules has everything go wrong, and finds each alert of Prometheus' with its severity and patience.
func TestConditionsAreThoseOfTheRules(t *testing.T) {
	crashing := &corev1.Pod{Status: corev1.PodStatus{ContainerStatuses: []corev1.ContainerStatus{{
		State:                corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}},
		LastTerminationState: corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 3}},
	}}}}
	well := Metrics{
		Host: "a", Shards: []Shard{{1, 3, 3, 0, 1}, {2, 1, 1, 0, 1}}, Peers: map[string]bool{"a": true},
		DiskFree: 30e9, DiskSize: 100e9, DiskFills: 1e5,
		Certificates: map[string]time.Time{"peer": noon.AddDate(0, 1, 0)}, Backups: &Backups{Due: noon}, Pods: []*corev1.Pod{{}},
		Syncs: Syncs{Slow: 4, Longest: 4 * time.Second}, Outages: map[string]Outages{"c": {Total: 9, Recent: 2}},
		Volumes: []Volume{{Health: replvol.Health{State: replvol.Healthy}}, {Health: replvol.Health{State: replvol.Filling}}},
	}
	if found := Judge(well, noon); len(found) > 0 || len(Judge(Metrics{}, noon)) > 0 {
		t.Errorf("where all is well: %+v", found)
	}
	found := map[string]Condition{}
	for _, c := range Merge(Judge(Metrics{Host: "b", DiskFree: 4, DiskSize: 100}, noon), Judge(Metrics{
		Host: "a", Shards: []Shard{{1, 3, 2, 0, 1}, {2, 3, 1, 0, 1}}, Peers: map[string]bool{"c": false},
		DiskFree: 30e9, DiskSize: 100e9, DiskFills: 1e6,
		ClockAhead: new(-2 * time.Second), Certificates: map[string]time.Time{"ca": noon}, Sites: []Site{{Ends: noon.Add(-time.Hour)}},
		Backups: &Backups{Due: noon.Add(-3 * time.Hour), Failed: true, Unchecked: true},
		Folders: 1, Pods: []*corev1.Pod{crashing}, Undelivered: "it refuses", Store: Store{Bytes: 9, Limit: 10, NearlyFull: true, Largest: "shop"},
		Syncs: Syncs{Slow: 1, Longest: 7 * time.Second}, Outages: map[string]Outages{"c": {Recent: 3, Longest: 4200 * time.Millisecond}},
		Volumes: []Volume{
			{Claim: "a", Health: replvol.Health{State: replvol.Degraded}, BackupFailed: "on a: no room"},
			{Claim: "d", BackupBroken: "a file is missing", BackupDueSince: noon.Add(-7 * time.Hour), KeyProblem: "no Secret"},
			{Claim: "e", Usage: replvol.Usage{Bytes: 90, Capacity: 100}},
			{Claim: "b", Health: replvol.Health{State: replvol.Unavailable}}, {Claim: "c", Health: replvol.Health{State: replvol.Damaged}},
		},
	}, noon)) {
		found[c.Alert] = c
	}
	for alert, want := range map[string]string{
		DiskSlow:     "Syncs of over a second in the last 10 minutes: 1. The longest took 7.0 s.",
		NodeFlapping: "It was unreachable 3 times in the last 10 minutes, for up to 4.2 s.",
	} {
		if found[alert].Detail != want {
			t.Errorf("%s says %q", alert, found[alert].Detail)
		}
	}
	for _, alert := range problems.Alerts {
		if strings.Contains(alert.Expr, "shoal_condition") && alert.Group != problems.Volumes && found[alert.Name].Alert == "" {
			found[alert.Name] = Condition{Severity: New(alert.Name, Object{}).Severity, Step: "Other packages find these."}
		}
	}
	var rules struct {
		Groups []struct {
			Rules []struct {
				Alert, For string
				Labels     map[string]string
			}
		}
	}
	if err := yaml.Unmarshal([]byte(Rules()), &rules); err != nil || len(rules.Groups[0].Rules) != len(problems.Alerts)-1 { // Notice has none
		t.Fatalf("%v: %+v", err, rules)
	}
	for _, rule := range rules.Groups[0].Rules {
		timeout, _ := time.ParseDuration(rule.For)
		c := found[rule.Alert]
		if c.Severity != rule.Labels["severity"] || problems.AlertNamed(rule.Alert).Delay != timeout || c.Step == "" {
			t.Errorf("the rule %+v, the condition %+v", rule, c)
		}
	}
}

func TestTrend(t *testing.T) {
	var trend Trend
	for minute := range 600 {
		trend.Note(noon.Add(time.Duration(minute)*time.Minute), uint64(1e9-6000*minute))
		if fills := trend.Fills(); minute < 60 && fills != 0 || minute >= 60 && int(fills+0.5) != 100 {
			t.Fatalf("after %d minutes it fills by %f", minute, fills)
		}
	}
}

func TestEachConditionIsToldOnce(t *testing.T) {
	crash := []Condition{{Alert: CrashLoop, Subject: "web", Host: "b", Summary: "web crashes"}}
	var watch Watch
	var known map[string]Condition
	var told []string
	for tick := range 120 { // of 20 s
		now, holds := noon.Add(time.Duration(tick)*20*time.Second), crash
		switch {
		case tick == 30: // another peer tells from now on
			watch = Watch{}
		case tick == 5, tick == 40, tick == 41, tick >= 60: // too short at first; it comes and goes; its host is silent; it is over
			holds = nil
		}
		watch.See(Observation{Conditions: holds, Silent: map[string]bool{"b": tick >= 60 && tick < 90}}, now)
		var news News
		if news, known = watch.News(known, now); !news.Empty() {
			told = append(told, fmt.Sprint(tick, " ", news.Title()))
		}
	}
	if got := strings.Join(told, "; "); got != "21 web crashes; 90 Resolved: web crashes" {
		t.Error(got)
	}
}

func TestLaggingReplicaIsNoMissingNode(t *testing.T) {
	at := time.Unix(1e9, 0)
	record := replvol.Record{Want: 2, Members: []replvol.Member{{Node: "a", InSync: true}, {Node: "b", Behind: at}}}
	for alive, want := range map[bool]string{true: "check the disk", false: "Start the missing node"} {
		health := record.Health(func(m *replvol.Member) bool { return alive || m.InSync })
		var volume Volume
		volume.State = health.State
		volume.Message = health.Message
		if found := Judge(Metrics{Volumes: []Volume{volume}}, at); len(found) != 1 || !strings.Contains(found[0].Step, want) {
			t.Errorf("node alive %t: %+v", alive, found)
		}
	}
}

func TestUnhealthyVotersUseUpFaultTolerance(t *testing.T) {
	for shard, want := range map[Shard]string{
		{Voters: 3, Alive: 3, Unhealthy: 1}: LastMajority,
		{Voters: 3, Alive: 2, Unhealthy: 1}: LastMajority,
		{Voters: 3, Alive: 1, Unhealthy: 1}: NoMajority,
		{Voters: 5, Alive: 5, Unhealthy: 1}: "",
	} {
		got := ""
		for _, c := range Judge(Metrics{Shards: []Shard{shard}}, noon) {
			got += c.Alert
		}
		if got != want {
			t.Errorf("%+v raises %q, want %q", shard, got, want)
		}
	}
}
