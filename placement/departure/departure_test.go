package departure

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// cluster has one shard. Each word is a host: upper case votes, and a suffix says that it is down (-), reboots (*), leaves (>), is a guest (?)
// or has a hung disk (!).
func cluster(hosts string) Cluster {
	c := Cluster{Shards: []Shard{{Leader: "a"}}}
	for word := range strings.FieldsSeq(hosts) {
		id := strings.ToLower(word[:1])
		c.Hosts = append(c.Hosts, Host{
			ID: id, Name: id, Down: word[1:] == "-", Guest: word[1:] == "?", Maintenance: map[string]Kind{"*": Reboot, ">": Leave}[word[1:]],
			CannotVote: map[string]string{"!": "its disk hangs"}[word[1:]],
		})
		if id != word[:1] {
			c.Shards[0].Voters = append(c.Shards[0].Voters, id)
		}
	}
	return c
}

func summary(v Verdict) string {
	var parts []string
	for _, f := range v.Findings {
		parts = append(parts, fmt.Sprintf("%s %s", f.Severity, f.Reason))
	}
	return strings.Join(parts, ", ")
}

func TestVotes(t *testing.T) {
	for _, test := range []struct {
		hosts      string // host a departs
		kind       Kind
		want, says string
	}{
		{"A B C", Leave, "", ""},
		{"A b", Leave, "", ""},
		{"a B", Leave, "", ""},
		{"A B C- d", Leave, "", ""},
		{"A B C D E-", Leave, "Warn FaultTolerance", ""},
		{"A B C D E", Leave, "Warn FaultTolerance", ""},
		{"A B C D E f", Leave, "", ""},
		{"A B C D", Leave, "", ""},
		{"A B C D", Reboot, "", ""},
		{"A B C D-", Reboot, "Wait Quorum", "d is missing"},
		{"A- B C", Leave, "", ""},
		{"A B> C", Leave, "", ""},
		{"A* b", Leave, "", ""},
		{"a? B C- D-", Leave, "", ""},
		{"A B C-", Leave, "Refuse Quorum", "shard 0 would lose quorum without a: c is missing"},
		{"A B C*", Leave, "Refuse Quorum", "c is missing"},
		{"A B C- d?", Leave, "Refuse Quorum", "c is missing"},
		{"A B C- d-", Leave, "Refuse Quorum", "c is missing"},
		{"A B C D- E-", Leave, "Refuse Quorum, Warn FaultTolerance", "d, e are missing"},
		{"A B- C-", Leave, "Refuse Quorum", "has no quorum"},
		{"a B-", Leave, "Refuse Quorum", "has no quorum"},
		{"A b-", Leave, "Refuse Quorum", "would have no voter"},
		{"A B> C>", Leave, "Refuse Quorum", "would have no voter"},
		{"A b?", Leave, "Refuse Quorum", "only peer"},
		{"A B C!", Reboot, "Wait Quorum", "would lose quorum: c (its disk hangs) is missing"},
		{"A B C!", Restart, "Wait Quorum", "c (its disk hangs) is missing"},
		{"A B C!", Leave, "Refuse Quorum", "c (its disk hangs) is missing"},
		{"A B C- d!", Leave, "Refuse Quorum", "c is missing"},
		{"A b!", Leave, "Refuse Quorum", "would have no voter"},
		{"A B C! d", Leave, "", ""},
		{"A B C D E!", Reboot, "", ""},
		{"A! B C", Reboot, "", ""},
		{"A! B C", Leave, "", ""},
		{"A B C", Reboot, "", ""},
		{"A* B C", Reboot, "", ""},
		{"a B C D-", Reboot, "", ""},
		{"A b", Reboot, "Warn ControlPlanePause", ""},
		{"A B C- d", Reboot, "Wait Quorum", "c is missing"},
		{"A B", Reboot, "Wait Quorum", "it has 2 voters"},
		{"A B C d*", Reboot, "Wait Maintenance", "d is rebooting"},
		{"A> B C", Reboot, "Wait Maintenance", "a is leaving"},
		{"A B C*", Restart, "Wait Quorum", "c is missing"},
		{"A B C d*", Restart, "", ""},
	} {
		got := Check(cluster(test.hosts), "a", test.kind)
		if summary(got) != test.want || (got.Err() == nil) != (test.says == "") || !strings.Contains(fmt.Sprint(got.Err()), test.says) {
			t.Errorf("%s of a in %q: %+v, want %s: %s", test.kind, test.hosts, got, test.want, test.says)
		}
	}
}

func TestData(t *testing.T) {
	db := LocalVolume{Name: "pvc-1", Claim: "shop/db", Migratable: true}
	kept := LocalVolume{Name: "pvc-2", Claim: "shop/old", Released: true}
	for _, test := range []struct {
		name          string
		data          Cluster
		reboot, leave string
	}{
		{"a local claim", Cluster{Local: []LocalVolume{kept, db}}, "Warn LocalClaim", "Refuse LocalClaim, Warn KeptVolume"},
		{"a kept volume", Cluster{Local: []LocalVolume{kept}}, "", "Warn KeptVolume"},
		{"a replica catches up elsewhere", Cluster{Replicas: []Replica{{Expected: true, Movable: true}}}, "Wait LastReplica", ""},
		{"a volume with one replica", Cluster{Replicas: []Replica{{Movable: true}}}, "Warn LastReplica", ""},
		{"no host has capacity", Cluster{Replicas: []Replica{{}}}, "Warn LastReplica", "Refuse LastReplica"},
		{"blobs that can be copied", Cluster{SoleBlobs: 2, BlobHosts: 1}, "Wait ImageBlobs", ""},
		{"blobs that cannot", Cluster{SoleBlobs: 2}, "", "Refuse ImageBlobs"},
		{"an exhausted budget", Cluster{Budgets: []DisruptionBudget{{Exhausted: true}}}, "", "Warn Budget"},
		{"a budget lacks pods", Cluster{Budgets: []DisruptionBudget{{Shortage: "short"}}}, "Wait Budget", ""},
		{"unreadable state", Cluster{Unknown: map[Reason]string{LocalClaim: "x", Budget: "y"}},
			"Wait Budget, Wait LocalClaim", "Wait LocalClaim, Warn Budget"},
	} {
		c := test.data
		c.Hosts = cluster("a b c").Hosts
		for kind, want := range map[Kind]string{Reboot: test.reboot, Leave: test.leave} {
			got := Check(c, "a", kind)
			if summary(got) != want || strings.Contains(fmt.Sprint(got), "%!") {
				t.Errorf("%s, %s: %+v, want %s", test.name, kind, got, want)
			}
		}
	}
}

func TestLocalClaimAdviceKeepsTheData(t *testing.T) {
	for _, test := range []struct {
		hosts      string
		migratable bool
		want       string
		backedUp   time.Time
	}{
		{"A B C", true, "peer volume migrate shop/db --class local --node NODE", time.Time{}},
		{"A B C", false, "copy the files of volume pvc-1", time.Time{}},
		{"a? B C", true, "copy the files of volume pvc-1", time.Time{}},
		{"A- B C", true, "2027-01-04 03:00 UTC: peer backup restore-volume --node a", time.Date(2027, 1, 4, 3, 0, 0, 0, time.UTC)},
		{"A- B C", true, "(keep its disk: the cluster knows of no backup of that data)", time.Time{}},
	} {
		c := cluster(test.hosts)
		c.Local = []LocalVolume{{Name: "pvc-1", Claim: "shop/db", Migratable: test.migratable, BackedUp: test.backedUp}}
		verdict := Check(c, "a", Leave)
		if said := fmt.Sprint(verdict.Err()); !strings.Contains(said, test.want) || strings.Contains(said, "delete") || strings.Contains(said, "%!") {
			t.Errorf("%s: %s", test.hosts, said)
		}
		if err := verdict.Accept(LocalClaim).Err(); err != nil {
			t.Errorf("accepted: %v", err)
		}
	}
}

// TestNoDepartureCostsQuorum: if a voter may go, a majority of the voters that the shard has afterwards is up.
func TestNoDepartureCostsQuorum(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		words := []string{"A"}
		for _, name := range "bcdefg"[:rapid.IntRange(1, 6).Draw(t, "others")] {
			word := rapid.SampledFrom([]string{string(name), strings.ToUpper(string(name))}).Draw(t, "votes")
			words = append(words, word+rapid.SampledFrom([]string{"", "", "-", "*", ">"}).Draw(t, "state"))
		}
		c := cluster(strings.Join(words, " "))
		kind := rapid.SampledFrom([]Kind{Restart, Reboot, Leave}).Draw(t, "kind")
		voters := len(c.Shards[0].Voters)
		if Check(c, "a", kind).Err() != nil || kind != Leave && voters == 1 {
			return
		}
		up := 0
		successor := false
		for _, host := range c.Hosts[1:] {
			switch votes := slices.Contains(c.Shards[0].Voters, host.ID); {
			case host.Down || host.Maintenance == Reboot:
			case votes:
				up++
			case host.Maintenance == "":
				successor = true
			}
		}
		if kind == Leave && successor {
			up++
		} else if kind == Leave {
			voters--
		}
		if 2*up <= voters {
			t.Fatalf("%s of a in %v leaves %d of %d voters", kind, words, up, voters)
		}
	})
}

func TestOnlyRelay(t *testing.T) {
	for _, test := range []struct {
		hosts, behindNAT, direct string // host a departs
		kind                     Kind
		want                     string
	}{
		{"A B C", "bc", "", Reboot, "Warn ControlPlanePause"},
		{"A B C", "bc", "", Leave, "Refuse Quorum"},
		{"A B C", "bc", "bc", Reboot, ""},
		{"A B C", "bc", "bc", Leave, ""},
		{"A B C", "c", "", Reboot, ""},
		{"A B C", "ab", "", Reboot, ""},
		{"A B C d", "bc", "", Reboot, ""},
		{"A B C d-", "bc", "", Reboot, "Warn ControlPlanePause"},
		{"A B C d?", "bc", "", Reboot, "Warn ControlPlanePause"},
		{"a B C D", "bcd", "", Reboot, "Warn ControlPlanePause"},
		{"a B C D", "bcd", "bc", Reboot, ""},
		{"a B C D", "bcd", "bc", Leave, "Refuse Quorum"},
		{"A b", "b", "", Leave, ""},
	} {
		c := cluster(test.hosts)
		for i, h := range c.Hosts {
			c.Hosts[i].BehindNAT = strings.Contains(test.behindNAT, h.ID)
			if strings.Contains(test.direct, h.ID) {
				c.Hosts[i].Direct = strings.Split(test.direct, "")
			}
		}
		v := Check(c, "a", test.kind)
		if summary(v) != test.want || test.want != "" && !strings.Contains(v.Findings[0].Message, "a is the only relay between b, c") {
			t.Errorf("%+v: %+v", test, v)
		}
	}
}

func TestTolerance(t *testing.T) {
	for _, test := range []struct {
		hosts, behindNAT string
		want             int
	}{
		{"A", "", 0}, {"A b", "", 0}, {"A B C", "", 1}, {"A B C d e", "", 1}, {"A B C-", "", 0}, {"A B- C-", "", 0},
		{"A B C D", "", 1}, {"A B C D-", "", 0}, {"A B C D E", "", 2}, {"A B C D E-", "", 1},
		{"A B C", "bc", 0}, {"A B C d", "bc", 1}, {"A B C d?", "bc", 0}, {"A B C D E", "cde", 1},
	} {
		c := cluster(test.hosts)
		for i := range c.Hosts {
			c.Hosts[i].BehindNAT = strings.Contains(test.behindNAT, c.Hosts[i].ID)
		}
		if got := c.Tolerance(); got != test.want {
			t.Errorf("%s, with %q behind NAT, tolerates %d failures, want %d", test.hosts, test.behindNAT, got, test.want)
		}
	}
}
