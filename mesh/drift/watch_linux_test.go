package drift

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/google/nftables"

	"shoal/internal/testkit/polling"
	"shoal/mesh/nft"
	"shoal/mesh/nstest"
)

func TestMain(m *testing.M) { os.Exit(nstest.Main(m, nil)) }

// TestWatchReportsForeignChanges runs an administrator's commands and expects a report of each, but none of this process's own changes.
func TestWatchReportsForeignChanges(t *testing.T) {
	conn, err := nft.Dial()
	if err != nil {
		t.Fatal(err)
	}
	table := &nftables.Table{Name: nft.TablePrefix + "test", Family: nftables.TableFamilyIPv4}
	install := func() {
		t.Helper()
		conn.AddChain(&nftables.Chain{Table: conn.AddTable(table), Name: "some"})
		if err := conn.Flush(); err != nil {
			t.Fatal(err)
		}
	}
	run(t, "ip link add shltest type veth peer name other; ip link set other up; ip link set shltest up; ip address add 10.1.1.1/24 dev shltest; ip route add 10.2.0.0/16 dev shltest; sysctl -qw net.ipv4.ip_forward=1")
	nstest.WaitUp(t, nil, "other", "shltest")
	t.Cleanup(func() { run(t, "nft flush ruleset; sysctl -qw net.ipv6.conf.all.forwarding=0") }) // all tests share the namespace
	changes := watch(t)
	if first := next(t, changes); !first.All {
		t.Fatalf("at first: %+v", first)
	}
	quiet := func(what string) {
		t.Helper()
		select {
		case c := <-changes:
			t.Errorf("%s: %+v", what, c)
		case <-time.After(100 * time.Millisecond):
		}
	}
	install()
	quiet("our own table")
	for command, by := range map[string]string{
		"nft flush ruleset": "nft", "nft delete chain ip shoal-test some": "nft", "nft add rule ip shoal-test some drop": "nft",
	} {
		run(t, command)
		if c := next(t, changes); !c.Has(Table{Name: table.Name}) || c.Network || c.By != by {
			t.Errorf("%s: %+v", command, c)
		}
		conn.AddTable(table)
		conn.DelTable(table)
		install()
	}
	run(t, "nft add table ip others")
	if c := next(t, changes); !c.Firewall || c.Network || len(c.Tables) > 0 {
		t.Errorf("a table of the host: %+v", c)
	}
	run(t, "ip route add 10.3.0.0/16 dev shltest")
	quiet("a new route")
	for _, command := range []string{
		"ip route del 10.2.0.0/16", "ip address del 10.1.1.1/24 dev shltest", "sysctl -qw net.ipv4.ip_forward=0",
		"sysctl -qw net.ipv6.conf.all.forwarding=1",
		"ip link set shltest down", "ip link del shltest",
	} {
		run(t, command)
		if c := next(t, changes); !c.Network || len(c.Tables) > 0 {
			t.Errorf("%s: %+v", command, c)
		}
		for more := true; more; {
			select {
			case <-changes:
			case <-time.After(50 * time.Millisecond):
				more = false
			}
		}
	}
}

// watch returns the changes that Watch reports until the test finishes.
func watch(t *testing.T) <-chan Change {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	changes, done := make(chan Change, 100), make(chan error)
	go func() {
		done <- Watch(ctx, func(c Change) {
			if c.Mounts { // other tests share the mount table
				return
			}
			changes <- c
		})
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return changes
}

func next(t *testing.T, changes <-chan Change) Change {
	t.Helper()
	select {
	case c := <-changes:
		return c
	case <-time.After(polling.Timeout()):
		t.Fatal("no change was reported")
		return Change{}
	}
}

func run(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, strings.TrimSpace(string(out)))
	}
}
