package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"k8s.io/client-go/kubernetes"

	"shoal/cli/client/setup"
	"shoal/cli/client/stdio"
	"shoal/internal/sleep"
	"shoal/peer/maintenance/upgrade"
	"shoal/peer/wire/adminapi"
)

// upgradeCommand replaces the peers' binaries, one host at a time.
type upgradeCommand struct {
	Files   []string      `arg:"" optional:"" name:"file" help:"The new binary, or a package that contains it (.deb, .tar.gz); one per architecture. Default: this binary."`
	Here    bool          `help:"Upgrade only the peer on this host."`
	Check   bool          `aliases:"dry-run" help:"Dry run: show what would happen, and change nothing."`
	Timeout time.Duration `help:"How long a host may wait for its turn; 0 means no timeout." default:"0s" placeholder:"DURATION"`
	setup.UpgradeFlags
}

// Run upgrades the full peers one at a time, and then the guests.
func (u *upgradeCommand) Run(ctx context.Context, root *grammar, std stdio.Streams) error {
	if u.OverSSH() {
		if u.Here || len(u.Files) > 0 {
			return errors.New("an upgrade over SSH takes neither --here nor files: name the archives' directory with --from")
		}
		return (&setup.UpgradeCommand{DryRun: u.Check, Timeout: u.Timeout, UpgradeFlags: u.UpgradeFlags}).Run(ctx, std)
	}
	unpacked, err := os.MkdirTemp(root.DataDir, ".upgrade-") // the system's temporary directory may be mounted noexec
	if err != nil {
		unpacked, err = os.MkdirTemp("", "shoal-upgrade-")
	}
	if err != nil {
		return err
	}
	defer os.RemoveAll(unpacked) //nolint:errcheck // a temporary directory
	programs, err := readPrograms(ctx, u.Files, unpacked)
	if err != nil {
		return err
	}
	var printMu sync.Mutex
	r := &rollingUpgrade{client: root.local(), programs: programs, only: u.Here, timeout: u.Timeout}
	r.api = func() (kubernetes.Interface, error) { return ownAPI(root.DataDir) }
	r.say = func(format string, args ...any) {
		printMu.Lock()
		defer printMu.Unlock()
		fmt.Fprintln(std.Out, stdio.Plain(fmt.Sprintf(format, args...))) // a guest controls some of this text
	}
	cluster, err := r.begin(ctx)
	if err != nil {
		return err
	}
	if u.Check {
		cluster.Disrupted = r.disrupted(ctx)
		return r.printPlan(cluster, r.guestSteps(ctx), std)
	}
	return r.upgradeAll(ctx, cluster)
}

// readPrograms unpacks and inspects the binaries, or this binary if no file is given. Each must be for a different architecture.
func readPrograms(ctx context.Context, files []string, unpacked string) ([]upgrade.Program, error) {
	if len(files) == 0 {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		files = []string{self}
	}
	var programs []upgrade.Program
	for _, file := range files {
		path, err := upgrade.Unpack(file, unpacked)
		if err != nil {
			return nil, err
		}
		program, err := upgrade.Read(path)
		if err != nil {
			return nil, err
		}
		if i := slices.IndexFunc(programs, func(p upgrade.Program) bool { return p.Arch == program.Arch }); i >= 0 {
			return nil, fmt.Errorf("%s and %s are both for %s", programs[i].Path, program.Path, program.Arch)
		}
		if program.Arch == runtime.GOARCH {
			if err := program.Ask(ctx); err != nil {
				return nil, err
			}
		}
		programs = append(programs, program)
	}
	for i := range programs {
		if programs[i].Version == "" { // it cannot run here
			programs[i].Version = "the binary for " + programs[i].Arch
		}
	}
	return programs, nil
}

// upgradePeer is the local peer, through which an upgrade reaches all hosts.
type upgradePeer interface {
	Status(ctx context.Context) (*adminapi.Status, error)
	Program(ctx context.Context, peerID string) (*adminapi.Running, error)
	ReplaceProgram(ctx context.Context, peerID string, next adminapi.Next) error
}

// rollingUpgrade is a rolling upgrade in progress.
type rollingUpgrade struct {
	client   upgradePeer
	api      func() (kubernetes.Interface, error)
	programs []upgrade.Program
	only     bool // upgrade only this host
	timeout  time.Duration
	say      func(format string, args ...any)

	// begin sets the other fields. guests are upgraded after the full peers, and onGuest is set if this host is a guest.
	guests  []upgrade.Host
	onGuest bool
	// wasAlive has the IDs of the hosts that were alive before the first restart.
	wasAlive map[string]bool
}

// begin observes the cluster, and returns an error if it cannot be upgraded. It changes nothing.
func (r *rollingUpgrade) begin(ctx context.Context) (upgrade.Cluster, error) {
	status, err := r.client.Status(ctx)
	if err != nil {
		return upgrade.Cluster{}, err
	}
	r.onGuest = status.Guest
	if r.onGuest && !r.only {
		return upgrade.Cluster{}, errors.New("this peer is a guest: run `peer upgrade` on a full peer, or upgrade only this host with --here")
	}
	if err := r.refuseOld(ctx, status); err != nil {
		return upgrade.Cluster{}, err
	}
	if !r.only {
		r.guests = guestsOf(status)
	}
	cluster := r.inspect(ctx, status)
	r.wasAlive = map[string]bool{}
	for _, host := range slices.Concat(cluster.Hosts, r.guests) {
		r.wasAlive[host.ID] = host.Alive
	}
	return cluster, r.checkFeasible(cluster)
}

// upgradeAll upgrades the full peers, and then the guests.
func (r *rollingUpgrade) upgradeAll(ctx context.Context, cluster upgrade.Cluster) (err error) {
	switch {
	case !slices.ContainsFunc(r.steps(cluster), func(s upgrade.Step) bool { return s.Act == upgrade.Replace }):
		err = r.finish(cluster)
	case r.onGuest: // a guest's restart affects no other host
		err = r.run(ctx, ctx)
	default:
		err = r.runWithLease(ctx)
	}
	switch {
	case len(r.guests) == 0:
		return err
	case err != nil:
		return fmt.Errorf("%w; the guests wait for the full peers", err)
	}
	return r.upgradeGuests(ctx, r.guestSteps(ctx), r.replace)
}

// run upgrades the hosts in order, each as soon as the cluster can tolerate the restart of its peer. leased ends when the upgrade Lease is
// lost. run then still waits for a host that is restarting, and returns errLeaseLost instead of beginning the next one.
func (r *rollingUpgrade) run(ctx, leased context.Context) error {
	var held waiting
	begun := time.Now()
	for {
		cluster, err := r.observe(ctx)
		if err != nil {
			return err
		}
		cluster.Disrupted = r.disrupted(ctx)
		steps := r.steps(cluster)
		step, why := cluster.Next(steps)
		switch {
		case ctx.Err() != nil:
			return errInterrupted
		case step == nil && !r.awaits(steps, time.Since(begun)):
			return r.finish(cluster)
		case step != nil && leased.Err() != nil:
			return errLeaseLost
		case step != nil && why == "":
			if shards := cluster.Pauses(step.Host.ID); len(shards) > 0 {
				r.say("%s is the only voter of %d shards: the API is unavailable while it restarts", step.Host.Name, len(shards))
			}
			if err := r.replace(ctx, *step); errors.Is(err, errRolledBack) {
				return fmt.Errorf("%w; no further host was upgraded", err)
			} else if err != nil {
				return err
			}
			held = waiting{}
			begun = time.Now()
			continue
		case step != nil:
			if err := held.note(r, step.Host.Name, why); err != nil {
				return err
			}
		}
		select {
		case <-ctx.Done():
			return errInterrupted
		case <-time.After(500 * time.Millisecond):
		}
	}
}

// How long a host may be unreachable before the upgrade skips it.
const (
	unreachableGrace = 15 * time.Second
	// reconnectGrace applies to a host that was alive at the beginning. A slow restart of another peer can make it look lost.
	reconnectGrace = 3 * time.Minute
)

// awaits reports whether an unreachable host is still worth waiting for.
func (r *rollingUpgrade) awaits(steps []upgrade.Step, waited time.Duration) bool {
	return slices.ContainsFunc(steps, func(s upgrade.Step) bool {
		if r.wasAlive[s.Host.ID] {
			return s.Act == upgrade.Absent && waited < reconnectGrace
		}
		return s.Act == upgrade.Absent && waited < unreachableGrace
	})
}

var errInterrupted = errors.New("interrupted: an upgrade that has begun on a host continues there; run the same command again for the other hosts")

var errRolledBack = errors.New("did not become healthy")

// waiting tracks one wait for a host's turn. It enforces the timeout, and prints each new reason once the wait has lasted three seconds.
type waiting struct {
	since      time.Time
	lastReason string
}

func (w *waiting) note(r *rollingUpgrade, host, why string) error {
	if w.since.IsZero() {
		w.since = time.Now()
	}
	waited := time.Since(w.since)
	if r.timeout > 0 && waited > r.timeout {
		return fmt.Errorf("%s has waited for its turn for %s: %s; run the same command again to continue", host, r.timeout, why)
	}
	if waited > 3*time.Second && why != w.lastReason {
		r.say("%s waits: %s", host, why)
		w.lastReason = why
	}
	return nil
}

// steps returns the steps that this command is responsible for: all of them, or only this host's with --here.
func (r *rollingUpgrade) steps(cluster upgrade.Cluster) []upgrade.Step {
	steps := upgrade.Steps(cluster.Hosts, r.programs)
	if r.only {
		steps = slices.DeleteFunc(steps, func(s upgrade.Step) bool { return !s.Host.Here })
	}
	return steps
}

// checkFeasible returns an error, before anything is changed, if the upgrade could not be completed.
func (r *rollingUpgrade) checkFeasible(cluster upgrade.Cluster) error {
	for _, step := range r.steps(cluster) {
		switch host := step.Host; step.Act {
		case upgrade.Lacking:
			return fmt.Errorf("%s is %s, and no file for that architecture was given: add one; nothing was changed", host.Name, host.Running.Arch)
		case upgrade.Replace:
			if step.Program.Formats == nil {
				continue // the host's peer checks the formats when it stages the binary
			}
			if err := step.Program.Formats.Follows(host.Running.Formats); err != nil {
				return fmt.Errorf("version %s cannot take over on %s: %w; nothing was changed", step.Program.Version, host.Name, err)
			}
		}
	}
	return nil
}

// restartTimeout is how long a host may take to restart, including a rollback.
const restartTimeout = 10 * time.Minute

// replace uploads the new binary to one host, and waits until the host runs it or has rolled back.
func (r *rollingUpgrade) replace(ctx context.Context, step upgrade.Step) error {
	begun := time.Now()
	host, next := step.Host, step.Program
	file, err := os.Open(next.Path)
	if err != nil {
		return err
	}
	defer file.Close()
	if err := r.client.ReplaceProgram(ctx, host.ID, adminapi.Next{Content: file, Size: next.Size, Digest: next.Digest}); err != nil {
		if ctx.Err() != nil {
			return errInterrupted
		}
		return fmt.Errorf("%s did not accept the binary, and keeps running the old version: %w", host.Name, err)
	}
	poll := sleep.Poll{Every: 200 * time.Millisecond, Timeout: restartTimeout - time.Since(begun)}
	err = sleep.Until(ctx, poll, func() (string, error) {
		asking, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		running, err := r.client.Program(asking, host.ID)
		switch {
		case err != nil || running.Last == nil || !running.Last.Ended || running.Last.Digest != next.Digest:
			return "the peer restarts", nil
		case running.Last.Error != "":
			return "", fmt.Errorf("%s %w with version %s: %s", host.Name, errRolledBack, next.Version, running.Last.Error)
		}
		r.say("%s: version %s replaced %s in %s", host.Name, next.Version, host.Version, time.Since(begun).Round(100*time.Millisecond))
		return "", nil
	})
	switch {
	case err == nil || errors.Is(err, errRolledBack):
		return err
	case errors.Is(err, sleep.ErrTimeout):
		return fmt.Errorf("%s has not come back for %s: its log has the reason, and the previous binary is beside the new one, as peer%s",
			host.Name, restartTimeout, upgrade.Previous)
	}
	return errInterrupted
}
