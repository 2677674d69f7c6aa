package setup

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"shoal/internal/rules/protocol"
)

var tooOld = (protocol.Oldest - 1).String()

// refusesLevel checks that all commands over SSH fail with exactly one message, before they upload or change anything.
func (s *site) refusesLevel(want error, lines ...string) {
	s.t.Helper()
	before := s.files()
	for _, line := range lines {
		text := s.peer(line)
		if !strings.HasSuffix(text, "connecting\n "+want.Error()+"\n") || s.files() != before {
			s.t.Errorf("peer %s does not end with %q, or has changed a host:\n%s", line, want, text)
		}
	}
}

func TestOldHostsAreRefusedUntilTheyAreUpgraded(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	s.setup("root@a root@b")
	s.write("a/release", tooOld)
	s.write("b/release", tooOld)
	s.refusesLevel(protocol.Peers{"a": 0, "b": 0}.RefuseOld(), "root@a root@b root@c")
	ofA := protocol.Peers{"a": 0}.RefuseOld()
	s.refusesLevel(ofA, "upgrade $from --yes", "upgrade $from --yes --host root@a", "node add $from root@c", "node remove --yes root@a",
		"node reboot --yes root@a")
	for _, host := range []string{"", "a"} {
		if _, _, err := s.onNode(NodeCommand{Host: host}, "", "token", "create"); fmt.Sprint(err) != ofA.Error() {
			t.Errorf("a node's command on the host %q: %v", host, err)
		}
	}

	s.write("a/release", protocol.Oldest.String()) // the command does not connect to b
	s.refusesLevel(protocol.Peers{"b": 0}.RefuseOld(), "upgrade $from --yes", "root@a root@c", "node add $from root@c")

	s.write("b/release", protocol.Oldest.String())
	s.wants(s.peer("upgrade $from --yes"), "uploading", "<nil>")
	s.wants(s.read("a/commands"), "upgrade --timeout")
	s.setup("root@a root@c")
	s.formed("a", "b", "c")
}

func TestHostsThatAreTwoReleasesNewerAreRefused(t *testing.T) {
	s := newSite(t, "a", "b")
	s.setup("root@a")
	s.write("a/release", (protocol.Current + 2).String())
	s.refusesLevel(protocol.RefuseApart(protocol.Current, protocol.Current+2), "root@a root@b", "upgrade $from --yes")
}

func TestSetupInstallsNoOldBinary(t *testing.T) {
	s := newSite(t, "a")
	t.Setenv("ARCHIVE_RELEASE", tooOld)
	s.refuses("root@a", "a: the archive is 0.6 or earlier", "--from")

	binary, err := os.ReadFile("testdata/peer")
	s.must(err)
	s.write("a/usr/bin/peer", string(binary))
	s.write("a/release", tooOld)
	s.refuses("root@a", "a: its installed Shoal is 0.6 or earlier", "upgrade or remove")
}

func TestLevelOfVersionLines(t *testing.T) {
	for line, want := range map[string]string{
		"shoal 2b76a7d (Kubernetes v1.37.2, go1.26, linux/amd64)":               "0 true",
		"shoal 5825ebf (version 0.6, Kubernetes v1.37.2, go1.26, linux/amd64)":  "0 true",
		"shoal 0.12.0 (version 0.12, Kubernetes v1.40.0, go1.30, linux/amd64)":  "12 true",
		"shoal e87ba6d (version 0.7, Kubernetes v1.37.3, go1.27, linux/arm64)":  "7 true",
		"shoal other (version unknown, Kubernetes v1.37.3, go1.27, linux/arm64": "0 false",
		"": "0 false",
	} {
		if level, known := levelOf(line); fmt.Sprint(level.Decimal(), " ", known) != want {
			t.Errorf("%q: %d, %t; want %s", line, level, known, want)
		}
	}
}
