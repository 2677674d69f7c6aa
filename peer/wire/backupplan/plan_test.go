package backupplan

import (
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"shoal/peer/health/problems"
)

func at(text string) time.Time {
	t, err := time.Parse("2006-01-02 15:04", text)
	if err != nil {
		panic(err)
	}
	return t
}

func TestWhenBackupsAreMade(t *testing.T) {
	set := at("2026-03-01 12:00")
	last := func(when string) State { return State{Last: Made{To: "/b", Time: at(when)}} }
	failed := func(when string, attempts int) State {
		s := last("2026-03-02 03:00")
		s.Failed, s.FailedAt, s.Attempts = "full", at(when), attempts
		return s
	}
	for name, test := range map[string]struct {
		settings Settings
		state    State
		next     time.Time
	}{
		"none wanted":                 {Settings{Changed: set}, State{}, time.Time{}},
		"the first at once":           {Settings{To: "/b", Changed: set}, State{}, set},
		"each night":                  {Settings{To: "/b", Changed: set}, last("2026-03-02 03:00"), at("2026-03-03 03:00")},
		"every so often":              {Settings{To: "/b", Schedule: "6h", Changed: set}, last("2026-03-02 03:10"), at("2026-03-02 09:10")},
		"another place at once":       {Settings{To: "/c", Changed: set}, last("2026-03-01 03:00"), set},
		"another key at once":         {Settings{To: "/b", For: "new", Changed: set}, State{Last: Made{To: "/b", For: "old", Time: set}}, set},
		"on leap days":                {Settings{To: "/b", Schedule: "0 3 29 2 *"}, last("2026-03-02 03:00"), at("2028-02-29 03:00")},
		"never, as 0.4 accepted":      {Settings{To: "/b", Schedule: "0 3 31 2 *", Changed: set}, last("2026-03-02 03:00"), time.Time{}},
		"again at first in seconds":   {Settings{To: "/b", Changed: set}, failed("2026-03-03 03:00", 1), at("2026-03-03 03:00").Add(10 * time.Second)},
		"again a minute later":        {Settings{To: "/b", Changed: set}, failed("2026-03-03 03:00", 2), at("2026-03-03 03:01")},
		"again two minutes later":     {Settings{To: "/b", Changed: set}, failed("2026-03-03 03:01", 3), at("2026-03-03 03:03")},
		"again an hour later":         {Settings{To: "/b", Changed: set}, failed("2026-03-03 09:00", 40), at("2026-03-03 10:00")},
		"at once after new settings":  {Settings{To: "/b", Changed: at("2026-03-03 09:01")}, failed("2026-03-03 09:00", 40), at("2026-03-03 03:00")},
		"a failure by hand moves not": {Settings{To: "/b", Changed: set}, failed("2026-03-02 12:00", 1), at("2026-03-03 03:00")},
	} {
		if next := Next(test.settings, test.state); !next.Equal(test.next) {
			t.Errorf("%s: %s, want %s", name, next, test.next)
		}
	}
}

func TestBadBackupsAreTold(t *testing.T) {
	settings := Settings{To: "/b", Changed: at("2026-03-01 12:00")}
	good := State{Last: Made{To: "/b", Time: at("2026-03-02 03:00")}}
	bad := good
	bad.Failed, bad.FailedAt, bad.FailedOn = "/b is full", at("2026-03-03 03:00"), "peer-2"
	for name, test := range map[string]struct {
		state State
		now   time.Time
		want  string
	}{
		"all well": {good, at("2026-03-03 03:30"), ""},
		"late":     {good, at("2026-03-03 04:30"), "a backup is late: it was due at 2026-03-03 03:00 UTC"},
		"failed":   {bad, at("2026-03-03 03:00"), "the last backup failed on peer-2: /b is full"},
	} {
		got := strings.Join(problems.Texts(Problems(settings, test.state, test.now)), "; ")
		if !strings.HasPrefix(got, test.want) || (got == "") != (test.want == "") {
			t.Errorf("%s: %q", name, got)
		}
	}
	settings.Schedule = "0 3 31 2 *"
	if got := Problems(settings, good, good.Last.Time); len(got) != 1 || !strings.Contains(got[0].Text, "is never due") {
		t.Errorf("a schedule that is never due: %q", got)
	}
	if got := Problems(Settings{}, bad, at("2027-01-01 00:00")); got != nil {
		t.Errorf("backups that nobody wants: %q", got)
	}
}

func TestWhatStays(t *testing.T) {
	var made []time.Time
	for day := at("2026-03-01 03:00"); day.Before(at("2026-04-01 00:00")); day = day.Add(12 * time.Hour) {
		made = append(made, day)
	}
	for text, want := range map[string]string{
		"1":                        "31 15",
		"3":                        "31 15, 31 03, 30 15",
		"daily=3":                  "31 15, 30 15, 29 15",
		"last=2,daily=3, weekly=3": "31 15, 31 03, 30 15, 29 15, 22 15",
		"within=1d":                "31 15, 31 03, 30 15",
		"last=3,daily=7,weekly=4":  "31 15, 31 03, 30 15, 29 15, 28 15, 27 15, 26 15, 25 15, 22 15, 15 15",
		DefaultKeep:                "31 15, 31 03, 30 15, 30 03, 29 15, 28 15, 27 15, 26 15, 25 15, 22 15, 15 15",
		"weekly=100":               "31 15, 29 15, 22 15, 15 15, 08 15, 01 15",
	} {
		keep, err := ParseKeep(text)
		if err != nil {
			t.Fatal(err)
		}
		gone := keep.Superseded(made, made[len(made)-1])
		var stay []string
		for i, m := range slices.Backward(made) {
			if !slices.Contains(gone, i) {
				stay = append(stay, m.Format("02 15"))
			}
		}
		if got := strings.Join(stay, ", "); got != want {
			t.Errorf("%s keeps %s, want %s", text, got, want)
		}
	}
	if keep, err := ParseKeep("all"); err != nil || keep.Superseded(made, made[len(made)-1]) != nil {
		t.Errorf("all: %v", err)
	}
	for _, bad := range []string{"", "0", "-1", "none", "daily", "daily=0", "yearly=3", "last=1,,", "within=0", "within=48", "within=-1h"} {
		if keep, err := ParseKeep(bad); err == nil {
			t.Errorf("%q is %+v", bad, keep)
		}
	}
	for _, bad := range []string{"", "1s", "often", "* * *", "61 * * * *", "TZ=UTC", "CRON_TZ=UTC 0 3 * * *", "0 3 31 2 *", "0 3 31 4,6 *"} {
		if _, err := ParseSchedule(bad); err == nil {
			t.Errorf("the schedule %q is taken", bad)
		}
	}
}

// TestTheNewestStays checks that every retention policy keeps the newest backup.
func TestTheNewestStays(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		keep := Keep{Last: rapid.IntRange(0, 3).Draw(t, "last"), Daily: rapid.IntRange(0, 3).Draw(t, "daily"), Weekly: rapid.IntRange(0, 3).Draw(t, "weekly")}
		hours := rapid.SliceOfNDistinct(rapid.IntRange(0, 2000), 1, 30, rapid.ID[int]).Draw(t, "hours")
		slices.Sort(hours)
		made := make([]time.Time, len(hours))
		for i, hour := range hours {
			made[i] = at("2026-01-01 00:00").Add(time.Duration(hour) * time.Hour)
		}
		gone := keep.Superseded(made, made[len(made)-1])
		if slices.Contains(gone, len(made)-1) || len(made)-len(gone) > max(keep.Last, 1)+keep.Daily+keep.Weekly {
			t.Errorf("of %d go %v", len(made), gone)
		}
	})
}

func TestBackupsAfterAnAccidentDisplaceNoGoodOne(t *testing.T) {
	byDefault, err := ParseKeep(Settings{}.WithDefaults().Keep)
	if err != nil {
		t.Fatal(err)
	}
	stored, err := ParseKeep(Settings{Keep: "last=3,daily=7,weekly=4"}.WithDefaults().Keep)
	if err != nil {
		t.Fatal(err)
	}
	good := File{Name: "good", Time: at("2026-03-02 09:00"), State: Complete}
	files := []File{good}
	for hour := 1; hour <= 49; hour++ {
		now := good.Time.Add(time.Duration(hour) * time.Hour)
		if got := slices.Contains(byDefault.Displaced(files, now), good); got != (hour > 48) {
			t.Errorf("by default, the backup after %d hours displaces the good one: %t", hour, got)
		}
		if got := slices.Contains(stored.Displaced(files, now), good); got != (hour >= 3) {
			t.Errorf("with the stored value, the backup after %d hours displaces the good one: %t", hour, got)
		}
		files = append(files, File{Time: now, State: Complete})
	}
	files = files[:10]
	if kept := byDefault.Kept(files, good.Time.AddDate(1, 0, 0)); len(kept) != len(files) {
		t.Errorf("a year without a backup leaves %v", kept)
	}
	future := File{Time: good.Time.AddDate(1, 0, 0), State: Complete}
	if gone := byDefault.Displaced(append(files, future), good.Time.Add(10*time.Hour)); len(gone) > 0 {
		t.Errorf("a backup from the future displaces %v", gone)
	}
}
