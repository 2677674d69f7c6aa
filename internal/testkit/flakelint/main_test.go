package main

import (
	"os"
	"strings"
	"testing"
)

// Exactly the sample's lines that end in "// want TEXT" have a finding, whose advice contains the text.
func TestLintOfTheSample(t *testing.T) {
	findings, err := lint("testdata")
	if err != nil {
		t.Fatal(err)
	}
	advice := map[int]string{}
	for _, f := range findings {
		advice[f.at.Line] = f.advice
	}
	sample, err := os.ReadFile("testdata/sample_test.go")
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(string(sample), "\n") {
		_, want, wanted := strings.Cut(line, "// want ")
		if got, found := advice[i+1]; found != wanted || !strings.Contains(got, want) {
			t.Errorf("line %d, %s: got %q", i+1, strings.TrimSpace(line), got)
		}
	}
}

func TestLintOfAMissingDirectory(t *testing.T) {
	if _, err := lint("missing"); err == nil {
		t.Error("it passes")
	}
}
