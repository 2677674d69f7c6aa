package cronjobs

import (
	"strings"
	"testing"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"shoal/internal/rules/composepod"
)

func scheduledService(schedule, zone string) *batchv1.CronJob {
	cronJob := &batchv1.CronJob{Spec: batchv1.CronJobSpec{Schedule: schedule, TimeZone: &zone}}
	cronJob.Labels = map[string]string{composepod.ServiceLabel: "dump"}
	return cronJob
}

// https://github.com/kelektiv/node-cron/issues/563; for intervals, https://github.com/kelektiv/node-cron/issues/881
func TestNextAtClockChanges(t *testing.T) {
	const berlin, spring, autumn = "Europe/Berlin", "2027-03-28T00:00:00Z", "2027-10-30T23:45:00Z"
	for _, test := range []struct {
		schedule, zone, after, want string
		manifest                    bool
	}{
		{schedule: "30 2 * * *", zone: berlin, after: spring, want: "28 03:00+02, 29 02:30+02"},
		{schedule: "0,30 2,3 * * *", zone: berlin, after: spring, want: "28 03:00+02, 28 03:30+02, 29 02:00+02"},
		{schedule: "30 2 * * *", zone: berlin, after: autumn, want: "31 02:30+02, 01 02:30+01"},
		{schedule: "30 2 * * *", zone: berlin, after: "2027-10-31T01:10:00Z", want: "01 02:30+01"},
		{schedule: "30 1 * * *", zone: "America/New_York", after: "2027-11-07T04:00:00Z", want: "07 01:30-04, 08 01:30-05"},
		{schedule: "0 2 * * *", zone: "America/New_York", after: "2027-03-14T04:00:00Z", want: "14 03:00-04, 15 02:00-04"},
		{schedule: "30 * * * *", zone: berlin, after: autumn, want: "31 02:30+02, 31 02:30+01, 31 03:30+01"},
		{schedule: "@hourly", zone: berlin, after: autumn, want: "31 02:00+02, 31 02:00+01"},
		{schedule: "30 2 * * *", zone: berlin, after: spring, want: "29 02:30+02", manifest: true},
		{schedule: "30 2 * * *", zone: berlin, after: autumn, want: "31 02:30+02, 31 02:30+01", manifest: true},
	} {
		cronJob := scheduledService(test.schedule, test.zone)
		if test.manifest {
			cronJob.Labels = nil
		}
		at, _ := time.Parse(time.RFC3339, test.after)
		var times []string
		for range strings.SplitSeq(test.want, ",") {
			at = Next(cronJob, at)
			times = append(times, at.Format("02 15:04-07"))
		}
		if got := strings.Join(times, ", "); got != test.want {
			t.Errorf("%+v: got %s", test, got)
		}
	}
}

// Santiago and Havana change their clocks at midnight (https://github.com/Hexagon/croner/issues/132), and Lord Howe by half an hour.
func TestNextIsOnceEveryDay(t *testing.T) {
	for _, zone := range []string{"UTC", "Europe/Berlin", "America/Santiago", "America/Havana", "Australia/Lord_Howe", "Africa/Casablanca"} {
		for _, schedule := range []string{"@daily", "30 0 * * *", "45 1 * * *", "15 2 * * *", "0 3 * * *"} {
			cronJob := scheduledService(schedule, zone)
			at := Next(cronJob, time.Date(2027, time.January, 1, 0, 0, 0, 0, time.UTC))
			for range 400 {
				next := Next(cronJob, at)
				if readingAt(at).AddDate(0, 0, 1).YearDay() != next.YearDay() {
					t.Fatalf("%q in %s: %s follows %s", schedule, zone, next, at)
				}
				at = next
			}
		}
	}
}
