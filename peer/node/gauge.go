package node

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/imagename"
	"shoal/runtime/engine"
	"shoal/runtime/stats"
)

const (
	// measureTimeout bounds a whole measurement.
	measureTimeout = 5 * time.Second
	// hungCall is the duration from which a failed call of the runtime means that the runtime hangs, and not that it is down.
	hungCall = time.Second
	// maxNodeImages bounds the list in the Node object, as the kubelet does.
	maxNodeImages = 50
)

// measuredHost is *stats.Host.
type measuredHost interface {
	Pressure(ctx context.Context) (stats.Pressure, error)
	Images(ctx context.Context, most int) ([]corev1.ContainerImage, imagename.Volumes, error)
	SystemInfo(ctx context.Context) corev1.NodeSystemInfo
}

// measurement is the part of a Node that the host can fail to tell.
type measurement struct {
	pressure stats.Pressure
	images   []corev1.ContainerImage
	system   corev1.NodeSystemInfo
	ports    string
	// imageVolumes is nil if the runtime has not listed its images.
	imageVolumes imagename.Volumes
}

// gauge measures the host for the Node. What cannot be measured keeps its last value, so that an unhealthy host still updates its Node. The health
// record names the cause.
type gauge struct {
	host  measuredHost
	ports func(now time.Time) (string, error)
	log   *slog.Logger

	last      *measurement
	failing   bool
	hungSince atomic.Pointer[time.Time]
}

// measure fails only before the first success. Calls must not overlap.
func (g *gauge) measure(ctx context.Context) (measurement, error) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	next, err := g.read(ctx)
	switch {
	case err == nil:
		g.last = &next
	case g.last == nil:
		return next, err
	case !g.failing && !errors.Is(err, context.Canceled):
		g.log.Warn("cannot measure the host, so its Node keeps the last values", "error", err)
	}
	g.failing = err != nil
	return *g.last, nil
}

func (g *gauge) read(ctx context.Context) (m measurement, err error) {
	begun := time.Now()
	if m.pressure, err = g.host.Pressure(ctx); err != nil {
		return m, err
	}
	if m.ports, err = g.ports(time.Now()); err != nil {
		return m, err
	}
	m.system = g.host.SystemInfo(ctx)
	m.images, m.imageVolumes, err = g.host.Images(ctx, maxNodeImages)
	// An overloaded runtime times out too, and a node that is not ready loses its pods. So a timeout goes to the health record instead.
	if (m.pressure.Runtime != nil || err != nil) && time.Since(begun) >= hungCall && g.last != nil {
		g.hungSince.CompareAndSwap(nil, &begun)
		m.pressure.Runtime = g.last.pressure.Runtime
		m.system = g.last.system
		m.images = g.last.images
		return m, nil
	}
	g.hungSince.Store(nil)
	if m.pressure.Runtime != nil || errors.Is(err, engine.ErrUnavailable) {
		return m, nil
	}
	return m, err
}

// Unresponsive implements probes.Helper, for a runtime that this peer does not supervise. One timeout does not count.
func (g *gauge) Unresponsive() time.Duration {
	if since := g.hungSince.Load(); since != nil && time.Since(*since) > measureTimeout+statusInterval {
		return time.Since(*since)
	}
	return 0
}

// BootID is the one that the node reports.
func (n *Node) BootID() string { return n.status.host.BootID() }
