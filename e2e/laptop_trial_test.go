package e2e

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/lab"
	"shoal/cli/lab/labtest"
)

var trialHosts = flag.String("laptop.hosts", "", "let TestFromLaptopToApp only boot hosts with these firewalls, as in ufw,docker,none, "+
	"and keep them for a manual trial until it is interrupted")

// holdTrial boots a host per firewall, and prints how to use the laptop. A host that shuts down boots again.
func holdTrial(t *testing.T, hostFirewalls []string) {
	interrupted, stop := signal.NotifyContext(t.Context(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var names []string
	for i := range hostFirewalls {
		names = append(names, fmt.Sprintf("host%d", i+1))
	}
	l := newLaptop(t, labtest.Open(t, lab.Config{Peers: len(names), Idle: true}), names...)
	for i, h := range l.hosts {
		h.enableFirewall(t, hostFirewalls[i])
		fmt.Printf("root@%s is %s, with firewall %s\n", h.name, h.peer.Address, hostFirewalls[i])
	}
	fmt.Printf("The laptop has peer, ssh, buildah and a Compose project in ~/shop. For a shell on it, or for one command, run:\n"+
		"  %s\n  %[1]s 'peer setup root@host1'\nTo remove everything, press Ctrl-C or run: kill %d\n", l.writeShell(t), os.Getpid())
	for {
		select {
		case <-interrupted.Done():
			return
		case <-time.After(time.Second):
		}
		for _, h := range l.hosts {
			if h.isOff() {
				h.startSystemd(t)
			}
		}
	}
}

// writeShell creates a script that runs a shell on the laptop, and returns its path. ssh ignores $HOME, so a wrapper names its configuration.
func (l *laptop) writeShell(t *testing.T) string {
	bin := filepath.Join(l.home, "dist")
	ssh := fmt.Sprintf("#!/bin/sh\nexec %s -F %s/ssh/plain \"$@\"\n", must1(exec.LookPath("ssh"))(t), l.home)
	must(t, os.WriteFile(filepath.Join(bin, "ssh"), []byte(ssh), 0o755))
	var env []string
	for _, variable := range l.env {
		env = append(env, connect.Quote(strings.Replace(variable, "PATH=", "PATH="+bin+":", 1)))
	}
	script := fmt.Sprintf("#!/bin/sh\ncd %s\nexec nsenter --net=%s env -i TERM=\"$TERM\" %s bash ${1:+-c \"$*\"}\n",
		l.home, l.lab.Outside.Namespace(), strings.Join(env, " "))
	path := filepath.Join(l.lab.Dir, "on-laptop")
	must(t, os.WriteFile(path, []byte(script), 0o755))
	return path
}
