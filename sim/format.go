package sim

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"shoal/sim/model"
)

// Text formats the scenario so that Parse returns an equal one. Random faults are not expanded: they remain one "random" line.
func (s *Scenario) Text() string {
	var b strings.Builder
	for _, line := range Wrap(s.Title, 118) {
		b.WriteString("# " + line + "\n")
	}
	c := s.Config
	fmt.Fprintf(&b, "seed %d\n", c.Seed)
	fmt.Fprintf(&b, "nodes %d zones %d cpu %s memory %s pods %s\n", c.Nodes, max(c.Zones, 1),
		quantity(c.Allocatable, corev1.ResourceCPU), quantity(c.Allocatable, corev1.ResourceMemory), quantity(c.Allocatable, corev1.ResourcePods))
	fmt.Fprintf(&b, "shards %d\n", max(c.Shards, 1))
	if c.Voters != 0 {
		fmt.Fprintf(&b, "voters %d\n", c.Voters)
	}
	if c.ReplaceAfter != 0 {
		fmt.Fprintf(&b, "replace-after %s\n", c.ReplaceAfter)
	}
	for _, line := range manifestLines(c.Workloads) {
		b.WriteString(line + "\n")
	}
	for _, w := range c.Workloads {
		if w.Folder != "" {
			continue
		}
		if w.Job != nil {
			b.WriteString(jobText(w))
			continue
		}
		kind, more := "deployment", ""
		if w.Stateful {
			kind = "statefulset"
		}
		if w.Copies > 0 {
			more = fmt.Sprintf(" copies %d", w.Copies)
		}
		if w.Tolerates != nil {
			more += " tolerates " + w.Tolerates.String()
		}
		fmt.Fprintf(&b, "%s %s replicas %d%s cpu %s memory %s\n", kind, w.Name, w.Replicas, more,
			quantity(w.Requests, corev1.ResourceCPU), quantity(w.Requests, corev1.ResourceMemory))
	}
	if !c.Operators {
		b.WriteString(formOperators + "\n")
	}
	faults := slices.Clone(c.Faults)
	slices.SortStableFunc(faults, func(a, b model.Fault) int { return int(a.At - b.At) })
	for _, f := range faults {
		fmt.Fprintf(&b, "at %s %s\n", f.At, FaultText(f))
	}
	if r := c.Random; r.Faults > 0 {
		fmt.Fprintf(&b, "random %d faults from %s until %s\n", r.Faults, r.From, r.Until)
	}
	fmt.Fprintf(&b, "run %s\n", c.Length)
	for _, e := range s.Expects {
		b.WriteString(e.Text + "\n")
	}
	return b.String()
}

func quantity(of corev1.ResourceList, name corev1.ResourceName) string {
	q := of[name]
	return q.String()
}

// Wrap splits a text at white space into lines of at most the given number of bytes. A longer word gets a line of its own.
func Wrap(text string, most int) []string {
	var lines []string
	for word := range strings.FieldsSeq(text) {
		if n := len(lines); n > 0 && len(lines[n-1])+1+len(word) <= most {
			lines[n-1] += " " + word
			continue
		}
		lines = append(lines, word)
	}
	return lines
}
