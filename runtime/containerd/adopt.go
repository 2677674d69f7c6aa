//go:build linux

package containerd

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"path"
	"strings"
	"sync"
	"time"

	tasksapi "github.com/containerd/containerd/api/services/tasks/v1"
	tasktypes "github.com/containerd/containerd/api/types/task"
	"github.com/containerd/containerd/v2/core/snapshots"
	"github.com/containerd/errdefs"
	"github.com/containerd/errdefs/pkg/errgrpc"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/util/wait"

	"shoal/runtime/containerd/exitrecord"
	"shoal/runtime/containerd/failure"
	"shoal/runtime/engine"
)

// lostStatus is the exit code of a container whose real status is unknown because its shim was killed. It is that of SIGKILL, as
// containerd reports it too.
const lostStatus = 128 + uint32(unix.SIGKILL)

// adopt loads the containers and sandboxes that an earlier engine left in the same directories, and then removes orphans.
func (e *Engine) adopt(ctx context.Context) error {
	entries, err := os.ReadDir(e.containerDir(""))
	if err != nil {
		return err
	}
	for _, entry := range entries {
		c, err := loadContainer(e.containerDir(entry.Name()))
		if errors.Is(err, fs.ErrNotExist) {
			continue // the sweep removes it
		}
		if err != nil {
			return err
		}
		e.addContainer(c)
	}
	if err := e.refresh(ctx); err != nil {
		return err
	}
	e.adoptContainers(ctx)
	e.adoptPiped()
	// Sweep containers before sandboxes, whose shims are needed to stop the containers.
	if err := e.sweepContainers(ctx); err != nil {
		return err
	}
	if err := e.removeDecoys(); err != nil {
		return err
	}
	if err := e.loadSandboxes(ctx); err != nil {
		return err
	}
	return e.sweep(ctx)
}

// adoptContainers is the counterpart of refresh for the containers of shared shims.
func (e *Engine) adoptContainers(ctx context.Context) {
	_, containers := e.all()
	var all sync.WaitGroup
	for _, c := range containers {
		if c.Shim != "" {
			all.Go(func() {
				if !e.finishRecorded(c) {
					e.adoptShared(ctx, c)
				}
			})
		}
	}
	all.Wait()
}

// refresh reconciles the containers in the table with containerd's tasks and the exit records.
func (x *exits) refresh(ctx context.Context) error {
	response, err := x.tasks.List(ctx, &tasksapi.ListTasksRequest{})
	if err != nil {
		return failure.Engine(errgrpc.ToNative(err))
	}
	tasks := map[string]*tasktypes.Process{}
	for _, task := range response.Tasks {
		tasks[task.ID] = task
	}
	_, known := x.table.all()
	for _, c := range known {
		if c.Shim == "" {
			x.reconcile(ctx, c, tasks[c.ID])
		}
	}
	return nil
}

// reconcile updates one container from its task, which is nil if containerd listed none. The list may be older than the container's
// start, so a missing or stopped task is confirmed with containerd first.
func (x *exits) reconcile(ctx context.Context, c *container, task *tasktypes.Process) {
	if c.is(engine.StatusExited) {
		return
	}
	switch {
	case x.finishRecorded(c):
	case task == nil && c.wasStarted(), task != nil && task.Status == tasktypes.Status_STOPPED:
		x.confirmExit(ctx, c)
	case task != nil && task.Status != tasktypes.Status_CREATED:
		c.setAdopted(int(task.Pid))
	}
}

// finishRecorded reports whether the container has an exit record, and applies it.
func (x *exits) finishRecorded(c *container) bool {
	end, err := exitrecord.Read(c.file(exitFile))
	if err != nil {
		return false
	}
	c.mu.Lock()
	if c.started.IsZero() {
		c.started = end.ExitedAt
	}
	c.mu.Unlock()
	x.finish(c, end)
	return true
}

// confirmExit queries containerd about a container that seems to have exited without an exit record. It holds c.opMu, so no start is
// in progress.
func (x *exits) confirmExit(ctx context.Context, c *container) {
	c.opMu.Lock()
	defer c.opMu.Unlock()
	if c.is(engine.StatusExited) {
		return
	}
	response, err := x.tasks.Get(ctx, &tasksapi.GetRequest{ContainerID: c.ID})
	switch err := errgrpc.ToNative(err); {
	case errdefs.IsNotFound(err):
		x.finish(c, lostExit(c))
	case err != nil:
		x.logger.Warn("containerd does not report whether a container is running", "container", c.ID, "error", err)
	case response.Process.Status == tasktypes.Status_STOPPED:
		task := response.Process
		x.finish(c, x.recordedEnd(c, exitrecord.Record{ID: c.ID, PID: task.Pid, Status: task.ExitStatus, ExitedAt: task.ExitedAt.AsTime()}))
	}
}

func (c *container) wasStarted() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.started.IsZero()
}

// sweep removes containers without a sandbox, and unused image mounts and cgroups. A peer that is killed during an operation leaves
// these behind.
func (e *Engine) sweep(ctx context.Context) error {
	_, containers := e.all()
	for _, c := range containers {
		if e.sandbox(c.PodUID) == nil {
			e.logger.Info("container without a sandbox, removing it", "container", c.ID, "pod", c.PodUID)
			if err := e.Remove(ctx, c.ID); err != nil {
				return err
			}
		}
	}
	if err := e.sweepImages(ctx); err != nil {
		return err
	}
	e.weigh()
	return e.sweepCgroups(e.cgroups.root)
}

// sweepContainers removes the records, snapshots and directories of containers that are not in the table, such as all containers
// from before a reboot.
func (e *Engine) sweepContainers(ctx context.Context) error {
	var orphans []string
	for _, dir := range []string{e.containerDir(""), e.bundleDir("")} {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, entry := range entries {
			orphans = append(orphans, entry.Name())
		}
	}
	records, err := e.records.List(ctx)
	if err != nil {
		return failure.Engine(err)
	}
	for _, record := range records {
		orphans = append(orphans, record.ID)
	}
	err = e.snapshots.Walk(ctx, func(_ context.Context, info snapshots.Info) error {
		if info.Kind == snapshots.KindActive && info.Labels[labelRoot] != "" {
			orphans = append(orphans, info.Name)
		}
		return nil
	})
	if err != nil {
		return failure.Engine(err)
	}
	swept := map[string]bool{}
	for _, id := range orphans {
		if e.container(id) != nil || swept[id] {
			continue
		}
		swept[id] = true
		e.logger.Info("container without a record, removing it", "container", id)
		c := newContainer(record{ID: id}, e.containerDir(id))
		if err := errors.Join(e.deleteShared(ctx, id, e.shimNames()...), e.sweepTask(ctx, c)); err != nil {
			return err
		}
		if err := e.discard(ctx, c); err != nil {
			return err
		}
	}
	return nil
}

// sweepTask kills and deletes a task that may exist.
func (r *runner) sweepTask(ctx context.Context, c *container) error {
	if err := r.signal(ctx, c, unix.SIGKILL); err != nil {
		return err
	}
	var last error
	err := wait.PollUntilContextTimeout(ctx, 10*time.Millisecond, shimCallLimit, true, func(ctx context.Context) (bool, error) {
		last = r.deleteTask(ctx, c)
		return last == nil, nil
	})
	if err != nil {
		return cmp.Or(last, err)
	}
	return nil
}

// sweepCgroups removes the cgroups of pods that have no sandbox, and kills their remaining processes.
func (rs *resources) sweepCgroups(at string) error {
	names, err := rs.cgroups.children(at)
	if err != nil {
		return err
	}
	sandboxes, _ := rs.table.all()
	used := func(cgroup string) bool {
		for _, s := range sandboxes {
			if s.Cgroup == cgroup || strings.HasPrefix(s.Cgroup, cgroup+"/") || strings.HasPrefix(cgroup, s.Cgroup+"/") {
				return true
			}
		}
		return false
	}
	for _, name := range names {
		cgroup := path.Join(at, name)
		if used(cgroup) {
			continue
		}
		if err := rs.cgroups.killAll(cgroup); err != nil {
			return err
		}
		if err := rs.cgroups.remove(cgroup); err != nil {
			return err
		}
	}
	return nil
}

// Teardown removes all pods, their cgroups and the engine's files in the state directory, and closes the engine. Images stay. It is
// for a peer that leaves the cluster permanently.
func (e *Engine) Teardown(ctx context.Context) error {
	sandboxes, _ := e.all()
	var failed []error
	for _, s := range sandboxes {
		failed = append(failed, e.RemoveSandbox(ctx, s.PodUID))
	}
	failed = append(failed, e.cgroups.removeRoot(), e.Close())
	if err := errors.Join(failed...); err != nil {
		return err
	}
	for _, name := range []string{"p", "k", "b", "h", "s", "r", "fence", "exempt", "freezable", "frozen", "heartbeat"} {
		failed = append(failed, os.RemoveAll(path.Join(e.config.StateDir, name)))
	}
	return errors.Join(failed...)
}
