package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestRepeat(t *testing.T) {
	for want, seconds := range map[string][]time.Duration{
		"1 of 30 runs failed; the fastest took 9.0s: TestB": {12, 11, 9},
		"1 of 3 runs failed; the fastest took 10.0s: TestB": {12, 10, 11},
		"0 of 1 runs failed; the fastest took 1.0s":         {1, 7200},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
			defer cancel()
			got := repeat(ctx, 30, fewRuns, func(n int) (string, error) {
				time.Sleep(seconds[(n-1)%len(seconds)] * time.Second)
				if n == 2 {
					return "--- PASS: TestA (0s)\n--- FAIL: TestB (0s)\n    --- FAIL: TestB/c (0s)", errors.New("exit status 1")
				}
				return "", nil
			})
			if got.String() != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestTouchedTests(t *testing.T) {
	const source = `package p
const limit = 1
func (r rig) wait() { poll(limit) }
func TestMain(m *testing.M) { setUp() }
// TestA waits.
func TestA(t *testing.T) { rig{}.wait() }
func TestB(t *testing.T) { check(2) }
`
	for _, c := range []struct{ old, new, want string }{
		{"waits", "polls", ""},
		{"check(2)", "check(3)", "TestB"},
		{"limit = 1", "limit = 2", "TestA"},
		{"TestB", "FuzzC", "FuzzC"},
		{"TestB", "Testify", ""},
		{"setUp", "prepare", "TestA TestB"},
	} {
		before := declarations{}
		after := declarations{}
		if err := errors.Join(before.add("p.go", source), after.add("p.go", strings.Replace(source, c.old, c.new, 1))); err != nil {
			t.Fatal(err)
		}
		if got := strings.Join(touchedTests(before, after), " "); got != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestTargetsOf(t *testing.T) {
	tiers := parsed(t, "fast TestFast 20 shared\nslow TestSlow 10 alone")
	for specs, want := range map[string]string{
		"b:TestB a:TestA a b:TestC b:TestB": "[a b (2 tests)] <nil>",
		"e2e":                               "[e2e:TestFast] <nil>",
		"e2e:TestSlow mesh:TestA":           "[mesh:TestA e2e:TestSlow] <nil>",
		"e2e:TestOther":                     "[] hack/test/tiers.txt has no TestOther",
	} {
		if got := fmt.Sprint(targetsOf(strings.Fields(specs), tiers)); got != want {
			t.Errorf("%s: %s, want %s", specs, got, want)
		}
	}
}
