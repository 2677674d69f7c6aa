package setup

import (
	"net/netip"
	"strings"
	"testing"

	"shoal/cli/client/setup/hostcheck"
	"shoal/cli/client/setup/remote"
)

func TestPublicAddressNeedsEvidenceOfOneToOneNAT(t *testing.T) {
	for name, c := range map[string]struct {
		dialed, port, arrived string
		public                bool
	}{
		"1:1 NAT":           {"203.0.113.7", "22", "172.31.0.21:22", true},
		"dual-stack sshd":   {"203.0.113.7", "2222", "[::ffff:172.31.0.21]:2222", true},
		"no NAT":            {"172.31.0.21", "22", "172.31.0.21:22", false},
		"a forwarded port":  {"203.0.113.7", "2222", "172.31.0.21:22", false},
		"another interface": {"203.0.113.7", "22", "203.0.113.7:22", false},
		"a tunnel":          {"127.0.0.1", "22", "172.31.0.21:22", false},
		"a silent server":   {"203.0.113.7", "22", "", false},
	} {
		arrived, _ := netip.ParseAddrPort(c.arrived)
		h := &host{sshHost: c.dialed, sshPort: c.port, shell: &remote.Shell{Server: arrived}, report: hostcheck.Report{Address: "172.31.0.21:7443"}}
		if got := h.publicAddress(t.Context()); got.IsValid() != c.public || c.public && got.String() != c.dialed {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// The installation fails on purpose after the address is saved, because the last step would connect to that address.
func TestPublicAddressIsSavedOutsideTheConfiguration(t *testing.T) {
	s := newSite(t, "a")
	t.Setenv("SSH_HOSTNAME", "203.0.113.7")
	s.write("a/login", `export SSH_CONNECTION="127.0.0.1 50000 127.0.0.2 22"`)
	s.write("a/locked", "")
	if _, err := s.try("--fix-firewall a"); err == nil {
		t.Fatal("the setup has continued")
	}
	s.wants(s.read("a/var/lib/shoal/public-address"), "203.0.113.7")
	if config := s.read("a/etc/shoal/peer.yaml"); strings.Contains(config, "203.0.113.7") {
		t.Errorf("the address is in the configuration:\n%s", config)
	}
}

func TestSetupNamesAnUnservedAddressAndOpensNoPort(t *testing.T) {
	s := newSite(t, "a")
	s.write("a/login", `export SSH_CONNECTION="127.0.0.1 50000 203.0.113.7 22"`)
	s.wants(s.setup("a"), "are not served at 203.0.113.7", "`peer set serve-addresses all`")
	if settings := s.read("a/settings"); strings.Contains(settings, "serve-addresses") {
		t.Errorf("the settings are %q", settings)
	}
}
