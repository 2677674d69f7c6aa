package e2e

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"shoal/internal/scheduled"
	"shoal/runtime/replvol/device"
	"shoal/sim/lab"
	"shoal/sim/lab/labtest"
)

// sshHost is a Debian host with systemd and OpenSSH, in namespaces and a cgroup of its own.
type sshHost struct {
	*machine
	lab  *lab.Lab
	name string
	port int
	// off is closed when systemd has exited.
	off chan struct{}
}

// debianRoot returns the root filesystem that all hosts start from.
var debianRoot = sync.OnceValues(func() (string, error) { return cached("tools/debian-root.sh") })

// newSSHHost boots the lab's nth host. The second one is hardened as in public bug reports about installers: another SSH port, no TCP
// forwarding (https://github.com/psviderski/uncloud/issues/217), /tmp mounted noexec (https://github.com/k0sproject/k0sctl/pull/685), and
// no /etc/os-release (https://github.com/k0sproject/k0sctl/issues/288).
func newSSHHost(t *testing.T, l *lab.Lab, n int, name, authorizedKey string) *sshHost {
	t.Helper()
	h := &sshHost{machine: &machine{root: filepath.Join(l.Dir, "root-"+name), peer: l.Peers[n]}, lab: l, name: name, port: 22}
	must(t, run(l.Dir, "bash", "-ec", installDebian, "install", h.root, must1(debianRoot())(t), name, authorizedKey))
	h.write(t, "/etc/systemd/system.conf.d/scheduled.conf",
		fmt.Sprintf("[Manager]\nDefaultEnvironment=%s=%s\n", scheduled.Variable, h.peer.ScheduledWork))
	if n == 1 {
		h.port = 2222
		h.write(t, "/etc/ssh/sshd_config.d/hardened.conf", "Port 2222\nAllowTcpForwarding no\nMaxSessions 1\nBanner /etc/hosts\n")
		h.write(t, "/etc/fstab", "tmpfs /tmp tmpfs noexec 0 0\n")
		must(t, os.Remove(filepath.Join(h.root, "etc/os-release")))
	}
	t.Cleanup(func() {
		if t.Failed() { // the journal stores short messages as they are
			labtest.ReportCrashes(t, must1(filepath.Glob(filepath.Join(h.root, "var/log/journal/*/*")))(t)...)
		}
	})
	t.Cleanup(func() { h.cutPower(t) })
	h.powerOn(t)
	return h
}

// installDebian has as arguments the host's root, Debian's, the hostname and the authorized key. Only /usr is an overlay, because containerd's
// own overlays cannot be stored on one. Without a machine ID, systemd would enable every unit at the first boot.
const installDebian = `
mkdir "$1" && cd "$1"
find "$2/" -mindepth 1 -maxdepth 1 ! -name usr -exec cp -a -t . {} +
tr -d - </proc/sys/kernel/random/uuid >etc/machine-id
echo "$3" >etc/hostname
echo "127.0.0.1 localhost $3" >etc/hosts
touch etc/resolv.conf
ssh-keygen -q -t ed25519 -N '' -f etc/ssh/ssh_host_ed25519_key
install -D -m 600 <(echo "$4") root/.ssh/authorized_keys`

// write creates a file of the host, outside /usr.
func (h *sshHost) write(t *testing.T, path, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(filepath.Join(h.root, path)), 0o755))
	must(t, os.WriteFile(filepath.Join(h.root, path), []byte(text), 0o644))
}

// powerOn boots the host, and waits until all its units have started.
func (h *sshHost) powerOn(t *testing.T) {
	t.Helper()
	h.startSystemd(t)
	h.awaitUnits(t)
}

// startSystemd gives the host a fresh network namespace and fresh cgroups, and returns when commands can run there.
func (h *sshHost) startSystemd(t *testing.T) {
	t.Helper()
	must(t, h.lab.Reset(h.peer))
	log := must1(os.Create(h.root + ".log"))(t)
	defer log.Close()
	first := exec.Command("bash", "testdata/sshhost/boot.sh", h.root, must1(debianRoot())(t), h.peer.Cgroup)
	first.Stdout = log
	first.Stderr = log
	first.SysProcAttr = &syscall.SysProcAttr{
		Setsid: true, Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWPID | syscall.CLONE_NEWUTS | syscall.CLONE_NEWIPC,
	}
	must(t, h.peer.Host.Do(first.Start))
	// The mounts must outlive the host's processes. If peer-volumes were the last to exit, it would unmount its own volumes, and wait forever
	// for itself to answer their writes.
	mounts := must1(os.Open(fmt.Sprintf("/proc/%d/ns/mnt", first.Process.Pid)))(t)
	off := make(chan struct{})
	h.first = first
	h.off = off
	go func() {
		_ = first.Wait() // it exits by a signal, or after a shutdown
		mounts.Close()
		close(off)
	}()
	// Until systemd runs, the host may still have this machine's root directory, where no command must run.
	socket := filepath.Join("/proc", strconv.Itoa(first.Process.Pid), "root/run/systemd/private")
	h.until(t, "systemd runs on "+h.name, func() error {
		if h.isOff() {
			t.Fatalf("%s did not boot: %s", h.name, read(t, log.Name()))
		}
		if name, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", first.Process.Pid)); string(name) != "systemd\n" {
			return fmt.Errorf("process 1 is %q", name)
		}
		_, err := os.Stat(socket)
		return err
	})
}

func (h *sshHost) awaitUnits(t *testing.T) {
	t.Helper()
	h.until(t, h.name+" has booted", func() error {
		_, err := h.run(t.Context(), "systemctl is-system-running --wait || { systemctl --failed; false; }")
		return err
	})
}

func (h *sshHost) isOff() bool {
	select {
	case <-h.off:
		return true
	default:
		return false
	}
}

// cutPower kills everything on the host at once.
func (h *sshHost) cutPower(t *testing.T) {
	t.Helper()
	if h.off == nil || h.isOff() {
		return
	}
	if err := errors.Join(h.releaseLoopDevices(), h.lab.Cut(h.peer)); err != nil {
		t.Fatal(err)
	}
	<-h.off
}

// shutDown lets systemd stop the hosts, all at once.
func shutDown(t *testing.T, hosts ...*sshHost) {
	t.Helper()
	for _, h := range hosts {
		must(t, h.releaseLoopDevices())
		must(t, h.first.Process.Signal(sigPowerOff))
	}
	for _, h := range hosts {
		select {
		case <-h.off:
		case <-time.After(4 * soon):
			jobs, _ := h.run(t.Context(), "systemctl list-jobs; ps -ef")
			t.Fatalf("%s does not shut down:\n%s", h.name, jobs)
		}
	}
}

// sigPowerOff is SIGRTMIN+4, on which systemd starts poweroff.target.
const sigPowerOff = syscall.Signal(34 + 4)

// releaseLoopDevices lets the kernel remove the devices of the host's replicated volumes when they are unmounted. They belong to no namespace.
func (h *sshHost) releaseLoopDevices() error {
	mounts, _ := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", h.first.Process.Pid)) // a host that is off has none
	var failed []error
	for _, loop := range device.List("shoal-") {
		if strings.Contains(string(mounts), loop.Path+" ") {
			failed = append(failed, loop.Detach())
		}
	}
	return errors.Join(failed...)
}
