package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"shoal/peer/wire/adminapi"
)

// three returns a healthy cluster whose peers run the binary "old". Host b drives the upgrade.
func three() Cluster {
	c := Cluster{Shards: []Shard{{Number: 0, Leader: "a", Voters: []string{"a", "b", "c"}}, {Number: 1, Leader: "b", Voters: []string{"a", "b", "c"}}}}
	for _, id := range []string{"a", "b", "c"} {
		c.Hosts = append(c.Hosts, Host{ID: id, Name: "peer-" + id, Here: id == "b", Alive: true, Version: "1", Running: &adminapi.Running{Digest: "old", Arch: "amd64"}})
	}
	return c
}

func TestSteps(t *testing.T) {
	next := []Program{{Digest: "new", Arch: "amd64"}}
	for _, test := range []struct {
		name   string
		change func(c *Cluster)
		want   string
	}{
		{"the host of the one who drives is last", func(*Cluster) {}, "a replace, c replace, b replace"},
		{"what was upgraded before stays", func(c *Cluster) { c.Hosts[0].Running.Digest = "new" }, "a done, c replace, b replace"},
		{"one that is not there", func(c *Cluster) { c.Hosts[0].Alive = false }, "a absent, c replace, b replace"},
		{"one that does not answer", func(c *Cluster) { c.Hosts[0].Running = nil }, "a absent, c replace, b replace"},
		{"another architecture", func(c *Cluster) { c.Hosts[0].Running.Arch = "arm64" }, "a lacking, c replace, b replace"},
	} {
		c := three()
		test.change(&c)
		var got []string
		for _, s := range Steps(c.Hosts, next) {
			got = append(got, s.Host.ID+" "+[]string{"done", "replace", "absent", "lacking"}[s.Act])
		}
		if all := strings.Join(got, ", "); all != test.want {
			t.Errorf("%s: %s, want %s", test.name, all, test.want)
		}
	}
}

func TestHold(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(c *Cluster)
		want   string
	}{
		{"all is well", func(*Cluster) {}, ""},
		{"another has not caught up", func(c *Cluster) { c.Hosts[1].Running.Busy = "its copy of shard 1 catches up" }, "peer-b: its copy of shard 1 catches up"},
		{"it ails itself", func(c *Cluster) { c.Hosts[0].Running.Busy = "its node is not ready" }, ""},
		{"it starts", func(c *Cluster) { c.Hosts[0].Running.Busy = adminapi.Starting }, "peer-a: " + adminapi.Starting},
		{"a voter is missing", func(c *Cluster) { c.Shards[1].Missing = []string{"c"} }, "shard 1 would lose quorum: peer-c is missing"},
		{"one of five is missing", func(c *Cluster) {
			c.Hosts = append(c.Hosts, Host{ID: "e", Name: "peer-e", Alive: true})
			c.Shards[1].Voters, c.Shards[1].Missing = []string{"a", "b", "c", "d", "e"}, []string{"d"}
		}, ""},
		{"another is about to reboot", func(c *Cluster) { c.Hosts[2].Maintenance = "reboot" }, "shard 0 would lose quorum: peer-c is missing"},
		{"a copy moves", func(c *Cluster) { c.Shards[0].Trouble = "is not settled" }, "shard 0 is not settled"},
		{"no leader", func(c *Cluster) { c.Shards[0].Leader = "" }, "shard 0 has no leader"},
		{"no leader where it has no vote", func(c *Cluster) { c.Shards[0].Leader, c.Shards[0].Voters = "", []string{"b", "c"} }, ""},
		{"the only vote", func(c *Cluster) { c.Shards[0].Voters = []string{"a"} }, ""},
		{"a budget is short", func(c *Cluster) { c.Disrupted = []string{"disruption budget web/web"} }, "disruption budget web/web"},
	} {
		c := three()
		test.change(&c)
		if got := c.Hold("a"); got != test.want {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}

// TestNext: an unhealthy peer is upgraded first, because the other peers would have to wait for it.
func TestNext(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(c *Cluster)
		want   string
	}{
		{"in turn", func(*Cluster) {}, "a"},
		{"one ails", func(c *Cluster) { c.Hosts[2].Running.Busy = "its node is not ready" }, "c"},
		{"a budget is short", func(c *Cluster) { c.Disrupted = []string{"short"} }, "a waits: short"},
		{"all run it", func(c *Cluster) {
			for i := range c.Hosts {
				c.Hosts[i].Running.Digest = "new"
			}
		}, ""},
		{"one does not answer, the others run it", func(c *Cluster) {
			for i := range c.Hosts {
				c.Hosts[i].Running.Digest = "new"
			}
			c.Hosts[1].Running = nil
		}, " waits: peer-b is unreachable"},
	} {
		c := three()
		test.change(&c)
		step, why := c.Next(Steps(c.Hosts, []Program{{Digest: "new", Arch: "amd64"}}))
		got := ""
		if step != nil {
			got = step.Host.ID
		}
		if why != "" {
			got += " waits: " + why
		}
		if got != test.want {
			t.Errorf("%s: %q, want %q", test.name, got, test.want)
		}
	}
}

// TestNoRestartCostsAMajority: for any combination of missing and lagging replicas, a permitted restart leaves every shard a quorum
// of up-to-date voters, unless the peer is the only voter.
func TestNoRestartCostsAMajority(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		peers := []string{"a", "b", "c", "d", "e", "f"}[:rapid.IntRange(1, 6).Draw(t, "peers")]
		var c Cluster
		works := map[string]bool{}
		for _, id := range peers {
			host := Host{ID: id, Name: id, Alive: rapid.IntRange(0, 4).Draw(t, "alive") > 0, Running: &adminapi.Running{Digest: "old"}}
			if rapid.IntRange(0, 6).Draw(t, "busy") == 0 {
				host.Running.Busy = "busy"
			}
			works[id] = host.Alive && host.Running.Busy == ""
			c.Hosts = append(c.Hosts, host)
		}
		for n := range rapid.IntRange(1, 3).Draw(t, "shards") {
			voters := rapid.Permutation(peers).Draw(t, "voters")[:rapid.IntRange(1, len(peers)).Draw(t, "size")]
			shard := Shard{Number: uint64(n), Leader: voters[0], Voters: voters}
			for _, id := range voters {
				if i := slices.IndexFunc(c.Hosts, func(h Host) bool { return h.ID == id }); !c.Hosts[i].Alive {
					shard.Missing = append(shard.Missing, id)
				}
			}
			c.Shards = append(c.Shards, shard)
		}
		next := rapid.SampledFrom(peers).Draw(t, "next")
		if c.Hold(next) != "" {
			return
		}
		for _, shard := range c.Shards {
			if !slices.Contains(shard.Voters, next) || len(shard.Voters) == 1 {
				continue
			}
			left := 0
			for _, id := range shard.Voters {
				if id != next && works[id] {
					left++
				}
			}
			if 2*left <= len(shard.Voters) {
				t.Fatalf("%s may restart, and leaves shard %d with %d of %v", next, shard.Number, left, shard.Voters)
			}
		}
	})
}

func TestFormatsFollow(t *testing.T) {
	own := Own()
	with := func(name string, f adminapi.Format) Formats {
		other := Own()
		other[name] = f
		return other
	}
	for _, test := range []struct {
		next, now Formats
		want      string // "" if it can take over
	}{
		{own, own, ""},
		{with("identity folder", adminapi.Format{Oldest: 1, Newest: 1, Writes: 1}), own, ""},
		{own, with("identity folder", adminapi.Format{Oldest: 1, Newest: 4, Writes: 4}), "too old: this host has data in format 4 (identity folder)"},
		{with("store folder", adminapi.Format{Oldest: 1, Newest: 1, Writes: 1}), own, "too old: this host has data in format 2 (store folder)"},
		{with("store folder", adminapi.Format{Oldest: 2, Newest: 3, Writes: 3}), own, ""},
		{with("store folder", adminapi.Format{Oldest: 3, Newest: 3, Writes: 3}), own, "too new: this host has data in format 2"},
		{with("log entry", adminapi.Format{Oldest: 1, Newest: 5, Writes: 4}), own, ""},
		{with("log entry", adminapi.Format{Oldest: 1, Newest: 5, Writes: 5}), own, "too new: it writes format 5 (log entry)"},
		{with("log entry", adminapi.Format{Oldest: 1, Newest: 5, Writes: 5}), with("log entry", adminapi.Format{Oldest: 1, Newest: 5, Writes: 4}), ""},
		{own, with("something new", adminapi.Format{Oldest: 1, Newest: 1, Writes: 1}), "too old"},
	} {
		err := test.next.Follows(test.now)
		if (err == nil) != (test.want == "") || !strings.Contains(fmt.Sprint(err), test.want) && err != nil {
			t.Errorf("%v after %v: %v, want %q", test.next, test.now, err, test.want)
		}
	}
}
