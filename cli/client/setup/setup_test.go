package setup

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/hostcheck"
)

func TestSetupCreatesAndGrowsACluster(t *testing.T) {
	s := newSite(t, "a", "b", "c", "d")
	s.wants(s.setup("root@a root@b root@c"), "a: uploading shoal-0.3.0", "b: joining through "+s.read("a/address"), "c: node c is ready", "Nodes: 3")
	s.formed("a", "b", "c")
	if sent := s.credentials(""); sent != "Bearer admin-of-a" {
		t.Errorf("the kubeconfig sends %q", sent)
	}
	if info, err := os.Stat(s.kubeconfig); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the kubeconfig: %v, %v", info, err)
	}
	if lines := s.read("ssh.log") + s.read("a/commands") + s.read("b/commands"); strings.Contains(lines, "thesecret") {
		t.Errorf("the token was on a command line:\n%s", lines)
	}
	if logins := strings.Count(s.read("ssh.log"), " -- root@a sh"); logins != 1 {
		t.Errorf("%d connections to one host", logins)
	}

	before := s.files()
	s.wants(s.setup("root@a root@b root@c"), "b: already a member of cluster of-a")
	if after := s.files(); after != before || s.read("b/starts") != "restart" {
		t.Errorf("the second run changed or restarted something: %q\n%s\n%s", s.read("b/starts"), before, after)
	}

	s.must(os.Remove(filepath.Join(s.dir, "b/running")))
	s.write("d/machine", "aarch64")
	s.refuses("b d", "d: there is no archive", "`just package arm64`")
	s.pack("arm64")
	s.wants(s.setup("b d"), "b: starting the stopped peer", "linux-arm64.tar.gz", "Nodes: 4")
	s.formed("a", "b", "c", "d")
	if all := s.read("a/settings") + s.read("b/settings") + s.read("d/settings"); all != "" {
		t.Errorf("the settings that were made: %q", all)
	}
	config := s.config()
	if len(config.Contexts) != 1 || len(config.Clusters) != 4 || config.Clusters["shoal/c"].Server != s.api.URL {
		t.Errorf("contexts %v, and c, which this run did not name, is at %s", config.Contexts, config.Clusters["shoal/c"].Server)
	}
}

func TestSetupRefusesBeforeAnyChange(t *testing.T) {
	for name, test := range map[string]struct {
		prepare func(*site)
		line    string
		wanted  []string
	}{
		"unknown hosts":    {func(*site) {}, "a x y", []string{"x: the SSH connection failed: ssh: Could not resolve hostname x", "y: the SSH"}},
		"one host twice":   {func(*site) {}, "root@a anna@a", []string{"same name"}},
		"equal hostnames":  {func(s *site) { s.write("b/hostname", "A") }, "a b", []string{`b: it has the same name as a, "a"`}},
		"32-bit system":    {func(s *site) { s.write("b/machine", "armv7l") }, "a b", []string{"b: it runs Linux on armv7l"}},
		"no systemd":       {func(s *site) { s.must(os.RemoveAll(filepath.Join(s.dir, "b/run"))) }, "a b", []string{"b: it does not run systemd"}},
		"removed node":     {func(s *site) { s.write("b/var/lib/shoal/removed", "") }, "a b", []string{"b: it was removed"}},
		"left node first":  {func(s *site) { s.write("a/var/lib/shoal/left", "") }, "a b", []string{"a: it has left a cluster"}},
		"configured join":  {func(s *site) { s.write("b/etc/shoal/peer.yaml", "Peer: [elsewhere]") }, "a b", []string{"names a cluster to join"}},
		"broken config":    {func(s *site) { s.write("b/etc/shoal/peer.yaml", "name: [") }, "a b", []string{"b: /etc/shoal/peer.yaml"}},
		"member not first": {func(s *site) { s.setup("b") }, "a b", []string{"b: it belongs to cluster of-b", "name this host first"}},
		"another cluster":  {func(s *site) { s.setup("a"); s.setup("b") }, "a b", []string{"cluster of-b, and a to cluster of-a"}},
		"name of a node":   {func(s *site) { s.setup("a b"); s.add("c"); s.write("c/hostname", "b") }, "a c", []string{`already has a node "b"`}},
		"member with another data directory": {func(s *site) {
			s.write("b/etc/shoal/peer.yaml", "data-dir: /srv/it's here")
			s.write("b/srv/it's here/identity/identity.json", `{"clusterID": "other", "name": "b"}`)
		}, "a b", []string{"b: it belongs to cluster other"}},
		"kernel": {func(s *site) {
			s.report("b", func(r *hostcheck.Report) { r.Problems = []string{"this host lacks overlayfs"} })
		}, "a b", []string{"b: this host lacks overlayfs"}},
		"port in use": {func(s *site) {
			s.report("b", func(r *hostcheck.Report) { r.InUse = []hostcheck.Port{"udp/127.0.0.3:51820"} })
		}, "a b", []string{"b: UDP 51820 is in use"}},
		"equal addresses": {func(s *site) {
			s.report("b", func(r *hostcheck.Report) { r.Address = s.read("a/address") })
		}, "a b", []string{"b: it has the same address as a", "--advertise-ssh"}},
		"closed port": {func(s *site) {
			s.write("b/closed", `["tcp/`+s.read("a/address")+`"]`)
		}, "a b", []string{"b: it cannot reach TCP ", " of a (127.0.0.2)"}},
		"damaged archive": {func(s *site) {
			s.must(os.Truncate(filepath.Join(s.dist, "shoal-0.3.0+1.abc-linux-amd64.tar.gz"), 1000))
		}, "a b", []string{"does not match its checksum"}},
		"full disk": {func(s *site) {
			s.write("b/tools/tar", "#!/bin/sh\necho 'tar: No space left on device' >&2; exit 2")
			s.write("b/login", `PATH=$DESTDIR/tools:$PATH`)
		}, "a b", []string{"b: unpack the archive", "No space left"}},
		"broken kubeconfig": {func(s *site) {
			s.write("broken", "clusters: [")
			s.t.Setenv("KUBECONFIG", s.dir+"/broken")
		}, "a", []string{"repair"}},
		"kubeconfig is no file": {func(s *site) { s.t.Setenv("KUBECONFIG", s.dist) }, "a", []string{"not a regular file"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, "a", "b")
			test.prepare(s)
			s.refuses(test.line, test.wanted...)
		})
	}
}

func TestSetupContinuesAfterAFailure(t *testing.T) {
	for name, test := range map[string]struct{ file, content, wanted string }{
		"connection lost while founding": {"a/disconnects", "", "a: the SSH connection failed"},
		"connection lost while joining":  {"c/disconnects", "", "c: the SSH connection failed"},
		"peer fails":                     {"c/failure", "peer: the clocks differ", "the clocks differ"},
		"peer never responds":            {"c/failure", "", "the peer does not respond yet"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t, "a", "b", "c")
			for _, host := range []string{"a", "c"} {
				s.write(host+"/login", `echo $$ >"$DESTDIR/shell.pid"; set -- "$1" "$2" "exec $3"`)
			}
			s.write(test.file, test.content)
			_, err := s.try("a b c")
			s.wants(fmt.Sprint(err), test.wanted, "run the same command again")
			s.must(os.RemoveAll(filepath.Join(s.dir, test.file)))
			s.setup("a b c")
			s.formed("a", "b", "c")
		})
	}
}

func TestSetupWarnsOfDockerAndProxies(t *testing.T) {
	for flag, fixes := range map[string]bool{"": false, "--yes": false, "--fix-firewall": true} {
		s := newSite(t, "a")
		s.report("a", func(r *hostcheck.Report) {
			r.Firewall, r.InUse = "the firewall drops", []hostcheck.Port{"tcp/127.0.0.2:80"}
		})
		warnings, _, _ := strings.Cut(s.setup(flag+" a"), "installing")
		s.wants(warnings, "Warning: a: the firewall drops", "Warning: a: TCP 80 is in use")
		if fixed := s.read("a/firewall") != ""; fixed != fixes {
			t.Errorf("with %q the firewall was changed: %v", flag, fixed)
		}
	}
}

func TestSetupFixesFirewalls(t *testing.T) {
	s := newSite(t, "a", "b", "guest")
	s.setup("a")
	s.setup("--fix-firewall a b --guest guest")
	for _, host := range []string{"a", "b", "guest"} {
		s.wants(s.read(host+"/firewall"), "lasting")
	}
}

func TestSetupFailsWithTheFirewallFix(t *testing.T) {
	s := newSite(t, "a")
	s.write("a/locked", "")
	_, err := s.try("--fix-firewall a")
	s.wants(fmt.Sprint(err), "a: fix the firewall", "the table is locked")
}

func TestSetupKeepsConfigurationAndPackages(t *testing.T) {
	s := newSite(t, "a", "b")
	s.write("b/etc/shoal/peer.yaml", "\xEF\xBB\xBF# mine\r\nzone: rack-b")
	peer, err := os.ReadFile("testdata/peer")
	s.must(err)
	s.write("b/usr/bin/peer", string(peer))
	s.setup("a b")
	s.formed("a", "b")
	if config := s.read("b/etc/shoal/peer.yaml"); config != "# mine\nzone: rack-b" || s.read("b/usr/local/bin/peer") != "" {
		t.Errorf("the package was shadowed, or the configuration became %q", config)
	}
}

func TestSetupReportsAClosedAPIPort(t *testing.T) {
	s := newSite(t, "a")
	s.api.Close()
	_, err := s.try("a")
	s.wants(fmt.Sprint(err), "cannot reach the API at "+s.api.URL, "allow TCP")
	if server := s.config().Clusters["shoal/a"].Server; server != s.api.URL {
		t.Errorf("once the port is open, the kubeconfig would use %s", server)
	}
}

// The following cases come from public bug reports about other installers.

// https://github.com/alexellis/k3sup/issues/100. Package remote tests the prompt.
func TestSetupWithSudo(t *testing.T) {
	s := newSite(t, "a", "b")
	s.write("b/password", "secret")
	s.refuses("anna@a anna@b", "b: sudo failed, and there is no terminal", "NOPASSWD")
	s.setup("anna@a root@b")
	s.formed("a", "b")
}

func TestSetupNamesRequiretty(t *testing.T) {
	s := newSite(t, "a")
	s.write("a/tools/sudo", "#!/bin/sh\necho 'sudo: sorry, you must have a tty to run sudo' >&2; exit 1")
	s.write("a/login", `PATH=$DESTDIR/tools:$PATH`)
	s.refuses("anna@a", "turn requiretty off")
}

// https://github.com/k0sproject/k0sctl/issues/1135: fish, like csh, rejects the syntax of sh.
func TestSetupWithAnyLoginShell(t *testing.T) {
	s := newSite(t, "a")
	s.write("a/login", `printf 'Welcome {"no": "newline"'; echo a banner >&2; case $3 in *[!a-z]*) exit 127 ;; esac`)
	s.wants(s.setup("anna@a"), "a: a banner")
	s.formed("a")
}

// https://github.com/weaveworks/wksctl/issues/117: the reason was hidden behind an error about the operating system.
func TestSetupShowsWhichUserToLogInAs(t *testing.T) {
	s := newSite(t, "a")
	s.write("a/login", `echo 'Please log in as "centos".'; exit 142`)
	s.refuses("root@a", `Please log in as "centos".`)
}

// https://github.com/k0sproject/k0sctl/pull/685 (/tmp is noexec), https://github.com/k0sproject/k0sctl/issues/437 (sudo's path lacks
// /usr/local/bin) and https://github.com/k0sproject/k0s/issues/587 (a strict umask).
func TestSetupOnAHardenedHost(t *testing.T) {
	s := newSite(t, "a")
	s.write("a/login", "umask 077")
	s.setup("anna@a:2222")
	for line := range strings.Lines(s.read("a/commands")) {
		if !strings.HasPrefix(line, "/usr/local/") {
			t.Errorf("the binary ran as %s", line)
		}
	}
	if info, err := os.Stat(filepath.Join(s.dir, "a/usr/local/bin")); err != nil || info.Mode().Perm() != 0o755 {
		t.Errorf("other users cannot run the binary: %v, %v", info, err)
	}
	line := connect.LoginOf(s.config(), connect.Login{}).Command([]string{"leave"})
	s.wants(line, "ssh -t -p 2222 anna@a sudo ", "/usr/local/bin/peer leave")
}

// https://github.com/alexellis/k3sup/issues/81 and https://github.com/k3s-io/k3s/issues/14441: entries of two clusters have the same names.
func TestSetupKeepsOtherClustersInTheKubeconfig(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	s.write("dotfiles/kubeconfig", "\xEF\xBB\xBFapiVersion: v1\r\nkind: Config\r\ncurrent-context: work\r\n"+
		"contexts: [{name: work, context: {cluster: a, user: kubernetes-admin}}]\r\n"+
		"clusters: [{name: a, cluster: {server: 'https://work.invalid', certificate-authority: ca.pem}}]\r\n"+
		"users: [{name: kubernetes-admin, user: {token: mine}}]\r\n")
	s.must(os.MkdirAll(filepath.Dir(s.kubeconfig), 0o700))
	s.must(os.Symlink(filepath.Join(s.dir, "dotfiles/kubeconfig"), s.kubeconfig))
	s.wants(s.setup("a"), `is now "shoal"`, "peer config use-context work")
	s.wants(s.setup("b"), `is now "shoal-2"`)
	s.wants(s.setup("a"), `is now "shoal"`)
	s.refuses("--name work c", `context "work" is another cluster`)
	s.refuses("--name shoal c", `context "shoal" is another cluster`)
	if first, second := s.credentials("shoal"), s.credentials("shoal-2"); first != "Bearer admin-of-a" || second != "Bearer admin-of-b" {
		t.Errorf("the contexts send %q and %q", first, second)
	}
	if config := s.config(); config.AuthInfos["kubernetes-admin"].Token != "mine" || config.Clusters["a"].CertificateAuthority != "ca.pem" {
		t.Errorf("the user's entries changed: %+v", config)
	}
	s.wants(s.read("dotfiles/kubeconfig"), "shoal-2/b")
}
