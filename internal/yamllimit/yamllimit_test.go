package yamllimit

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	// Nested aliases exhausted kube-apiserver: https://github.com/kubernetes/kubernetes/issues/83253
	nested := "l0: &l0 [x, x]\n"
	for level := 1; level < 60; level++ {
		nested += fmt.Sprintf("l%d: &l%[1]d [*l%d, *l%[2]d]\n", level, level-1)
	}
	repeated := func(n int) string {
		return "a: &a " + strings.Repeat("x", 1000) + "\nb: [" + strings.Repeat("*a, ", n) + "]\n"
	}
	for name, c := range map[string]struct {
		text string
		want error
	}{
		"no aliases":          {"a: " + strings.Repeat("x", 200_000), nil},
		"JSON":                {`{"command": "a && ls *", "url": "\/"}`, nil},
		"a merge key":         {"a: &defaults {cpu: 1}\nb: {<<: *defaults}", nil},
		"below the limit":     {repeated(90), nil},
		"a long scalar":       {repeated(110), ErrTooLarge},
		"several documents":   {repeated(60) + "---\n" + repeated(60), ErrTooLarge},
		"nested":              {nested, ErrTooLarge},
		"an alias of its own": {"a: &a [*a]", ErrTooLarge},
	} {
		if err := Check([]byte(c.text), 100_000); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}
	}
	if err := Check([]byte("a: &a [*a"), 100_000); err == nil || errors.Is(err, ErrTooLarge) {
		t.Errorf("a syntax error: %v", err)
	}
}
