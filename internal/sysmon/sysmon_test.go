package sysmon

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// TestQuietFindsTheMonitor observes the thread while the process is busy. The monitor is then the only runtime thread in a timed sleep.
func TestQuietFindsTheMonitor(t *testing.T) {
	thread, err := findMonitor()
	if err != nil {
		t.Fatal(err)
	}
	if err := setSlack(os.Getpid(), 25*time.Millisecond); err != nil { // as after an exec from a thread with more slack
		t.Fatal(err)
	}
	if err := Quiet(); err != nil {
		t.Fatal(err)
	}
	all, err := threads()
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range all {
		want := defaultSlack
		if id == thread {
			want = slack
		}
		got, err := os.ReadFile(slackFile(id))
		if err != nil || strings.TrimSpace(string(got)) != strconv.FormatInt(want.Nanoseconds(), 10) {
			t.Errorf("the slack of thread %d is %q, %v; want %s", id, got, err, want)
		}
	}
	sleeps := strconv.Itoa(syscall.SYS_NANOSLEEP) + " "
	for deadline := time.Now().Add(time.Minute); ; {
		doing, err := os.ReadFile(fmt.Sprintf("/proc/self/task/%d/syscall", thread))
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasPrefix(string(doing), sleeps) {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("thread %d was never seen to sleep while the process works: %s", thread, doing)
		}
	}
}
