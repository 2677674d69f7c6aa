// Package labtest opens labs for tests.
package labtest

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"shoal/internal/scheduled"
	"shoal/internal/testkit/safety"
	"shoal/peer/host/datadir"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/control"
	"shoal/sim/lab"
)

// Open opens a lab that is closed when the test ends, and checks that it leaves nothing on the machine. If the test fails, the peers'
// logs are kept. The peers do no scheduled work, unless the config has scheduled.On.
func Open(t testing.TB, config lab.Config) *lab.Lab {
	t.Helper()
	config.ScheduledWork = cmp.Or(config.ScheduledWork, scheduled.Off)
	l, err := lab.Open(t.Context(), config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if t.Failed() && !config.Idle {
			keepLogs(t, l)
		}
		if t.Failed() {
			ReportCrashes(t, logsOf(l)...)
		}
		var sockets []string
		for _, peer := range l.Hosts() {
			sockets = append(sockets, peer.TunnelSockets()...)
		}
		if err := l.Close(); err != nil {
			t.Errorf("closing the lab: %v", err)
		}
		left := lab.Leftovers(l)
		for _, socket := range sockets {
			if _, err := os.Stat(socket); err == nil {
				left = append(left, socket)
			}
		}
		if len(left) > 0 {
			t.Errorf("the lab left behind:\n%s", strings.Join(left, "\n"))
		}
	})
	return l
}

// ReportCrashes copies a panic or a race from log files into the output of a failed test, which is then not retried.
func ReportCrashes(t testing.TB, logs ...string) {
	for _, log := range logs {
		text, _ := os.ReadFile(log) // a process that never ran has none
		if crash := safety.Crash(string(text)); crash != "" {
			t.Logf("%s has %q", log, crash)
		}
	}
}

// logsOf returns the log files of the peers, and of the processes that they start.
func logsOf(l *lab.Lab) (logs []string) {
	for _, peer := range l.Hosts() {
		state := containerd.StateDir(peer.Dir)
		helpers, _ := filepath.Glob(filepath.Join(state, "*.log")) // the pattern is valid
		shims, _ := filepath.Glob(filepath.Join(state, "h", "*", "shim.log"))
		logs = slices.Concat(logs, []string{peer.Log}, helpers, shims)
	}
	return logs
}

// keepLogs saves the peers' logs, goroutine dumps and network state before the lab is removed.
func keepLogs(t testing.TB, l *lab.Lab) {
	dir, err := os.MkdirTemp("", "shoal-failed-")
	if err != nil {
		return
	}
	for _, peer := range l.Hosts() {
		if text, err := os.ReadFile(peer.Log); err == nil {
			_ = os.WriteFile(filepath.Join(dir, peer.Name+".log"), text, 0o600)
		}
		if text, err := os.ReadFile(control.Place{StateDir: containerd.StateDir(peer.Dir)}.LogFile()); err == nil {
			_ = os.WriteFile(filepath.Join(dir, peer.Name+".volumes"), text, 0o600)
		}
		if stacks, err := goroutines(peer); err == nil {
			_ = os.WriteFile(filepath.Join(dir, peer.Name+".goroutines"), stacks, 0o600)
		}
		var network []byte
		for _, line := range []string{"ip -4 address", "ip -4 route show table all", "ip -4 neighbour", "ss -tlnp", "ss -tn", "nft list ruleset"} {
			_ = peer.Host.Do(func() error {
				command := strings.Fields(line)
				out, err := exec.CommandContext(context.Background(), command[0], command[1:]...).CombinedOutput()
				network = fmt.Appendf(network, "# %s\n%s\n", line, out)
				return err
			})
		}
		_ = os.WriteFile(filepath.Join(dir, peer.Name+".network"), network, 0o600)
	}
	t.Logf("the peers' logs and stacks, and what their hosts' network looked like, are in %s", dir)
}

func goroutines(peer *lab.Peer) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return adminapi.NewClient(datadir.Dir(peer.Dir).Socket()).Goroutines(ctx)
}
