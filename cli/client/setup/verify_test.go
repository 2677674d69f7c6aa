package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestSetupFailsUntilTheNetworkCheckPasses(t *testing.T) {
	s := newSite(t, "a", "b")
	s.write("b/network.json", `[{"outcome": "failed", "probes": [{"outcome": "failed", "problem": "pods cannot reach DNS", "fix": "open it"}]}]`)
	out, err := s.try("a b")
	if err == nil || strings.Contains(out, "Cluster of-a is ready") {
		t.Fatalf("%v:\n%s", err, out)
	}
	s.wants(out+err.Error(), "a: the pod network works", "b: pods cannot reach DNS. To fix: open it", "run the same command again")
	if sent := s.credentials(""); sent != "Bearer admin-of-a" {
		t.Errorf("the kubeconfig sends %q", sent)
	}

	s.must(os.Remove(filepath.Join(s.dir, "b/network.json")))
	s.write("a/network.json", skippedCheck)
	s.wants(s.setup("a b"), "a: the pod network was not checked: it is a witness", "b: the pod network works", "Cluster of-a is ready")
}

const skippedCheck = `[{"outcome": "skipped", "detail": "it is a witness"}]`

const brokenPods = `[{"outcome": "failed", "probes": [{"outcome": "failed", "problem": "a container cannot be started: why", "fix": "repair it"}]}]`

func TestSetupFailsUntilEveryHostRunsPods(t *testing.T) {
	s := newSite(t, "a", "b", "guest")
	s.write("b/pods.json", brokenPods)
	s.write("guest/pods.json", brokenPods)
	out, err := s.try("a b --guest guest")
	if err == nil || strings.Contains(out, "Cluster of-a is ready") {
		t.Fatalf("%v:\n%s", err, out)
	}
	s.wants(out+err.Error(), "a: a test pod works", "b: a container cannot be started: why. To fix: repair it", "guest: a container cannot",
		"The cluster runs and your kubeconfig is saved", "run the same command again")
	if sent := s.credentials(""); sent != "Bearer admin-of-a" {
		t.Errorf("the kubeconfig sends %q", sent)
	}

	s.must(os.Remove(filepath.Join(s.dir, "b/pods.json")))
	s.write("a/pods.json", skippedCheck)
	s.write("guest/pods.json", skippedCheck)
	const skipped = ": no test pod was started: it is a witness"
	s.wants(s.setup("a b --guest guest"), "b: a test pod works", "a"+skipped, "guest"+skipped, "is ready. Nodes")
}

func TestReplaceMovesNothingToAHostThatRunsNoPods(t *testing.T) {
	s := newSite(t, "a", "b")
	s.setup("a")
	s.write("a/evacuates", "")
	s.write("b/pods.json", brokenPods)
	_, err := s.try("node replace $from --yes a b")
	s.wants(fmt.Sprint(err), "b: a container cannot be started: why", "Node b has joined", "a is still a member")
	if commands := s.read("a/commands"); strings.Contains(commands, "evacuate run") || strings.Contains(commands, "shoal leave") {
		t.Errorf("the old host ran:\n%s", commands)
	}

	s.must(os.Remove(filepath.Join(s.dir, "b/pods.json")))
	out, _ := s.try("node replace $from --yes a b") // the stand-in cannot evacuate
	s.wants(out+s.read("a/commands"), "b: a test pod works", "evacuate run")
}
