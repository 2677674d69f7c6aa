// Package podstest has in-memory implementations of pods.Agent's dependencies for tests and simulation: an Engine, a Network and Volumes. They keep
// the interfaces' contracts and use only package time, so they run under testing/synctest.
package podstest

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shoal/runtime/engine"
)

// Program is how a modelled container behaves.
type Program struct {
	RunFor     time.Duration // 0: until it is stopped
	ExitCode   int
	OOM        bool
	StopDelay  time.Duration // after the stop signal; longer than the grace period: it is killed
	StartErr   string        // not empty: it does not start
	CreateErr  error
	Message    string // written to the termination message file when it ends
	Exec       func(command []string, stdio engine.Stdio) (int, error)
	StopStatus int // exit code after the stop signal
}

// Engine is a modelled container runtime.
type Engine struct {
	// Program says how a container behaves; nil runs everything until it is stopped.
	Program func(spec engine.ContainerSpec) Program
	// Dial serves DialPod; nil refuses.
	Dial func(ctx context.Context, podUID, network, address string) (net.Conn, error)
	// Latency of every verb.
	Latency time.Duration
	// Removal is how much longer the removal of a sandbox takes.
	Removal time.Duration
	// Memory is the result of MemoryRoom, and PIDs that of PIDLimit.
	Memory engine.MemoryRoom
	PIDs   engine.PIDLimit
	// ResizeErr fails every Resize.
	ResizeErr error
	// Private holds the credential that the registry wants for a reference.
	Private map[string]engine.Auth
	// PullErr fails pulls of a reference when it returns an error.
	PullErr func(ref string) error
	// FreezeErr fails every Freeze.
	FreezeErr error
	// Declared are the volumes of every image.
	Declared []string
	// OOMKills is the counter of every container.
	OOMKills atomic.Uint64

	mu         sync.Mutex
	events     chan engine.Event
	sandboxes  map[string]engine.Sandbox
	specs      map[string]engine.SandboxSpec
	containers map[string]*container
	images     map[string]engine.Image
	mounted    map[string]bool // images that are volumes, by directory
	dead       map[string]bool // sandboxes, by pod UID
	calls      []string
	down       bool

	frozen       map[string]*freeze // by pod UID
	freezable    map[string]bool
	otherFreezes []engine.Frozen
}

type container struct {
	spec    engine.ContainerSpec
	state   engine.ContainerState
	program Program
	done    chan struct{}
	timer   *time.Timer
	due     bool // Program.RunFor has passed
}

var _ engine.Engine = (*Engine)(nil)

// NewEngine returns an Engine that holds images by the given references.
func NewEngine(images ...string) *Engine {
	e := &Engine{events: make(chan engine.Event, 1024), sandboxes: map[string]engine.Sandbox{}, containers: map[string]*container{},
		images: map[string]engine.Image{}, frozen: map[string]*freeze{}, freezable: map[string]bool{}}
	for _, ref := range images {
		e.images[ref] = imageOf(ref)
	}
	return e
}

// enter records a call and waits the latency. Its error is that of an Engine that is unavailable.
func (e *Engine) enter(ctx context.Context, call string) error {
	e.mu.Lock()
	e.calls = append(e.calls, call)
	down, latency := e.down, e.Latency
	e.mu.Unlock()
	if latency > 0 {
		select {
		case <-time.After(latency):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if down {
		return engine.ErrUnavailable
	}
	return ctx.Err()
}

// exit ends a container; e.mu is held.
func (e *Engine) exit(c *container, code int, quiet bool) {
	if c.state.Status == engine.StatusExited {
		return
	}
	if c.timer != nil {
		c.timer.Stop()
	}
	c.state.Status, c.state.ExitCode, c.state.FinishedAt, c.state.PID = engine.StatusExited, code, time.Now(), 0
	c.state.OOMKilled = c.program.OOM && code == 137
	writeMessage(c)
	close(c.done)
	if !quiet {
		e.events <- engine.Event{Kind: engine.EventExited, State: c.state}
	}
}

// Events implements engine.Engine.
func (e *Engine) Events() <-chan engine.Event { return e.events }

// List implements engine.Engine.
func (e *Engine) List(ctx context.Context) (engine.Inventory, error) {
	if err := e.enter(ctx, "list"); err != nil {
		return engine.Inventory{}, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	var out engine.Inventory
	for _, id := range slices.Sorted(maps.Keys(e.sandboxes)) {
		out.Sandboxes = append(out.Sandboxes, e.sandboxes[id])
	}
	for _, id := range slices.Sorted(maps.Keys(e.containers)) {
		out.Containers = append(out.Containers, e.containers[id].state)
	}
	return out, nil
}

// CreateSandbox implements engine.Sandboxes.
func (e *Engine) CreateSandbox(ctx context.Context, spec engine.SandboxSpec) (engine.Sandbox, error) {
	if err := e.enter(ctx, "create-sandbox "+spec.Name); err != nil {
		return engine.Sandbox{}, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if s, have := e.sandboxes[spec.PodUID]; have {
		return s, nil
	}
	s := engine.Sandbox{PodUID: spec.PodUID, Namespace: spec.Namespace, Name: spec.Name, Labels: spec.Labels, CreatedAt: time.Now()}
	if !spec.HostNetwork {
		s.NetNS = "/modelled/" + spec.PodUID
	}
	e.sandboxes[spec.PodUID] = s
	if e.specs == nil {
		e.specs = map[string]engine.SandboxSpec{}
	}
	e.specs[spec.PodUID] = spec
	return s, nil
}

// RemoveSandbox implements engine.Sandboxes.
func (e *Engine) RemoveSandbox(ctx context.Context, podUID string) error {
	if err := e.enter(ctx, "remove-sandbox "+podUID); err != nil {
		return err
	}
	time.Sleep(e.Removal)
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, c := range e.containers {
		if c.spec.PodUID == podUID {
			if c.state.Status != engine.StatusExited {
				e.exit(c, 137, true)
			}
			delete(e.containers, id)
		}
	}
	delete(e.sandboxes, podUID)
	delete(e.dead, podUID)
	delete(e.specs, podUID)
	delete(e.freezable, podUID)
	e.thaw(podUID)
	return nil
}

// Create implements engine.Containers.
func (e *Engine) Create(ctx context.Context, spec engine.ContainerSpec) (engine.ContainerState, error) {
	if err := e.enter(ctx, fmt.Sprintf("create %s/%s#%d", spec.PodName, spec.Name, spec.Attempt)); err != nil {
		return engine.ContainerState{}, err
	}
	program := Program{}
	if e.Program != nil {
		program = e.Program(spec)
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, have := e.sandboxes[spec.PodUID]; !have {
		return engine.ContainerState{}, fmt.Errorf("sandbox of %s: %w", spec.PodName, engine.ErrNotFound)
	}
	if e.dead[spec.PodUID] {
		return engine.ContainerState{}, engine.ErrSandboxDead
	}
	if _, have := e.images[spec.Image]; !have {
		return engine.ContainerState{}, fmt.Errorf("%s: %w", spec.Image, engine.ErrImageNotFound)
	}
	if program.CreateErr != nil {
		return engine.ContainerState{}, program.CreateErr
	}
	id := digest(fmt.Sprintf("%s/%s/%d", spec.PodUID, spec.Name, spec.Attempt))
	if c, have := e.containers[id]; have {
		return c.state, nil
	}
	c := &container{spec: spec, program: program, done: make(chan struct{}), state: engine.ContainerState{
		ID: id, PodUID: spec.PodUID, Name: spec.Name, Attempt: spec.Attempt, Labels: spec.Labels, Image: spec.Image, ImageID: spec.ImageID,
		Status: engine.StatusCreated, CreatedAt: time.Now(), LogPath: spec.LogPath,
	}}
	e.containers[id] = c
	return c.state, nil
}

// Start implements engine.Containers.
func (e *Engine) Start(ctx context.Context, id string) (engine.ContainerState, error) {
	if err := e.enter(ctx, "start "+id[:8]); err != nil {
		return engine.ContainerState{}, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	c, have := e.containers[id]
	if !have {
		return engine.ContainerState{}, engine.ErrNotFound
	}
	if c.state.Status != engine.StatusCreated {
		return c.state, nil
	}
	for _, other := range e.containers {
		if other != c && other.spec.PodUID == c.spec.PodUID && other.spec.Name == c.spec.Name && other.state.Status == engine.StatusRunning {
			panic("podstest: a second " + c.spec.Name + " started while the first runs")
		}
	}
	c.state.StartedAt = time.Now()
	if c.program.StartErr != "" {
		c.state.Message = c.program.StartErr
		e.exit(c, 128, true)
		return c.state, fmt.Errorf("%s: %w", c.program.StartErr, engine.ErrStart)
	}
	c.state.Status, c.state.PID = engine.StatusRunning, 1000+len(e.calls)
	if c.program.RunFor > 0 {
		c.timer = time.AfterFunc(c.program.RunFor, func() {
			e.mu.Lock()
			defer e.mu.Unlock()
			e.finish(c)
		})
	}
	return c.state, nil
}

// Stop implements engine.Containers.
func (e *Engine) Stop(ctx context.Context, id string, grace time.Duration) (engine.ContainerState, error) {
	if err := e.enter(ctx, fmt.Sprintf("stop %s %s", id[:8], grace.Truncate(time.Second))); err != nil {
		return engine.ContainerState{}, err
	}
	e.mu.Lock()
	c, have := e.containers[id]
	if !have {
		e.mu.Unlock()
		return engine.ContainerState{}, engine.ErrNotFound
	}
	wait, code := c.program.StopDelay, c.program.StopStatus
	if wait > grace || c.state.Status == engine.StatusCreated {
		wait, code = min(wait, grace), 137
	}
	done := c.done
	var thawed chan struct{}
	if f := e.frozen[c.spec.PodUID]; f != nil { // the signal stays pending
		wait = grace
		code = 137
		thawed = f.thawed
	}
	e.mu.Unlock()
	if wait > 0 {
		select {
		case <-time.After(wait):
		case <-done:
		case <-thawed:
			return e.Stop(ctx, id, grace)
		case <-ctx.Done():
			return engine.ContainerState{}, ctx.Err()
		}
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	e.exit(c, code, false)
	return c.state, nil
}

// Kill implements engine.Containers.
func (e *Engine) Kill(ctx context.Context, id string) (engine.ContainerState, error) {
	if err := e.enter(ctx, "kill "+id[:8]); err != nil {
		return engine.ContainerState{}, err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	c, have := e.containers[id]
	if !have {
		return engine.ContainerState{}, engine.ErrNotFound
	}
	e.exit(c, 137, false)
	return c.state, nil
}

// Remove implements engine.Containers.
func (e *Engine) Remove(ctx context.Context, id string) error {
	if err := e.enter(ctx, "remove "+id[:8]); err != nil {
		return err
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if c, have := e.containers[id]; have {
		e.exit(c, 137, true)
		delete(e.containers, id)
	}
	return nil
}

// Resize implements engine.Sandboxes.
func (e *Engine) Resize(ctx context.Context, podUID string, pod engine.Resources, containers map[string]engine.Resources) error {
	if err := e.enter(ctx, fmt.Sprintf("resize %s cpu=%d memory=%d", podUID, pod.CPUShares, pod.Memory)); err != nil {
		return err
	}
	if e.ResizeErr != nil {
		return e.ResizeErr
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	for id, r := range containers {
		c, have := e.containers[id]
		if !have {
			return engine.ErrNotFound
		}
		c.spec.Resources = r
	}
	return nil
}

// Resources returns the resources of a running container.
func (e *Engine) Resources(pod, container string) engine.Resources {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, c := range e.containers {
		if c.spec.PodName == pod && c.spec.Name == container && c.state.Status == engine.StatusRunning {
			return c.spec.Resources
		}
	}
	return engine.Resources{}
}

// Info implements engine.Engine.
func (e *Engine) Info(ctx context.Context) (engine.Info, error) {
	if err := e.enter(ctx, "info"); err != nil {
		return engine.Info{}, err
	}
	return engine.Info{Name: "modelled", Version: "1", ImageRoot: "/"}, nil
}

// MemoryRoom implements engine.Engine.
func (e *Engine) MemoryRoom() (engine.MemoryRoom, error) { return e.Memory, nil }

// PIDLimit implements engine.Engine.
func (e *Engine) PIDLimit() engine.PIDLimit { return e.PIDs }
