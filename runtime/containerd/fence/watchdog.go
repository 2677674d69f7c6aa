//go:build linux

package fence

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"shoal/internal/boottime"
)

// Watchdog fences the listed pods that are not exempt while the heartbeat is overdue, including containers that start meanwhile. It freezes the
// pods that are marked freezable, and kills the others. It never releases the node lease's hold on a live pod: only the peer can verify that the pod
// was not replaced.
type Watchdog struct {
	Dir         Dir
	KillAfter   time.Duration // 0 = the constant
	FreezeLimit time.Duration // 0 = the constant
	Logger      *slog.Logger  // nil = slog.Default()

	seen sight
	told map[string]bool // pods whose killing was logged during this silence; nil while there is none
}

// Run checks the heartbeat until ctx ends. It fails only when there is no clock.
func (w *Watchdog) Run(ctx context.Context) error { return w.run(ctx, boottime.Now) }

func (w *Watchdog) run(ctx context.Context, clock func() (time.Duration, error)) error {
	if w.KillAfter == 0 {
		w.KillAfter = KillAfter
	}
	if w.FreezeLimit == 0 {
		w.FreezeLimit = FreezeLimit
	}
	if w.Logger == nil {
		w.Logger = slog.Default()
	}
	for {
		now, err := clock()
		if err != nil {
			return err
		}
		w.look(now)
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(w.seen.pause(now, w.KillAfter)):
		}
	}
}

// look reads the heartbeat and acts on it. An unreadable heartbeat ages like an unchanged one.
func (w *Watchdog) look(now time.Duration) {
	if text, found, err := w.Dir.read(); err == nil {
		w.seen = w.seen.next(now, text, found)
	}
	w.endOverdueBackup(now)
	if !w.seen.overdue(now, w.KillAfter) {
		if w.told != nil {
			w.Logger.Info("the peer renews its lease again")
		}
		w.told = nil
		return
	}
	pods, err := w.Dir.Pods()
	pods = slices.DeleteFunc(pods, func(pod Pod) bool { return w.Dir.IsExempt(pod.UID) })
	if w.told == nil {
		w.told = map[string]bool{}
		w.Logger.Warn("the node lease has expired: fencing the singleton pods that are not exempt", "listed", len(pods), "error", err)
	}
	for _, pod := range pods {
		if !w.freeze(pod) {
			w.kill(pod)
		}
	}
}

// freeze reports whether the pod is frozen or has no process. If not, the pod has to be killed.
func (w *Watchdog) freeze(pod Pod) bool {
	age, held := w.Dir.HeldFor(pod.UID, NodeLease)
	if !w.Dir.IsFreezable(pod.UID) || held && age >= w.FreezeLimit {
		return false
	}
	if pids, err := pod.Processes(); err == nil && len(pids) == 0 {
		return true
	}
	err := w.Dir.Freeze(pod, NodeLease)
	if err != nil {
		w.Logger.Error("cannot freeze pod", "pod", pod.UID, "error", err)
	} else if !held {
		w.Logger.Warn("pod frozen because the peer stopped renewing its lease", "pod", pod.UID)
	}
	return err == nil
}

func (w *Watchdog) kill(pod Pod) {
	killed, err := pod.Kill()
	if _, held := w.Dir.HeldFor(pod.UID, NodeLease); held && err == nil {
		err = w.Dir.Thaw(pod, NodeLease)
	}
	if (killed > 0 || err != nil) && !w.told[pod.UID] {
		w.told[pod.UID] = true
		w.Logger.Warn("pod killed because the peer stopped renewing its lease", "pod", pod.UID, "processes", killed, "error", err)
	}
}
