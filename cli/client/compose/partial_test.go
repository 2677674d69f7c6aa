package compose_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"shoal/cli/client/compose"
	"shoal/peer/wire/releaseapi"
)

const partialCompose = `
services:
  db: {image: db, environment: {V: "1"}, volumes: ["rows:/rows"], networks: [back]}
  migrate: {image: app, environment: {V: "1"}, networks: [back]}
  web: {image: app, environment: {V: "1"}, depends_on: {migrate: {condition: service_completed_successfully}}, networks: [back, front]}
volumes: {rows: {}}
networks: {back: {}, front: {}}
`

func partsOf(t *testing.T, file string) (parts []compose.Part) {
	t.Helper()
	for _, object := range (example{compose: file}).convert(t).Objects {
		data, err := object.Manifest()
		if err != nil {
			t.Fatal(err)
		}
		part, err := compose.ReadPart(releaseapi.Manifest{Object: data})
		if err != nil {
			t.Fatal(err)
		}
		parts = append(parts, part)
	}
	return parts
}

func selecting(fresh string, kept ...string) compose.Selection {
	s := compose.Selection{Fresh: map[string]bool{fresh: true}, Kept: map[string]bool{}}
	for _, name := range kept {
		s.Kept[name] = true
	}
	return s
}

func TestMergeChangesOnlyTheFreshService(t *testing.T) {
	deployed, converted := partsOf(t, partialCompose), partsOf(t, strings.ReplaceAll(partialCompose, `"1"`, `"2"`))
	parts, untouched, err := selecting("web", "db", "migrate").Merge(converted, deployed)
	if err != nil || len(parts) != len(deployed) {
		t.Fatalf("%d objects instead of %d, %v", len(parts), len(deployed), err)
	}
	for _, part := range parts {
		same := slices.ContainsFunc(deployed, func(old compose.Part) bool { return string(old.Object) == string(part.Object) })
		if part.Service != "web" && !same || part.Pod != nil && slices.Contains(untouched, part.Ref) == (part.Service == "web") {
			t.Errorf("%s: unchanged %t, untouched are %v", part.Ref, same, untouched)
		}
		if part.Pod != nil && part.Service == "web" && (same || !strings.Contains(string(part.Object), ":optional")) {
			t.Errorf("web is the old one, or waits for a Job that is not deployed: %s", part.Object)
		}
	}
	parts, _, err = selecting("migrate", "db", "web").Merge(converted, deployed)
	if jobs := slices.DeleteFunc(parts, func(p compose.Part) bool { return p.Kind != "Job" }); len(jobs) != 2 || err != nil {
		t.Errorf("the Job that web waits for must stay beside the new one: %d Jobs, %v", len(jobs), err)
	}
}

func TestMergeRefusesASecondWriter(t *testing.T) {
	renamed := partsOf(t, strings.Replace(partialCompose, "  db:", "  postgres:", 1))
	if _, _, err := selecting("postgres", "db").Merge(renamed, partsOf(t, partialCompose)); err == nil {
		t.Error("the renamed database starts beside the old one")
	}
	shared := partsOf(t, strings.Replace(partialCompose, "services:", "services:\n  backup: {image: app, volumes: [\"rows:/rows\"]}", 1))
	if _, _, err := selecting("backup", "db").Merge(shared, partsOf(t, partialCompose)); err != nil {
		t.Errorf("services may share a volume: %v", err)
	}
}

func TestOneOffJoinsTheNodeAndTheNetworksOfItsService(t *testing.T) {
	parts := partsOf(t, partialCompose)
	var running corev1.Pod
	var policy networkingv1.NetworkPolicy
	for _, part := range parts {
		if part.Service == "db" && part.Pod != nil {
			running = corev1.Pod{ObjectMeta: part.Pod.ObjectMeta, Spec: part.Pod.Spec}
		}
		if part.Service == "db" && part.Kind == "NetworkPolicy" && json.Unmarshal(part.Object, &policy) != nil {
			t.Fatal("the policy is unreadable")
		}
	}
	running.Spec.NodeName = "node-2"
	options := compose.OneOffOptions{Service: "db", ID: "x", Command: []string{"psql"}}
	o, err := compose.NewOneOff(parts, options, []corev1.Pod{running}, []networkingv1.NetworkPolicy{policy})
	if err != nil {
		t.Fatal(err)
	}
	pod, _ := json.Marshal(o.Pod)
	if text := string(pod); !strings.Contains(text, `["node-2"]`) || strings.Contains(text, compose.ServiceLabel) || o.Pod.Spec.Hostname != "" {
		t.Errorf("the pod is %s", pod)
	}
	// A policy for a pod that has none would cut it off.
	if got := o.Policies[1].Spec.PodSelector.MatchExpressions[0].Values; !slices.Equal(got, []string{"db"}) {
		t.Errorf("the policy selects %q", got)
	}
}

func TestStoppedServicesAreHeldBackForARepeatedJob(t *testing.T) {
	const file = `
services:
  db: {image: a}
  migrate: {image: a, depends_on: [db]}
  proxy: {image: a, depends_on: [web]}
  web: {image: a, depends_on: {migrate: {condition: service_completed_successfully}}}`
	all := []string{"db", "proxy", "web"}
	for name, test := range map[string]struct {
		file                    string
		repeated, stopped, want []string
	}{
		"all are stopped":     {file, []string{"migrate"}, all, []string{"proxy", "web"}},
		"web runs":            {file, []string{"migrate"}, []string{"proxy"}, []string{"proxy"}},
		"no Job is repeated":  {file, nil, all, nil},
		"the release runs it": {strings.Replace(file, "db: {image: a}", "db: {image: b}", 1), []string{"migrate"}, all, nil},
	} {
		var held []string
		for _, ref := range compose.HoldBack(partsOf(t, test.file), partsOf(t, file), test.repeated, test.stopped) {
			held = append(held, ref.Name)
		}
		slices.Sort(held)
		if !slices.Equal(held, test.want) {
			t.Errorf("%s: %v are held back, want %v", name, held, test.want)
		}
	}
}
