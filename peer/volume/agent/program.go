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

// helloLimit bounds how long a program may take to open the copies that are in use.
const helloLimit = 30 * time.Second

// connect returns a connection to the program, the status of its copies, and who it is. Error: control.ErrNoProgram.
func (h *Host) connect(ctx context.Context) (*control.Conn, map[string]control.Status, *control.Hello, error) {
	conn, err := h.Dial(ctx)
	if err != nil {
		return nil, nil, nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, helloLimit)
	defer cancel()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // by which Receive fails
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

// sweep takes devices away that nobody serves, and kills the pods that have them.
func (h *Host) sweep(ctx context.Context) {
	loops := device.List(device.Prefix(h.StateDir))
	if len(loops) == 0 {
		return
	}
	conn, all, _, err := h.connect(ctx)
	if err == nil {
		_ = conn.Close() // Run makes its own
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
		pods, _ := fence.Dir(h.StateDir).Pods() // those that can be read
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

// keepProgram stays connected to the program, and starts one whenever one is needed.
func (h *Host) keepProgram(ctx context.Context) {
	path := sync.OnceValues(h.binary)
	replaced := false
	for pause := time.Duration(0); ctx.Err() == nil; {
		begun := time.Now()
		conn, all, hello, err := h.connect(ctx)
		switch {
		case err == nil:
			h.adopt(conn, all, hello.CountsIO)
			if own, err := path(); err == nil && own != hello.Program && !replaced {
				replaced = true
				h.Log.Info("upgrading peer-volumes", "old", filepath.Base(hello.Program), "new", filepath.Base(own))
				_ = conn.Send(control.Order{Become: own}) // then it has ended anyway
			}
			h.listen(ctx, conn)
		case errors.Is(err, control.ErrNoProgram):
			h.adopt(nil, nil, false)
			select {
			case <-ctx.Done():
				return
			case <-h.needed:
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
	program, err := path()
	if err != nil {
		return err
	}
	return h.Start(program, h.Cgroup)
}

// adopt takes in what a program has, or that there is none.
func (h *Host) adopt(conn *control.Conn, all map[string]control.Status, countsIO bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.program, h.absent = conn, conn == nil
	h.countsIO = countsIO
	h.endPing()
	select {
	case <-h.needed:
	default:
	}
	for name := range all {
		h.entry(name)
	}
	for name, l := range h.local {
		if before := l.status; before.Device != all[name].Device && len(before.Pods) > 0 {
			l.doomed = append(l.doomed, before.Pods...) // it has died with its holder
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
			_ = fence.Dir(h.StateDir).Expel(listed) // it is deleted, too
		}
	}
}

func (l *local) note(status control.Status) {
	if !slices.Equal(l.status.Killed, status.Killed) {
		l.doomed = append(l.doomed, status.Killed...)
	}
	l.status = status
}

// listen takes in what the program says until it ends, or ctx does.
func (h *Host) listen(ctx context.Context, conn *control.Conn) {
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // by which Receive fails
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
	h.program = nil
}

// send gives the program an order. The caller has the lock. A program that does not read is connected to anew.
func (h *Host) send(order control.Order, files ...syscall.Conn) error {
	if h.program == nil {
		return control.ErrNoProgram
	}
	conn := h.program
	defer time.AfterFunc(time.Second, func() { _ = conn.Close() }).Stop() // by which Send fails
	return conn.Send(order, files...)
}

// endIfIdle ends a program that has no copy any more. The caller has the lock.
func (h *Host) endIfIdle() {
	if len(h.local) == 0 && h.Volumes.Known() {
		_ = h.send(control.Order{End: true}) // then there is none
	}
}

// Order implements driver.Host.
func (h *Host) Order(ctx context.Context, order control.Order) error {
	return h.until(ctx, func() bool { return h.absent || h.send(order) == nil })
}

// Await implements driver.Host.
func (h *Host) Await(ctx context.Context, volume string, is func(*control.Status) bool) (status control.Status, err error) {
	err = h.until(ctx, func() bool {
		if status = (control.Status{}); h.local[volume] != nil {
			status = h.local[volume].status
		}
		return (h.program != nil || h.absent) && is(&status)
	})
	return status, err
}

// until asks, with the lock, whenever something has changed.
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
