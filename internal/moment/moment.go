// Package moment parses points in time as users type them, and shifts the timestamps of objects.
package moment

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// A request to the API names a moment in Parameter. The answer repeats it in Header: one without is of a peer that knows only the present.
const (
	Parameter = "at"
	Header    = "Shoal-At"
)

// Forms says what Parse understands, for help texts and errors.
const Forms = "10m, 2d, 14:30, yesterday 14:30, 2026-12-24 14:30:05 or 2026-12-24T14:30:05+01:00"

// skew is how far a moment may lie ahead and still mean now: the clock of who names it is another one.
const skew = 2 * time.Second

// Parse reads a moment that is not in the future. Times of day are those of now's location.
func Parse(text string, now time.Time) (time.Time, error) {
	at, err := parse(strings.Join(strings.Fields(strings.ToUpper(text)), " "), now)
	switch {
	case err != nil:
		return time.Time{}, fmt.Errorf("%q %w", text, err)
	case at.After(now.Add(skew)):
		return time.Time{}, fmt.Errorf("%q is in the future: the time is %s", text, now.Format("2006-01-02 15:04:05 MST"))
	case at.After(now):
		return now, nil
	}
	return at, nil
}

func parse(text string, now time.Time) (time.Time, error) {
	if text == "NOW" {
		return now, nil
	}
	if ago, err := Duration(strings.TrimPrefix(strings.TrimSuffix(text, " AGO"), "-")); err == nil {
		return now.Add(-ago), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02 15:04:05Z07:00", "2006-01-02T15:04Z07:00", "2006-01-02 15:04Z07:00"} {
		if at, err := time.Parse(layout, text); err == nil {
			return at, nil
		}
	}
	day := now
	if rest, is := strings.CutPrefix(text, "YESTERDAY "); is {
		day, text = time.Date(now.Year(), now.Month(), now.Day()-1, 12, 0, 0, 0, now.Location()), rest
	}
	for _, whole := range []string{day.Format("2006-01-02 ") + strings.TrimPrefix(text, "TODAY "), strings.Replace(text, "T", " ", 1)} {
		for _, layout := range []string{time.DateTime, "2006-01-02 15:04", time.DateOnly} {
			if shown, err := time.Parse(layout, whole); err == nil {
				return onTheWall(shown, now.Location())
			}
		}
	}
	return time.Time{}, fmt.Errorf("is not a time: write it as %s", Forms)
}

// onTheWall is the moment at which the clocks of a place showed a time, which is given as if it were UTC.
func onTheWall(shown time.Time, place *time.Location) (time.Time, error) {
	var found []time.Time
	for _, around := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := shown.Add(around).In(place).Zone()
		at := shown.Add(-time.Duration(offset) * time.Second).In(place)
		if _, then := at.Zone(); then == offset && (len(found) == 0 || !found[0].Equal(at)) {
			found = append(found, at)
		}
	}
	switch len(found) {
	case 0:
		return time.Time{}, fmt.Errorf("does not exist in %s: the clocks were put forward then", place)
	case 1:
		return found[0], nil
	}
	return time.Time{}, fmt.Errorf("is ambiguous, because the clocks were put back: write %s or %s",
		found[0].Format(time.RFC3339), found[1].Format(time.RFC3339))
}

// maxDays keeps a duration from overflowing.
const maxDays = 36500

// unitWord matches a number with a unit that is spelled out, or that has spaces around it.
var unitWord = regexp.MustCompile(`(\d) *(?:(ms)|(s)(?:ec(?:ond)?s?)?|(m)(?:in(?:ute)?s?)?|(h)(?:(?:ou)?rs?)?|(d)(?:ays?)?) *`)

// Duration parses a duration that is not negative: as time.ParseDuration does, in any case, with days in front, as in 2d12h, and with units in
// words, as in 20min and "1 hour 30 minutes".
func Duration(text string) (time.Duration, error) {
	var whole time.Duration
	rest := unitWord.ReplaceAllString(strings.ToLower(text), "$1$2$3$4$5$6")
	if days, hours, found := strings.Cut(rest, "d"); found {
		n, err := strconv.ParseUint(days, 10, 32)
		if err != nil || n > maxDays {
			return 0, fmt.Errorf("%q is no duration", text)
		}
		if whole, rest = time.Duration(n)*24*time.Hour, hours; rest == "" {
			return whole, nil
		}
	}
	d, err := time.ParseDuration(rest)
	if err != nil || d < 0 || whole+d < 0 {
		return 0, fmt.Errorf("%q is no duration", text)
	}
	return whole + d, nil
}
