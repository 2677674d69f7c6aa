package backupplan

import (
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"
)

func TestRetentionKeepsTheNewestCompleteBackup(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		keep := Keep{Last: rapid.IntRange(1, 3).Draw(t, "last"), Daily: rapid.IntRange(0, 2).Draw(t, "daily")}
		var kept []File
		var complete File
		for hour, state := range rapid.SliceOf(rapid.SampledFrom([]string{Complete, Incomplete, Incomplete, ""})).Draw(t, "runs") {
			file := File{Time: time.Unix(int64(hour)*7*3600, 0), State: state}
			kept = append(kept, file)
			if state == Complete {
				complete = file
			}
			kept = keep.Kept(kept, time.Time{})
			if complete.State != "" && !slices.Contains(kept, complete) || !slices.Contains(kept, file) || len(kept) > 2*(keep.Last+keep.Daily)+1 {
				t.Fatalf("%+v keeps %v", keep, kept)
			}
		}
	})
}

func TestBackupsWithoutAManifestDisplaceNone(t *testing.T) {
	files := []File{{State: Complete}, {State: Incomplete}, {State: Complete}, {}, {}}
	for i := range files {
		files[i].Time = time.Unix(int64(i), 0)
	}
	if kept := (Keep{Last: 2}).Kept(files, time.Time{}); !slices.Equal(kept, files[1:]) {
		t.Errorf("it keeps %v", kept)
	}
}

func TestRetriesBackOff(t *testing.T) {
	last := Made{Name: "last", To: "/b", Time: time.Unix(1e9, 0)}
	settings := Settings{To: "/b"}
	runs := Runs{Last: Report{Backup: last, Finished: last.Time, Failed: "the bucket is unreachable"}}
	now := last.Time
	for ; now.Sub(last.Time) < 24*time.Hour; now = now.Add(time.Minute) {
		if _, due := runs.Next(settings, State{Last: last}, now); due {
			runs.Last.Finished = now
			runs.Last.Retries++
		}
	}
	if runs.Last.Retries != 15 {
		t.Errorf("%d retries in a day", runs.Last.Retries)
	}
	settings.Changed = runs.Last.Finished.Add(time.Second)
	if _, due := runs.Next(settings, State{Last: last}, runs.Last.Finished.Add(RetryAfter)); !due {
		t.Error("new settings do not end the back-off")
	}
}

func TestRunsNext(t *testing.T) {
	now := time.Unix(1e9, 0)
	settings := Settings{To: "/b"}
	old := Made{Name: "old", To: "/b", Time: now.Add(-time.Hour)}
	last := Made{Name: "last", To: "/b", Time: now.Add(-10 * time.Minute)}
	failed := []Item{{Outcome: Failed}}
	for name, test := range map[string]struct {
		runs Runs
		want string
	}{
		"after an upgrade":                {Runs{}, "last"},
		"a new cluster backup":            {Runs{Last: Report{Backup: old}}, "last"},
		"a run that was overtaken":        {Runs{Running: old}, "old"},
		"a run for another location":      {Runs{Running: Made{Name: "elsewhere", To: "/c"}}, "last"},
		"a run that leaves something out": {Runs{Last: Report{Backup: last, Items: []Item{{Outcome: LeftOut}}}}, ""},
		"a recent failure":                {Runs{Last: Report{Backup: last, Finished: now, Items: failed}}, ""},
		"an old failure":                  {Runs{Last: Report{Backup: last, Finished: now.Add(-RetryAfter), Items: failed}}, "last"},
	} {
		if made, due := test.runs.Next(settings, State{Last: last}, now); due != (test.want != "") || due && made.Name != test.want {
			t.Errorf("%s: %q is due: %t", name, made.Name, due)
		}
	}
}

func TestChainContinues(t *testing.T) {
	now := time.Unix(1e9, 0)
	for name, change := range map[string]func(*Chain, *Settings, map[string]Stored){
		"":                 func(*Chain, *Settings, map[string]Stored) {},
		"another key":      func(_ *Chain, s *Settings, _ map[string]Stored) { s.For = "other" },
		"another location": func(_ *Chain, s *Settings, _ map[string]Stored) { s.To = "/c" },
		"a missing file":   func(_ *Chain, _ *Settings, listed map[string]Stored) { delete(listed, "full") },
		"a rewritten file": func(_ *Chain, _ *Settings, listed map[string]Stored) {
			listed["full"] = Stored{Name: "full", Size: 100}
		},
		"a week later":     func(c *Chain, _ *Settings, _ map[string]Stored) { c.Began = now.Add(-maxChainAge) },
		"too many changes": func(c *Chain, _ *Settings, _ map[string]Stored) { slices.Reverse(c.Files) },
	} {
		files := []Stored{{Name: "full", Size: 100, Version: "1"}, {Name: "changes", Size: 10, Version: "1"}}
		chain := &Chain{Began: now, Full: 1, To: "/b", For: "key", Files: files}
		settings := Settings{To: "/b", For: "key"}
		listed := map[string]Stored{"full": chain.Files[0], "changes": chain.Files[1]}
		change(chain, &settings, listed)
		if chain.Continues(settings, listed, now) != (name == "") {
			t.Errorf("%q: the opposite is right", name)
		}
	}
}
