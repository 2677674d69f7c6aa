package e2e

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"

	"shoal/cli/lab"
)

// sshHost is a machine with Debian's OpenSSH server.
type sshHost struct {
	*machine
	name string
	port int
}

// newSSHHost boots the lab's nth host. The second one is hardened as in public bug reports about installers: another SSH port, no TCP
// forwarding (https://github.com/psviderski/uncloud/issues/217), and /tmp mounted noexec (https://github.com/k0sproject/k0sctl/pull/685).
// No host has /etc/os-release (https://github.com/k0sproject/k0sctl/issues/288).
func newSSHHost(t *testing.T, l *lab.Lab, n int, name, authorizedKey string) *sshHost {
	t.Helper()
	h := &sshHost{machine: &machine{root: filepath.Join(l.Dir, "root-"+name), peer: l.Peers[n]}, name: name, port: 22}
	must(t, h.fill())
	sshd := "HostKey /etc/ssh/key\nUsePAM no\nStrictModes no\nAuthorizedKeysFile /etc/ssh/authorized_keys\nPidFile none\n"
	if n == 1 {
		h.port = 2222
		sshd += "AllowTcpForwarding no\nMaxSessions 1\nBanner /etc/hosts\n"
	}
	for file, text := range map[string]string{
		"etc/ssh/sshd_config": fmt.Sprintf("%sPort %d\n", sshd, h.port), "etc/ssh/authorized_keys": authorizedKey,
		"etc/shoal/peer.yaml": "cgroup-parent: " + h.peer.Cgroup + "\n",
		"usr/bin/systemctl":   systemctlStandIn, "usr/bin/journalctl": "#!/bin/sh\ntail -n 15 /var/log/peer.log\n",
	} {
		must(t, os.MkdirAll(filepath.Dir(filepath.Join(h.root, file)), 0o755))
		must(t, os.WriteFile(filepath.Join(h.root, file), []byte(text), 0o755))
	}
	repository, err := filepath.Abs("..")
	must(t, err)
	must(t, run(h.root, "bash", "-ec", installSSHD, "install", repository))
	h.powerOn(t)
	if n == 1 {
		h.does(t, "mount -t tmpfs -o noexec tmpfs /tmp")
	}
	h.startSSH(t)
	return h
}

// installSSHD copies the server into the current directory; its argument is the repository. Newer versions of OpenSSH have several binaries.
const installSSHD = `shopt -s nullglob
bash "$1/hack/sshd.sh"
for program in "$1"/.tools/sshd/usr/{sbin/sshd,lib/openssh/sshd-*}; do
    install -D "$program" "./${program#*/.tools/sshd/}"
    for file in $(ldd "$program" | grep -o '/[^ ]*'); do install -D "$file" ".$file"; done
done
echo 'sshd:x:100:65534::/run/sshd:/bin/false' >>etc/passwd
ssh-keygen -q -t ed25519 -N '' -f etc/ssh/key`

// systemctlStandIn runs the installed unit's command. The machines have no systemd; e2e/machines tests the unit under the real one.
const systemctlStandIn = `#!/bin/sh
alive() { [ -e /run/peer.pid ] && kill -0 "$(cat /run/peer.pid)" 2>/dev/null; }
case $1 in
is-active) alive ;;
is-failed) [ -e /run/peer.pid ] && ! alive ;;
start | restart)
    while [ "$1" = restart ] && alive; do kill "$(cat /run/peer.pid)"; sleep 0.2; done
    alive && exit
    setsid $(sed -n 's/^ExecStart=//p' /etc/systemd/system/peer.service) </dev/null >>/var/log/peer.log 2>&1 &
    echo $! >/run/peer.pid
    ;;
esac
`

// startSSH does what the machine's boot would do.
func (h *sshHost) startSSH(t *testing.T) {
	t.Helper()
	h.does(t, "hostname "+h.name+" && mkdir -p /run/sshd /run/systemd/system && /usr/sbin/sshd -E /var/log/sshd.log")
	h.until(t, "sshd listens", func() error {
		conn, err := h.peer.Dial(t.Context(), "tcp", net.JoinHostPort(h.peer.Address, strconv.Itoa(h.port)))
		if err == nil {
			err = conn.Close()
		}
		return err
	})
}

// nft changes the firewall in the machine's network namespace.
func (h *sshHost) nft(t *testing.T, commands string) error {
	return h.peer.Host.Do(func() error {
		if out, err := exec.CommandContext(t.Context(), "nft", commands).CombinedOutput(); err != nil {
			return fmt.Errorf("nft: %w: %s", err, out)
		}
		return nil
	})
}
