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
	"shoal/peer/ops/upgrade"
)

const (
	// guestsAtOnce is how many guests are upgraded in parallel. They have no vote, and their pods keep running.
	guestsAtOnce = 8
	// guestFailures is after how many failures no further guest is begun, unless more guests have succeeded.
	guestFailures = 3
	// guestTimeout bounds one guest's upload and restart.
	guestTimeout = 30 * time.Minute
)

// guestSteps asks the guests what they run. Guests stay out of the full peers' plan, so that no guest can hold up the upgrade of another host.
func (r *roll) guestSteps(ctx context.Context) []upgrade.Step {
	hosts := slices.Clone(r.guests)
	for begun := time.Now(); ; { // a guest behind NAT needs a moment after its relay has restarted
		r.askHosts(ctx, hosts)
		if !slices.ContainsFunc(hosts, unasked) || time.Since(begun) > blip || sleep.For(ctx, time.Second) != nil {
			break
		}
	}
	return upgrade.Steps(hosts, r.programs)
}

// upgradeGuests runs after all full peers, because a feeder also serves the guests of the release before its own.
func (r *roll) upgradeGuests(ctx context.Context, steps []upgrade.Step, replace func(context.Context, upgrade.Step) error) error {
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
		if failed.Add(1); errors.Is(limited.Err(), context.DeadlineExceeded) {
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
	switch slices.Sort(left); {
	case ctx.Err() != nil:
		return errInterrupted
	case len(left) > 0:
		return fmt.Errorf("not upgraded: %s", strings.Join(left, ", "))
	}
	r.say("All %d guests run the new binary.", len(steps))
	return nil
}
