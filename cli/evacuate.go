package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"k8s.io/client-go/kubernetes"

	"shoal/cli/client/connect"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/guest"
	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
	"shoal/peer/maintenance/evacuate"
	"shoal/peer/wire/adminapi"
)

// evacuateCommand is run on a full peer over SSH by `peer node reboot`, `remove` and `replace`. It runs there and not on the
// client, so that a lost connection does not interrupt a migration while a service is stopped. No user types its flags: they are
// a protocol with the clients of this release and the last.
type evacuateCommand struct {
	Stage       string        `arg:"" help:"plan prints JSON, run empties the node, finish awaits the workloads on stdin."`
	Node        string        `arg:"" help:"The node."`
	Leave       bool          `help:"The node goes for good."`
	Successor   string        `help:"The node that gets its labels, taints and local volumes." placeholder:"NODE"`
	AllowOutage bool          `help:"Go on although a service stays down."`
	Timeout     time.Duration `help:"How long each wait may take." default:"15m" placeholder:"DURATION"`
}

// Run executes one stage.
func (c *evacuateCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if c.Stage != "plan" && c.Stage != "run" && c.Stage != "finish" {
		return fmt.Errorf("the stage is plan, run or finish, not %q", c.Stage)
	}
	config, err := connect.OwnCluster(root.DataDir)
	if err != nil {
		return err
	}
	config.Timeout = 30 * time.Second
	config.QPS = -1 // the loops pace themselves, and a throttled poll would lengthen a pause
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		return err
	}
	peer := root.local()
	e := evacuate.Evacuator{
		Request: evacuate.Request{Node: c.Node, Leave: c.Leave, Successor: c.Successor, AllowOutage: c.AllowOutage},
		Client:  client, Maintenance: peer, Migrate: peer.VolumeData().Migrate, Pulls: peer, Timeout: c.Timeout, Guests: guestNamespaces(ctx, peer),
	}
	if c.Stage == "plan" {
		plan, err := e.Plan(ctx)
		if err != nil {
			return err
		}
		return json.NewEncoder(std.Out).Encode(plan)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	e.Progress = untilHangUp(ctx, cancel, std.Out)
	unlock, err := lockEvacuation(ctx, root.DataDir, e.Progress)
	if err != nil {
		return err
	}
	defer unlock()
	if c.Stage == "run" {
		return e.Run(ctx)
	}
	var before []moves.Readiness
	if err := json.NewDecoder(std.In).Decode(&before); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the workloads: %w", err)
	}
	return e.Finish(ctx, before)
}

// guestNamespaces reads the setting guest-namespaces. After an error it returns none, so the plan does not rely on guests.
func guestNamespaces(ctx context.Context, peer *adminapi.Client) (selected guest.Namespaces) {
	settings, _ := peer.Settings(ctx)
	if i := slices.IndexFunc(settings, func(s adminapi.Setting) bool { return s.Name == "guest-namespaces" }); i >= 0 {
		selected, _ = guest.ParseNamespaces(settings[i].Value) // the peer has checked it
	}
	return selected
}

// untilHangUp returns a function that prints a line, and cancels ctx when a write fails because the SSH client has disconnected.
// Without a terminal sshd sends no SIGHUP, so an empty line is written every second to detect the disconnect.
func untilHangUp(ctx context.Context, cancel context.CancelCauseFunc, out io.Writer) func(string) {
	signal.Ignore(syscall.SIGPIPE)
	var writing sync.Mutex
	say := func(line string) {
		writing.Lock()
		defer writing.Unlock()
		if _, err := fmt.Fprintln(out, line); err != nil {
			cancel(errors.New("the connection was lost"))
		}
	}
	go func() {
		for sleep.For(ctx, time.Second) == nil {
			say("")
		}
	}()
	return say
}

// lockEvacuation takes the evacuation lock. It waits while another run holds it, such as an interrupted one that is completing a migration.
func lockEvacuation(ctx context.Context, dataDir string, say func(string)) (unlock func(), err error) {
	file, err := os.OpenFile(filepath.Join(dataDir, "evacuate.lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	report := func(reason string) { say("waiting: " + reason) }
	err = sleep.Until(ctx, sleep.Poll{Every: 200 * time.Millisecond, Timeout: sleep.Forever, Report: report}, func() (string, error) {
		if err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); !errors.Is(err, syscall.EWOULDBLOCK) {
			return "", err
		}
		return "another command is still emptying a node", nil
	})
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return func() { _ = file.Close() }, nil
}
