package probing

import (
	"fmt"
	"regexp"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
)

// MaxPause limits the pause before a check of a container that starts. A longer one would exceed its Deployment's progress deadline.
const MaxPause = 5 * time.Minute

// Schedule says when the health check of a Compose service runs while its container starts and listens on no port: when Docker runs it.
// Compose files rely on those pauses. An early check may pass on a temporary server, or create a file before the server does.
type Schedule struct {
	interval, startInterval, startPeriod time.Duration
	// database is set if the check also passes on the temporary server with which an image fills an empty volume.
	database bool
}

// FormatStartPeriod returns the value of [composepod.StartPeriodAnnotation]. The arguments are in seconds.
func FormatStartPeriod(period, interval int32) string {
	return fmt.Sprintf(startPeriodFormat, period, interval)
}

const startPeriodFormat = "%ds, every %ds"

var (
	// databaseClient matches the clients of PostgreSQL, MySQL, MariaDB and MongoDB.
	databaseClient = regexp.MustCompile(`(^|[\s/"'|;&(])(pg_isready|psql|mysql|mysqladmin|mariadb|mariadb-admin|mongo|mongosh)($|[\s"';)])`)
	hostOption     = regexp.MustCompile(`\s(?:-h\s*|--host[\s=])["']?([A-Za-z][\w.-]*)`)
)

// ScheduleOf returns the schedule of a container, if it has a Compose health check.
func ScheduleOf(pod *corev1.Pod, c *corev1.Container) (s Schedule, found bool) {
	if pod.Labels[composepod.ServiceLabel] == "" || c.StartupProbe == nil || c.StartupProbe.Exec == nil || c.ReadinessProbe == nil {
		return s, false
	}
	s.interval = time.Duration(max(c.ReadinessProbe.PeriodSeconds, 1)) * time.Second
	var period, interval int32
	if _, err := fmt.Sscanf(pod.Annotations[composepod.StartPeriodAnnotation], startPeriodFormat, &period, &interval); err == nil && interval > 0 {
		s.startPeriod, s.startInterval = time.Duration(period)*time.Second, time.Duration(interval)*time.Second
	}
	line := strings.Join(c.StartupProbe.Exec.Command, " ")
	host := hostOption.FindStringSubmatch(line)
	s.database = databaseClient.MatchString(line) && (host == nil || host[1] == "localhost")
	return s, true
}

// First is the container's age at the first check. In Docker, a database's check fails its dependents whenever it falls on the temporary
// server. So it gets the time that a replica gets for its port.
func (s Schedule) First() time.Duration {
	if s.database {
		return max(s.After(0), composepod.ListenLimit)
	}
	return s.After(0)
}

// After is the container's age at the next check, if the last one has failed at that age.
func (s Schedule) After(age time.Duration) time.Duration {
	if age < s.startPeriod {
		return age + min(s.startInterval, MaxPause)
	}
	return age + min(s.interval, MaxPause)
}

// FirstCheck returns [Schedule.First] for a container that runs and has not passed its health check yet.
func FirstCheck(pod *corev1.Pod, status *corev1.ContainerStatus) (age time.Duration, pending bool) {
	if status.State.Running == nil || status.Ready || status.Started != nil && *status.Started {
		return 0, false
	}
	for i := range pod.Spec.Containers {
		if s, found := ScheduleOf(pod, &pod.Spec.Containers[i]); found && pod.Spec.Containers[i].Name == status.Name {
			return s.First(), true
		}
	}
	return 0, false
}
