package setup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"shoal/cli/client/connect"
	"shoal/cli/client/setup/remote"
	"shoal/cli/client/stdio"
	"shoal/internal/rules/moves"
	"shoal/internal/sleep"
)

// rebootCommand is `peer node reboot`.
type rebootCommand struct {
	Hosts []string `arg:"" name:"host" help:"The hosts, in the order of their reboots."`
	Allow []string `enum:"outage,ignore-inhibitors" placeholder:"RISK" help:"outage: go on although a service stays down, or a disruption budget objects. ignore-inhibitors: reboot although a process holds an inhibitor lock."`
	outageFlags
	stdio.Consent
	SSHFlags
}

// Help implements kong.HelpProvider.
func (*rebootCommand) Help() string {
	return "Shows which services will pause. Then, for each host in turn: waits until the cluster can do without it, moves its pods, reboots it, " +
		"and waits until it and its services are ready. Stops at the first host that does not return.\n\n" +
		"\tpeer node reboot root@a root@b root@c"
}

const (
	bootIDPath = "/proc/sys/kernel/random/boot_id"
	// rebootFile is in the data directory of each host that a run has begun to reboot, until the run has finished with all hosts.
	rebootFile = "reboot.json"
	// resumeWindow is how long a run counts as interrupted. A later run reboots all hosts again.
	resumeWindow = 12 * time.Hour
)

// rebootRecord is the content of rebootFile.
type rebootRecord struct {
	// BootID is the one that the host had before.
	BootID string            `json:"bootID"`
	Time   time.Time         `json:"time"`
	Before []moves.Readiness `json:"before"`
}

// isDone reports whether an interrupted run has rebooted the host, which now has bootID.
func (r rebootRecord) isDone(bootID string, now time.Time) bool {
	return r.BootID != "" && r.BootID != bootID && now.Sub(r.Time) < resumeWindow
}

// reboot is one host's.
type reboot struct {
	evacuation
	bootID string
	record rebootRecord
	done   bool

	ignoreInhibitors bool
}

// Run reboots the hosts.
func (c *rebootCommand) Run(ctx context.Context, std stdio.Streams) error {
	r := &run{Command: &Command{Hosts: c.Hosts, Consent: c.Consent, SSHFlags: c.SSHFlags}, outageOptions: c.options(c.Allow), std: std}
	defer r.close()
	reboots, err := r.planReboots(ctx)
	if err == nil {
		err = r.approve(ctx, "Reboot?")
	}
	if err != nil {
		return r.unchanged(err)
	}
	for _, b := range reboots {
		b.ignoreInhibitors = slices.Contains(c.Allow, "ignore-inhibitors")
		if !b.done {
			err = r.reboot(ctx, b)
		}
		if err == nil {
			err = r.awaitServices(ctx, b)
		}
		if err != nil {
			return fmt.Errorf("%w\nNo further host was rebooted. Run the same command again to continue", b.host.failure(err))
		}
	}
	err = r.each(r.hosts, func(h *host) error {
		_, err := h.shell.Run(ctx, "rm -f "+h.dataFile(rebootFile))
		return err
	})
	if err == nil {
		r.print(r.std.Out, fmt.Sprintf("Rebooted hosts: %d.", len(reboots)))
	}
	return err
}

// dataFile is the shell word for a file in the host's data directory.
func (h *host) dataFile(name string) string {
	return `"${DESTDIR:-}"` + connect.Quote(h.config.dataDir+"/"+name)
}

func (h *host) bootID(ctx context.Context) (string, error) {
	out, err := h.shell.Run(ctx, `cat "${DESTDIR:-}"`+bootIDPath)
	return strings.TrimSpace(out), err
}

func (r *run) planReboots(ctx context.Context) (reboots []*reboot, err error) {
	if err := checkTimeout(r.timeout); err != nil {
		return nil, err
	}
	if err := r.open(ctx); err != nil {
		return nil, err
	}
	for _, h := range r.hosts {
		b, failure := r.checkReboot(ctx, h)
		if failure == nil && slices.ContainsFunc(reboots, func(other *reboot) bool { return other.bootID == b.bootID }) {
			failure = errors.New("it is named twice")
		}
		reboots = append(reboots, b)
		err = errors.Join(err, h.failure(failure))
	}
	if err != nil {
		return nil, err
	}
	for i, b := range reboots {
		h := r.hosts[i]
		if b.evacuation, err = r.evacuation(ctx, h); err != nil {
			return nil, h.failure(err)
		}
	}
	for _, b := range reboots {
		if b.done {
			at := b.record.Time.Local().Format(time.DateTime)
			r.print(r.std.Out, fmt.Sprintf("Skip %s: an unfinished run rebooted it at %s.", b.host.name(), at))
			continue
		}
		plan, failure := b.plan(ctx)
		if failure != nil {
			return nil, b.host.failure(failure)
		}
		err = errors.Join(err, r.show(b.host, "Reboot "+b.host.name()+":", plan))
	}
	return reboots, err
}

// checkReboot finds out whether a host can reboot, or has already.
func (r *run) checkReboot(ctx context.Context, h *host) (b *reboot, err error) {
	b = &reboot{}
	if b.bootID, err = h.bootID(ctx); err != nil {
		return b, err
	}
	own, _ := os.ReadFile(bootIDPath) // only Linux has one
	switch first := r.hosts[0]; {
	case strings.TrimSpace(string(own)) == b.bootID:
		return b, errors.New("this command runs on that host, and would end with it: run it on another machine")
	case !h.systemd:
		return b, errors.New("it does not run systemd")
	case h.clusterID != "" && first.clusterID != "" && h.clusterID != first.clusterID:
		return b, fmt.Errorf("it belongs to cluster %s, and %s to cluster %s", h.clusterID, first.target, first.clusterID)
	}
	out, err := h.shell.Run(ctx, "cat "+h.dataFile(rebootFile)+" 2>/dev/null || true")
	if err != nil {
		return b, err
	}
	b.done = json.Unmarshal([]byte(out), &b.record) == nil && b.record.isDone(b.bootID, time.Now())
	if b.done && h.running { // its peer may still be starting
		if err := r.await(ctx, h); err != nil {
			return b, err
		}
	}
	if err := h.checkMember(ctx); err != nil {
		return b, err
	}
	if _, err = h.shell.Run(ctx, "systemctl is-enabled --quiet peer"); errors.As(err, new(*remote.ScriptError)) {
		err = errors.New("its peer would not start at boot: run `systemctl enable peer` there")
	}
	return b, err
}

func (b *reboot) save(ctx context.Context) error {
	text, err := json.Marshal(b.record)
	if err != nil {
		return err
	}
	return b.host.write(ctx, b.host.dataFile(rebootFile), string(text))
}

// reboot returns when the host is back and its node is ready.
func (r *run) reboot(ctx context.Context, b *reboot) error {
	h := b.host
	if err := r.awaitInhibitors(ctx, b, r.timeout); err != nil {
		return err
	}
	plan, err := b.plan(ctx) // pods have moved here since the plan was shown
	if err != nil {
		return err
	}
	r.say(h, "moving its pods")
	if err := r.relay(ctx, b.controller, h, b.script("run")); err != nil {
		return err
	}
	b.record = rebootRecord{BootID: b.bootID, Time: time.Now(), Before: plan.Before}
	if err = b.save(ctx); err == nil {
		err = r.startReboot(ctx, b)
	}
	if err != nil {
		_, _ = b.controller.shell.Run(ctx, b.script("finish")) // otherwise the cordon expires
		return err
	}
	began := time.Now()
	if err := r.awaitBoot(ctx, b); err != nil {
		return err
	}
	r.say(h, "back after %s", time.Since(began).Round(time.Second))
	return r.await(ctx, h)
}

// startReboot fails only for an inhibitor lock, or if the host refuses. The shutdown may kill the command or the connection.
func (r *run) startReboot(ctx context.Context, b *reboot) error {
	if err := r.awaitInhibitors(ctx, b, min(r.timeout, lateInhibitorTimeout)); err != nil {
		return err
	}
	command := "systemctl reboot"
	if b.ignoreInhibitors {
		command += " -i"
	}
	r.say(b.host, "rebooting")
	_, err := b.host.shell.Run(ctx, command+` || [ "$(systemctl is-system-running)" = stopping ]`)
	if refusal, refused := errors.AsType[*remote.ScriptError](err); refused && refusal.Status == "1" {
		return fmt.Errorf("systemctl reboot: %w", err)
	}
	return context.Cause(ctx)
}

// awaitBoot connects to the host again, until it has another boot ID.
func (r *run) awaitBoot(ctx context.Context, b *reboot) error {
	h := b.host
	ssh := r.ssh(ctx)
	ssh.Notices = nil // each failed attempt would print one
	began := time.Now()
	told := began
	for attempt := 1; ; attempt++ {
		h.shell.Close()
		if err := sleep.For(ctx, reconnectPause(attempt)); err != nil {
			return err
		}
		shell, err := ssh.Open(ctx, h.target)
		if err == nil {
			h.shell = shell
			var id string
			if id, err = h.bootID(ctx); err == nil && id != b.bootID {
				return nil
			} else if err == nil {
				err = errors.New("it has not shut down")
			}
		}
		if time.Since(began) > r.timeout {
			return fmt.Errorf("it did not return within %s: %w", r.timeout, err)
		}
		if time.Since(told) > 30*time.Second {
			told = time.Now()
			r.say(h, "waiting: %v", err)
		}
	}
}

// awaitServices waits for the workloads that ran on the host. After a failure the record keeps them, so a repeated run waits again.
func (r *run) awaitServices(ctx context.Context, b *reboot) error {
	if r.allowOutage && b.done {
		b.record.Before = nil
	}
	before, err := json.Marshal(b.record.Before)
	if err != nil {
		return err
	}
	if err := r.relay(ctx, b.controller, b.host, "printf %s "+connect.Quote(string(before))+" | "+b.script("finish")); err != nil {
		return err
	}
	b.record.Before = nil
	if err := b.save(ctx); err != nil || r.allowOutage {
		return err
	}
	r.say(b.host, "its services are ready")
	return nil
}
