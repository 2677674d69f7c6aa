package probing

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/composepod"
)

func TestScheduleOfAHealthCheck(t *testing.T) {
	for _, test := range []struct {
		script      string
		interval    int32
		startPeriod string
		want        string
	}{
		{"rabbitmq-diagnostics -q ping", 30, "", "30s 1m0s 1m30s"},
		{"check", 30, FormatStartPeriod(8, 5), "5s 10s 40s"},
		{"check", 1, FormatStartPeriod(60, 5), "5s 10s 15s"},
		{"check", 10, "soon", "10s 20s 30s"},
		{"check", 10, FormatStartPeriod(60, 0), "10s 20s 30s"},
		{"check", 86400, "", "5m0s 10m0s 15m0s"},
		{"pg_isready", 2, "", "1m0s 1m2s 1m4s"},
		{"pg_isready", 90, "", "1m30s 3m0s 4m30s"},
		{"/usr/bin/psql -U shop -c select", 2, FormatStartPeriod(30, 1), "1m0s 1m2s 1m4s"},
		{"mysqladmin ping -h localhost", 2, "", "1m0s 1m2s 1m4s"},
		{"echo 'db.runCommand(\"ping\")' | mongosh --host 127.0.0.1", 2, "", "1m0s 1m2s 1m4s"},
		{"pg_isready -h db", 2, "", "2s 4s 6s"},
		{"mariadb-admin ping --host=db", 2, "", "2s 4s 6s"},
		{"test -e /run/mysql.pid", 2, "", "2s 4s 6s"},
	} {
		check := corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: []string{"/bin/sh", "-c", test.script}}}
		c := &corev1.Container{StartupProbe: &corev1.Probe{ProbeHandler: check}, ReadinessProbe: &corev1.Probe{PeriodSeconds: test.interval}}
		pod := &corev1.Pod{}
		if _, found := ScheduleOf(pod, c); found {
			t.Errorf("%s: the pod of a manifest has a schedule", test.script)
		}
		pod.Labels = map[string]string{composepod.ServiceLabel: "db"}
		pod.Annotations = map[string]string{composepod.StartPeriodAnnotation: test.startPeriod}
		s, _ := ScheduleOf(pod, c)
		if got := fmt.Sprint(s.First(), s.After(s.First()), s.After(s.After(s.First()))); got != test.want {
			t.Errorf("%s every %d s, start period %q: checks at %s, want %s", test.script, test.interval, test.startPeriod, got, test.want)
		}
	}
}
