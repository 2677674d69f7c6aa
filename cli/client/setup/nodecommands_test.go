package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// peer is try, but returns the output and the error as one text.
func (s *site) peer(line string) string {
	s.t.Helper()
	out, err := s.try(line)
	return fmt.Sprintln(out, err)
}

func TestNodeAddJoinsTheContextsCluster(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d", "e", "other")
	before := s.files()
	s.wants(s.peer("node add $from root@b"), "create a cluster with `peer setup`", "No host was changed")
	s.wants(s.peer("node add $from --via root@a root@b"), "a: it has no peer installed", "No host was changed")
	s.wants(s.peer("node add $from"), "the host is missing")
	if s.files() != before {
		t.Error("a host was changed without a cluster")
	}

	s.setup("--name other root@other")
	s.setup("root@a")
	s.wants(s.peer("node add $from --dry-run root@b"), "b: would become node b", "no host was changed")
	s.write("ssh.log", "")
	s.wants(s.peer("node add $from --fix-firewall root@b"), "b: joining through "+s.read("a/address"), "Nodes: 2", "<nil>")
	if logins := strings.Count(s.read("ssh.log"), " -- root@a sh"); logins != 1 || s.read("a/firewall") != "" || s.read("b/firewall") == "" {
		t.Errorf("%d logins to the member, whose firewall is %q; that of the new host is %q", logins, s.read("a/firewall"), s.read("b/firewall"))
	}
	s.wants(s.peer("node add $from root@b"), "b: already a member", "<nil>")
	s.wants(s.peer("node add $from root@c root@a"), "Nodes: 3", "<nil>")
	s.wants(s.peer("node add $from root@other"), "it belongs to cluster of-other", "No host was changed")
	s.wants(s.peer("node add $from --via b root@d"), "d: joining through "+s.read("b/address"), "<nil>")
	s.formed("a", "b", "c", "d")
	s.wants(s.peer("node add $from --context other root@e"), "<nil>")
	s.formed("other", "e")

	s.must(os.Remove(filepath.Join(s.dir, "other/running")))
	s.add("f")
	s.wants(s.peer("node add $from --guest root@f"), "f: joining through "+s.read("e/address"))
}

func TestNodeRemoveAndReplace(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	s.setup("root@a root@b")
	s.write("b/evacuates", "")
	s.wants(s.peer("node remove root@b"), "Remove b:", "use --yes")
	s.wants(s.peer("node remove --dry-run root@b"), "Dry run: no host was changed.")
	s.wants(s.peer("node replace $from --dry-run root@b root@c"), "Replace b with c")
	s.wants(s.peer("node remove -y root@b"), "b: moving its pods and volumes")
}

func TestRestoreAsksTheFirstHostForThePlan(t *testing.T) {
	s := newSite(t, "a")
	s.write("a/restore-plan", `{"cluster": "former", "backup": "last.backup"}`)
	const line = "restore-cluster $from /mnt root@a --at 2d --dry-run"
	s.wants(s.peer(line), "Plan: restore cluster former from last.backup.")
	s.wants(s.read("a/commands"), " backup restore-cluster --this-host --plan --at=2d /mnt")

	// For 0.7: its binary has --plan only under the former command.
	s.write("a/former-restore", "")
	s.wants(s.peer(line), "Plan: restore cluster former from last.backup.")
	s.wants(s.read("a/commands"), " restore --plan --at=2d /mnt")
}

func TestNodeCommandsTakeAPipedAnswer(t *testing.T) {
	for line, begun := range map[string]string{
		"node remove root@b":               "b: moving its pods",
		"node replace $from root@b root@c": "c: joining",
		"node reboot root@b":               "b: moving its pods",
	} {
		s := newSite(t, "a", "b", "c")
		s.setup("root@a root@b")
		s.write("b/evacuates", "")
		s.must(os.MkdirAll(filepath.Join(s.dir, "b", filepath.Dir(bootIDPath)), 0o755))
		s.write("b"+bootIDPath, "1")
		for _, test := range []struct{ input, want string }{{"", "use --yes"}, {"n\n", "nothing was changed"}, {"y\n", begun}} {
			s.in = strings.NewReader(test.input)
			if out := s.peer(line); !strings.Contains(out, test.want) || strings.Contains(out, begun) != (test.want == begun) {
				t.Errorf("peer %s with the input %q:\n%s", line, test.input, out)
			}
		}
	}
}

func TestAllowReachesTheEvacuation(t *testing.T) {
	s := newSite(t, "a", "b")
	s.setup("root@a root@b")
	s.write("b/evacuates", "")
	s.must(os.MkdirAll(filepath.Join(s.dir, "b", filepath.Dir(bootIDPath)), 0o755))
	s.write("b"+bootIDPath, "1")
	for line, allows := range map[string]bool{
		"remove": false, "remove --allow outage": true,
		"reboot --allow ignore-inhibitors": false, "reboot --allow ignore-inhibitors,outage": true,
	} {
		s.write("b/commands", "")
		s.wants(s.peer("node "+line+" --dry-run root@b"), "Dry run")
		if sent := s.read("b/commands"); strings.Contains(sent, "--allow-outage") != allows || strings.Contains(sent, "--allow ") {
			t.Errorf("peer node %s sent:\n%s", line, sent)
		}
	}

	s.write("b/inhibitors", strings.Repeat(`a(ssssuu) 1 "shutdown" "APT" "an upgrade" "block" 0 7`+"\n", 9))
	for flag, want := range map[string]string{"": "an inhibitor lock", "--allow ignore-inhibitors": "moving its pods"} {
		s.wants(s.peer("node reboot --yes --timeout 1ns root@b "+flag), want)
	}
}
