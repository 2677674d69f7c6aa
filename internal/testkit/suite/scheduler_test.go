package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Late fails at second 50. Until then, a test that starts must leave time for the longest retry, and afterwards also for that of Late.
func TestSchedulerLeavesTimeForRetries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begun := time.Now()
		var mu sync.Mutex
		var starts []string
		var out strings.Builder
		s := scheduler{width: 2, deadline: begun.Add(100 * time.Second), out: &out, run: func(one test) (string, error) {
			mu.Lock()
			starts = append(starts, fmt.Sprint(one.name, "@", time.Since(begun).Seconds()))
			mu.Unlock()
			time.Sleep(one.expected)
			if one.name == "Late" {
				return "", errors.New("exit status 1")
			}
			return "", nil
		}}
		err := s.runAll(parsed(t, `slow Long 51 shared
			slow A 10 shared
			slow B 5 shared
			slow Alone 10 alone
			slow Late 30 shared
			slow C 25 shared
			slow Waited 26 shared
			slow D 10 shared
			slow AfterFailure 11 shared
			slow E 10 shared`))
		slices.Sort(starts)
		if got, want := strings.Join(starts, " "), "A@0 Alone@10 B@0 C@20 D@45 E@50 Late@20"; got != want {
			t.Errorf("the tests start at %s, want %s", got, want)
		}
		if err == nil || !strings.Contains(out.String(), "FAIL\tshoal/e2e/Late\t") {
			t.Errorf("a failed test does not count: %v", err)
		}
		if !strings.Contains(out.String(), "not run, for lack of time (3 of 10): Long Waited AfterFailure\n") {
			t.Errorf("the output does not name what was left out: %q", &out)
		}
	})
}

func TestDeadlineShortensTheTimeout(t *testing.T) {
	for most, want := range map[time.Duration]string{time.Hour: "10m", time.Minute: "1m0s", -time.Minute: "1ms"} {
		if got := withTimeoutAtMost([]string{"a.test", "-test.timeout=10m"}, most); got[len(got)-1] != "-test.timeout="+want {
			t.Errorf("with %s left: %v", most, got)
		}
	}
}

func TestHeavyTestsTakeTwoSlots(t *testing.T) {
	for width, want := range map[int]string{1: "A@0 B@10 C@20 D@30", 3: "A@0 B@10 C@10 D@20", 6: "A@0 B@0 C@0 D@0"} {
		synctest.Test(t, func(t *testing.T) {
			begun := time.Now()
			var mu sync.Mutex
			var starts []string
			s := scheduler{width: width, out: io.Discard, run: func(one test) (string, error) {
				mu.Lock()
				starts = append(starts, fmt.Sprint(one.name, "@", time.Since(begun).Seconds()))
				mu.Unlock()
				time.Sleep(one.expected)
				return "", nil
			}}
			err := s.runAll(parsed(t, "slow A 10 heavy\nslow B 10 heavy\nslow C 10 shared\nslow D 10 shared"))
			slices.Sort(starts)
			if got := strings.Join(starts, " "); err != nil || got != want {
				t.Errorf("with %d slots the tests start at %s, want %s: %v", width, got, want, err)
			}
		})
	}
}

func TestCheckOutput(t *testing.T) {
	for output, passes := range map[string]bool{
		"--- PASS: TestA (1s)\n    --- PASS: TestA/b (1s)":                              true,
		"--- PASS: TestA (0s)\ntesting: warning: no tests to run":                       false,
		"--- PASS: TestA (1s)\n    --- PASS: TestA/b (1s)\n--- SKIP: TestA/b/c (0.00s)": false,
	} {
		if err := checkOutput(output, "TestA/b"); (err == nil) != passes {
			t.Errorf("%q: %v", output, err)
		}
	}
}
