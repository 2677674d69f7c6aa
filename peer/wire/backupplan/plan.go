// Package backupplan has the settings and state of scheduled backups, and decides when one is due and which are kept.
package backupplan

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"shoal/internal/moment"
	"shoal/peer/health/problems"
)

// Settings configure the scheduled backups of a cluster. The zero value disables them.
type Settings struct {
	To       string `json:"to,omitempty"`       // address of the backup location
	For      string `json:"for,omitempty"`      // public keys that backups are encrypted for
	Schedule string `json:"schedule,omitempty"` // see ParseSchedule
	Keep     string `json:"keep,omitempty"`     // see ParseKeep
	// MaxPause is how long the pods of a local volume may be frozen; see PauseLimit.
	MaxPause time.Duration `json:"maxPause,omitempty"`
	// NoMarker accepts a location without the cluster's marker.
	NoMarker bool `json:"noMarker,omitempty"`
	// Suspended is the value of To before the cluster was restored from the backup RestoredFrom. Setting To clears both.
	Suspended    string `json:"suspended,omitempty"`
	RestoredFrom string `json:"restoredFrom,omitempty"`
	// Changed is when a setting was last changed. Earlier failures are ignored.
	Changed time.Time `json:"changed"`
}

// The defaults of Schedule and Keep.
const (
	DefaultSchedule = "0 3 * * *"
	DefaultKeep     = "within=48h,last=3,daily=7,weekly=4"
)

// The bounds of a pause. A pod that is frozen for more than 6 s is reported as not ready.
const (
	DefaultMaxPause = 5 * time.Second
	LongestPause    = 10 * time.Minute
)

// PauseLimit is the setting backup-max-pause.
func (s Settings) PauseLimit() time.Duration { return cmp.Or(s.MaxPause, DefaultMaxPause) }

// WithDefaults returns s with defaults for an unset Schedule and Keep.
func (s Settings) WithDefaults() Settings {
	if s.Schedule == "" {
		s.Schedule = DefaultSchedule
	}
	if s.Keep == "" {
		s.Keep = DefaultKeep
	}
	return s
}

// State is the status of the scheduled backups of the cluster's objects.
type State struct {
	Last Made `json:"last,omitzero"` // the last successful backup
	// Begun is when the latest attempt began. It reserves that second, which is part of the backup's name.
	Begun time.Time `json:"begun,omitzero"`
	// Failed is the error of the last attempt, or empty if it succeeded. Attempts counts the failures since the last successful backup.
	Failed   string    `json:"failed,omitempty"`
	FailedAt time.Time `json:"failedAt,omitzero"`
	FailedOn string    `json:"failedOn,omitempty"` // the peer that tried
	Attempts int       `json:"attempts,omitempty"`
	// Untidy is the reason why old backups could not be removed.
	Untidy string `json:"untidy,omitempty"`
	// Marked is the location that got the cluster's marker last.
	Marked string `json:"marked,omitempty"`
}

// FailedWith reports whether the last attempt has failed, and the settings have not been changed since.
func (s State) FailedWith(settings Settings) bool {
	return s.Failed != "" && !s.FailedAt.Before(settings.Changed)
}

// maxClockSkew is how far a peer's clock may be behind State.Begun before it counts as set back.
const maxClockSkew = 5 * time.Second

// Begin reserves the current second for a backup. It returns false if the caller must wait for a later second.
func (s *State) Begin(now time.Time) bool {
	if now.Unix() <= s.Begun.Unix() && s.Begun.Sub(now) < maxClockSkew {
		return false
	}
	s.Begun = now
	return true
}

// Finish records a backup, unless one that began later has finished first. Last is after Begun if the clock was set back.
func (s *State) Finish(made Made) {
	if overtaken := s.Last.Time.After(made.Time) && !s.Last.Time.After(s.Begun); !overtaken {
		*s = State{Last: made, Begun: s.Begun, Untidy: s.Untidy, Marked: s.Marked}
	}
}

// Made describes a successful backup.
type Made struct {
	Name string    `json:"name" merge:"key"`
	To   string    `json:"to"`
	Time time.Time `json:"time"`
	Size int64     `json:"size"`
	By   string    `json:"by"` // the peer
	// For holds the public keys that the backup is encrypted for.
	For string `json:"for,omitempty"`
}

// File describes a backup in the backup location.
type File struct {
	Name    string    `json:"name"`
	Cluster string    `json:"cluster"` // its ID
	Time    time.Time `json:"time"`    // when the backup started
	Size    int64     `json:"size"`    // bytes
	// State is the state of the backup's manifest, or empty if it has none.
	State string `json:"state,omitempty"`
}

// The states of a manifest. An incomplete backup lacks something that is not left out by design or by the user.
const (
	Complete   = "complete"
	Incomplete = "incomplete"
)

// ParseSchedule parses a duration such as 6h, or the five fields of a CronJob's schedule, in UTC.
func ParseSchedule(text string) (cron.Schedule, error) {
	if every, err := time.ParseDuration(text); err == nil {
		if every < time.Minute {
			return nil, fmt.Errorf("%s is too often for backups: a minute is the least", text)
		}
		return cron.Every(every), nil
	}
	schedule, err := cron.ParseStandard(strings.ReplaceAll(text, "TZ=", "?")) // cron would accept a time zone, and panics on a partial one
	if err != nil {
		return nil, fmt.Errorf("%q is neither a duration such as 6h nor a schedule such as \"0 3 * * *\", which is at 3:00 UTC each day", text)
	}
	if schedule.Next(leapYearAhead).IsZero() {
		return nil, fmt.Errorf("%q is never due: no month has such a day", text)
	}
	return schedule, nil
}

// leapYearAhead is a time from which the five years that package cron searches have every date.
var leapYearAhead = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// Due returns when the next backup is due, based on the last successful one. It returns zero if backups are disabled.
func Due(s Settings, state State) time.Time {
	if s.To == "" {
		return time.Time{}
	}
	// For 0.7: as the meta leader it runs no migrations, so Last.For may be empty.
	if state.Last.To != s.To || state.Last.For != "" && state.Last.For != s.For {
		return s.Changed // no backup exists in this location, or for these keys
	}
	schedule, err := ParseSchedule(s.WithDefaults().Schedule)
	if err != nil { // Problems reports a stored schedule that is invalid
		return time.Time{}
	}
	return schedule.Next(state.Last.Time.UTC())
}

// A single failure is usually an election or a restart, which is over in seconds. After further failures the delay doubles.
const (
	firstRetry  = 10 * time.Second
	secondRetry = time.Minute
	lastRetry   = time.Hour
)

// Next returns the time of the next attempt: the due time, or the end of the backoff after a failure if that is later. It returns
// zero if backups are disabled.
func Next(s Settings, state State) time.Time {
	due := Due(s, state)
	if due.IsZero() || !state.FailedWith(s) {
		return due
	}
	pause := firstRetry
	if state.Attempts > 1 {
		pause = min(secondRetry<<min(state.Attempts-2, 6), lastRetry)
	}
	if again := state.FailedAt.Add(pause); again.After(due) {
		return again
	}
	return due
}

// Problems returns the error lines about the cluster's backups.
func Problems(s Settings, state State, now time.Time) []problems.Line {
	if _, err := ParseSchedule(s.WithDefaults().Schedule); err != nil && s.To != "" {
		return []problems.Line{problems.BackupNever.Line(err)}
	}
	due := Due(s, state)
	if due.IsZero() {
		return nil
	}
	var found []problems.Line
	if state.FailedWith(s) {
		found = append(found, problems.BackupFailed.Line(state.FailedOn, state.Failed))
	} else if now.Sub(due) > problems.BackupLateAfter {
		found = append(found, problems.BackupLate.Line(due.UTC().Format("2006-01-02 15:04 UTC")))
	}
	if state.Untidy != "" {
		found = append(found, problems.BackupUntidy.Line(state.Untidy))
	}
	return found
}

// Keep is a retention policy. The newest backup is always kept.
type Keep struct {
	All                 bool
	Last, Daily, Weekly int // Daily and Weekly keep the newest backup of that many days and weeks with backups
	// Within keeps every backup up to this age, so that the backups between attempts at a repair do not displace the one from before the damage.
	Within time.Duration
}

// ParseKeep parses `all`, a number, or a comma-separated list of within=DURATION, last=N, daily=N and weekly=N.
func ParseKeep(text string) (Keep, error) {
	if text == "all" {
		return Keep{All: true}, nil
	}
	if n, err := strconv.Atoi(text); err == nil && n > 0 {
		return Keep{Last: n}, nil
	}
	var keep Keep
	for part := range strings.SplitSeq(text, ",") {
		name, number, _ := strings.Cut(strings.TrimSpace(part), "=")
		if age, err := moment.Duration(number); name == "within" && err == nil && age > 0 {
			keep.Within = age
			continue
		}
		n, err := strconv.Atoi(number)
		into := map[string]*int{"last": &keep.Last, "daily": &keep.Daily, "weekly": &keep.Weekly}[name]
		if err != nil || n < 1 || into == nil {
			return Keep{}, errors.New("what to keep is all, a number of backups, or a list such as " + DefaultKeep + ", not " + strconv.Quote(text))
		}
		*into = n
	}
	return keep, nil
}

// Superseded returns the indices of the backups that the policy does not keep. made holds the backups' times in ascending order.
func (k Keep) Superseded(made []time.Time, now time.Time) []int {
	if k.All || len(made) == 0 {
		return nil
	}
	retained := make([]bool, len(made))
	// Ages count from the newest backup, so that they stand still while backups fail. A backup from a wrong clock's future ages no other.
	if newest := made[len(made)-1]; newest.Before(now) {
		now = newest
	}
	for i, t := range made {
		retained[i] = k.Within > 0 && now.Sub(t) <= k.Within
	}
	// choose keeps the newest backup of each of the last n periods that have a backup.
	choose := func(n int, span func(time.Time) string) {
		last := ""
		for i := len(made) - 1; i >= 0 && n > 0; i-- {
			if in := span(made[i].UTC()); in != last {
				retained[i], last = true, in
				n--
			}
		}
	}
	choose(max(k.Last, 1), func(t time.Time) string { return t.Format(time.RFC3339Nano) })
	choose(k.Daily, func(t time.Time) string { return t.Format(time.DateOnly) })
	choose(k.Weekly, func(t time.Time) string {
		year, week := t.ISOWeek()
		return fmt.Sprint(year, " ", week)
	})
	var gone []int
	for i := range made {
		if !retained[i] {
			gone = append(gone, i)
		}
	}
	return gone
}

// Kept returns the backups that the policy keeps. files must be sorted oldest first. A backup without a manifest never displaces
// one that has a manifest. The newest complete backup is kept, however many incomplete ones follow.
func (k Keep) Kept(files []File, now time.Time) []File {
	retained := map[File]bool{}
	described := slices.DeleteFunc(slices.Clone(files), func(file File) bool { return file.State == "" })
	for _, counted := range [][]File{files, described} {
		times := make([]time.Time, len(counted))
		for i, file := range counted {
			times[i] = file.Time
		}
		superseded := k.Superseded(times, now)
		for i, file := range counted {
			_, gone := slices.BinarySearch(superseded, i)
			retained[file] = retained[file] || !gone
		}
	}
	for _, file := range slices.Backward(files) {
		if file.State == Complete {
			retained[file] = true
			break
		}
	}
	return slices.DeleteFunc(slices.Clone(files), func(file File) bool { return !retained[file] })
}

// Displaced returns the backups that the policy no longer keeps once another one, which begins now, is complete.
func (k Keep) Displaced(files []File, now time.Time) []File {
	all := append(slices.Clone(files), File{Time: now, State: Complete})
	slices.SortStableFunc(all, func(a, b File) int { return a.Time.Compare(b.Time) })
	kept := k.Kept(all, now)
	return slices.DeleteFunc(slices.Clone(files), func(file File) bool { return slices.Contains(kept, file) })
}

// Stamp formats the time of a backup or of its data so that --at selects it. Backups can be less than a second apart.
func Stamp(t time.Time) string { return t.UTC().Format("2006-01-02T15:04:05.999Z") }
