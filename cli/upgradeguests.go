package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/internal/sleep"
	"shoal/peer/maintenance/upgrade"
)

const (
	// guestsAtOnce is how many guests are upgraded in parallel. They have no vote, and their pods keep running.
	guestsAtOnce = 8
	// guestFailures is the number of failures after which no further guest is upgraded, unless at least as many have succeeded.
	guestFailures = 3
	// guestTimeout bounds one guest's upload and restart.
	guestTimeout = 30 * time.Minute
)

// guestSteps asks the guests for their binaries, and plans their upgrade. Guests stay out of the full peers' plan, so that no guest
// can hold up the upgrade of another host.
func (r *rollingUpgrade) guestSteps(ctx context.Context) []upgrade.Step {
	hosts := slices.Clone(r.guests)
	// A guest looks lost for a while after its feeder or its relay has restarted. A peer that has just started may not list it at all.
	for begun := time.Now(); len(hosts) > 0; {
		if status, err := r.client.Status(ctx); err == nil {
			hosts = withCurrent(hosts, guestsOf(status))
		}
		r.askHosts(ctx, hosts)
		if !r.awaits(upgrade.Steps(hosts, r.programs), time.Since(begun)) || sleep.For(ctx, time.Second) != nil {
			break
		}
	}
	return upgrade.Steps(hosts, r.programs)
}

// withCurrent updates the hosts that have not responded yet, and adds those that are new.
func withCurrent(hosts, current []upgrade.Host) []upgrade.Host {
	for _, host := range current {
		switch i := slices.IndexFunc(hosts, func(h upgrade.Host) bool { return h.ID == host.ID }); {
		case i < 0:
			hosts = append(hosts, host)
		case hosts[i].Running == nil:
			hosts[i] = host
		}
	}
	return hosts
}

// upgradeGuests runs after all full peers, because a feeder also serves the guests of the release before its own.
func (r *rollingUpgrade) upgradeGuests(ctx context.Context, steps []upgrade.Step, replace func(context.Context, upgrade.Step) error) error {
	var mu sync.Mutex
	var left []string
	var failed, succeeded atomic.Int32
	run := func(step upgrade.Step) error {
		switch {
		case step.Act == upgrade.Done || ctx.Err() != nil:
			return nil
		case step.Act != upgrade.Replace:
			return errors.New(r.describe(step))
		case failed.Load() >= guestFailures && failed.Load() > succeeded.Load():
			return errors.New("nothing: the upgrade has failed on too many guests")
		}
		limited, cancel := context.WithTimeout(ctx, guestTimeout)
		defer cancel()
		err := replace(limited, step)
		if err == nil {
			succeeded.Add(1)
			return nil
		}
		failed.Add(1)
		if errors.Is(limited.Err(), context.DeadlineExceeded) {
			return fmt.Errorf("it has not finished within %s", guestTimeout)
		}
		return err
	}
	var group errgroup.Group
	group.SetLimit(guestsAtOnce)
	for _, step := range steps {
		group.Go(func() error {
			if err := run(step); err != nil {
				r.say("%s (version %s): %s", step.Host.Name, step.Host.Version, err)
				mu.Lock()
				defer mu.Unlock()
				left = append(left, step.Host.Name)
			}
			return nil
		})
	}
	_ = group.Wait() // failures are in left
	slices.Sort(left)
	switch {
	case ctx.Err() != nil:
		return errInterrupted
	case len(left) > 0:
		return fmt.Errorf("not upgraded: %s", strings.Join(left, ", "))
	}
	r.say("All %d guests run the new binary.", len(steps))
	return nil
}
