package moment

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata" // the test's place, whatever the host has

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func TestParse(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Date(2026, 10, 25, 15, 0, 0, 0, berlin) // the day on which 02:30 was twice
	for text, want := range map[string]string{
		"10m": "2026-10-25T13:50:00Z", " 10M  ago": "2026-10-25T13:50:00Z", "-1h30m": "2026-10-25T12:30:00Z", "1d2h": "2026-10-24T12:00:00Z",
		"now": "2026-10-25T14:00:00Z", "14:30": "2026-10-25T13:30:00Z", "today 9:05:07": "2026-10-25T08:05:07Z",
		"Yesterday 14:30": "2026-10-24T12:30:00Z", "2026-10-01": "2026-09-30T22:00:00Z", "2026-10-01t08:00": "2026-10-01T06:00:00Z",
		"2026-10-25T02:30:00+02:00": "2026-10-25T00:30:00Z", "2026-10-25T14:00:01Z": "2026-10-25T14:00:00Z", "1:59": "2026-10-24T23:59:00Z",

		"15:30": "is in the future", "2:30": "write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00", "2026-03-29 02:30": "does not exist",
		"": "is not a time", "10": "is not a time", "25:00": "is not a time", "teatime": "is not a time", "99999999d": "is not a time",
	} {
		at, err := Parse(text, now)
		got := at.UTC().Format(time.RFC3339)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", text, got, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, seed := range []string{"10m", "2d3h ago", "yesterday 14:30", "2026-10-25T02:30:00+02:00"} {
		f.Add(seed)
	}
	now := time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, text string) {
		if at, err := Parse(text, now); err == nil && at.After(now) {
			t.Errorf("%q is %s, in the future", text, at)
		}
	})
}

func TestShift(t *testing.T) {
	then := metav1.NewTime(time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC))
	pod := &corev1.Pod{Status: corev1.PodStatus{StartTime: then.DeepCopy(), Conditions: []corev1.PodCondition{{LastTransitionTime: then}}}}
	Shift(pod, time.Hour)
	if c := pod.Status.Conditions[0]; c.LastTransitionTime.Hour() != 13 || pod.Status.StartTime.Hour() != 13 || !c.LastProbeTime.IsZero() {
		t.Errorf("%+v", pod.Status)
	}
	custom := &unstructured.Unstructured{Object: map[string]any{"spec": map[string]any{"note": "2026-12-01T12:00:00Z"}}}
	custom.SetCreationTimestamp(then)
	Shift(custom, time.Hour)
	if note, _, _ := unstructured.NestedString(custom.Object, "spec", "note"); custom.GetCreationTimestamp().UTC().Hour() != 13 || note[12] != '2' {
		t.Errorf("%+v", custom)
	}
}

func TestDuration(t *testing.T) {
	for text, want := range map[string]string{
		"20min": "20m0s", "10 Minutes": "10m0s", "1 hour 30 mins": "1h30m0s", "2days12hrs": "60h0m0s", "90 seconds": "1m30s", "1.5h": "1h30m0s",
		"500ms": "500ms", "1m5s": "1m5s", "0": "0s", "20": "", "1 month": "", "1 2m": "", "-1min": "", "": "",
	} {
		if d, err := Duration(text); (err != nil) != (want == "") || err == nil && d.String() != want {
			t.Errorf("%q is %s, %v; want %q", text, d, err, want)
		}
	}
}
