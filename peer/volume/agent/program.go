package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"shoal/runtime/containerd/embedded"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/device"
)

// helloTimeout limits how long a volume server may take to open the replicas that are in use.
const helloTimeout = 30 * time.Second

// connect dials the volume server, and returns the connection, the status of its replicas and its hello. It returns
// control.ErrNoProgram if no server is running.
func (h *Host) connect(ctx context.Context) (*control.Conn, map[string]control.Status, *control.Hello, error) {
	conn, err := h.Dial(ctx)
	if err != nil {
		return nil, nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, helloTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // unblocks Receive
	all := map[string]control.Status{}
	for {
		var r control.Report
		if _, err := conn.Receive(&r); err != nil {
			_ = conn.Close() // it has failed
			return nil, nil, nil, err
		}
		if r.Hello != nil {
			return conn, all, r.Hello, nil
		}
		if r.Status != nil {
			all[r.Volume] = *r.Status
		}
	}
}

// sweep removes the devices that no volume server serves, and kills the pods that use them.
func (h *Host) sweep(ctx context.Context) {
	loops := device.List(device.Prefix(h.StateDir))
	if len(loops) == 0 {
		return
	}
	conn, all, _, err := h.connect(ctx)
	if err == nil {
		_ = conn.Close() // Run opens its own connection
	} else if !errors.Is(err, control.ErrNoProgram) {
		h.Log.Warn("cannot query peer-volumes for the attached volumes", "error", err)
		return
	}
	var failed error
	for _, loop := range loops {
		if slices.ContainsFunc(slices.Collect(maps.Values(all)), func(s control.Status) bool { return s.Device == loop.Name }) {
			continue
		}
		h.Log.Warn("a volume's device was lost while the peer was down: restarting its pods", "device", loop.Name)
		mounts, err := loop.Sweep()
		failed = errors.Join(failed, err)
		pods, _ := fence.Dir(h.StateDir).Pods() // best effort: the entries that can be read
		for _, pod := range pods {
			if slices.ContainsFunc(mounts, func(path string) bool { return strings.Contains(path, pod.UID) }) {
				err := fence.Dir(h.StateDir).KillFrozen(pod, fence.VolumeLease)
				failed = errors.Join(failed, err, fence.Dir(h.StateDir).Unbar(pod.UID)) // it gets new mounts
			}
		}
	}
	if failed != nil {
		h.Log.Error("cannot clean up the device of a lost volume", "error", failed)
	}
}

// superviseServer stays connected to the volume server, and starts one when a replica needs it. It upgrades a server that runs
// another binary, once per peer process.
func (h *Host) superviseServer(ctx context.Context) {
	path := sync.OnceValues(h.binary)
	replaced := false
	for pause := time.Duration(0); ctx.Err() == nil; {
		begun := time.Now()
		conn, all, hello, err := h.connect(ctx)
		switch {
		case err == nil:
			h.adopt(conn, all)
			if own, err := path(); err == nil && own != hello.Program && !replaced {
				replaced = true
				h.Log.Info("upgrading peer-volumes", "old", filepath.Base(hello.Program), "new", filepath.Base(own))
				_ = conn.Send(control.Order{Become: own}) // fails only if the server has exited
			}
			h.listen(ctx, conn)
		case errors.Is(err, control.ErrNoProgram):
			h.adopt(nil, nil)
			select {
			case <-ctx.Done():
				return
			case <-h.serverNeeded:
			}
			if err := h.start(path); err != nil {
				h.Log.Error("cannot start peer-volumes", "error", err)
			}
		}
		if time.Since(begun) > time.Second {
			pause = 0
		}
		time.Sleep(pause)
		pause = min(2*pause+time.Millisecond, 500*time.Millisecond)
	}
}

func (h *Host) start(path func() (string, error)) error {
	binary, err := path()
	if err != nil {
		return err
	}
	return h.Start(binary, h.Cgroup)
}

// adopt takes over the state of a newly connected volume server. A nil conn means that no server is running.
func (h *Host) adopt(conn *control.Conn, all map[string]control.Status) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.server, h.noServer = conn, conn == nil
	h.endPing()
	select {
	case <-h.serverNeeded:
	default:
	}
	for name := range all {
		h.entry(name)
	}
	for name, l := range h.local {
		if before := l.status; before.Device != all[name].Device && len(before.Pods) > 0 {
			l.toEvict = append(l.toEvict, before.Pods...) // the attachment died with the supervisor
			go h.kill(before.Pods)
		}
		l.sent = nil
		l.note(all[name])
	}
	close(h.changed)
	h.changed = make(chan struct{})
	h.syncAll()
}

func (h *Host) kill(pods []control.Pod) {
	for _, pod := range pods {
		if listed, err := fence.Dir(h.StateDir).Pod(pod.UID); err == nil {
			_ = fence.Dir(h.StateDir).Expel(listed) // evict also deletes the pod
		}
	}
}

func (l *local) note(status control.Status) {
	if !slices.Equal(l.status.Killed, status.Killed) {
		l.toEvict = append(l.toEvict, status.Killed...)
	}
	l.status = status
}

// listen handles the volume server's reports until the connection fails or ctx is done.
func (h *Host) listen(ctx context.Context, conn *control.Conn) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // unblocks Receive
	for {
		var r control.Report
		if _, err := conn.Receive(&r); err != nil {
			break
		}
		switch {
		case r.Status != nil:
			h.noteHung(r.Volume, r.Status)
			h.mu.Lock()
			l := h.entry(r.Volume)
			grown := l.status.Device != "" && r.Status.Size > l.status.Size
			l.note(*r.Status)
			h.sync(r.Volume)
			h.mu.Unlock()
			if grown {
				h.api.Grown()
			}
		case r.IO != nil, r.IOReported != 0:
			h.noteIO(&r)
		case r.Ask != nil:
			go h.answer(ctx, conn, r.Volume, r.Ask)
		case r.Dial != 0:
			go h.dial(ctx, conn, r.Volume, r.Dial)
		}
	}
	_ = conn.Close() // it has failed
	h.mu.Lock()
	defer h.mu.Unlock()
	h.server = nil
}

// send sends an order to the volume server. The caller holds h.mu. If the send blocks for a second, the connection is closed, and
// superviseServer reconnects.
func (h *Host) send(order control.Order, files ...syscall.Conn) error {
	if h.server == nil {
		return control.ErrNoProgram
	}
	conn := h.server
	defer time.AfterFunc(time.Second, func() { _ = conn.Close() }).Stop() // unblocks Send
	return conn.Send(order, files...)
}

// endIfIdle makes the volume server exit if this node has no replicas left. The caller holds h.mu.
func (h *Host) endIfIdle() {
	if len(h.local) == 0 && h.Volumes.Known() {
		_ = h.send(control.Order{End: true}) // fails if no server is running
	}
}

// Order implements driver.Host.
func (h *Host) Order(ctx context.Context, order control.Order) error {
	return h.until(ctx, func() bool { return h.noServer || h.send(order) == nil })
}

// Await implements driver.Host.
func (h *Host) Await(ctx context.Context, volume string, is func(*control.Status) bool) (status control.Status, err error) {
	err = h.until(ctx, func() bool {
		status = control.Status{}
		if h.local[volume] != nil {
			status = h.local[volume].status
		}
		return (h.server != nil || h.noServer) && is(&status)
	})
	return status, err
}

// until blocks until done returns true or ctx is done. It calls done with h.mu held, at first and after every change.
func (h *Host) until(ctx context.Context, done func() bool) error {
	for {
		h.mu.Lock()
		is, changed := done(), h.changed
		h.mu.Unlock()
		if is {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("waiting for %s: %w", embedded.Volumes, ctx.Err())
		case <-changed:
		}
	}
}
