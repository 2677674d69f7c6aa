package node

import (
	"context"
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/imagename"
	"shoal/runtime/engine"
	"shoal/runtime/stats"
)

// ailingHost fails to read /proc with one error, and has a runtime that hangs or fails with another.
type ailingHost struct {
	proc, runtime error
	hangs         bool
}

func (h *ailingHost) call(ctx context.Context) error {
	if h.hangs {
		<-ctx.Done()
		return ctx.Err()
	}
	return h.runtime
}

func (h *ailingHost) Pressure(ctx context.Context) (stats.Pressure, error) {
	return stats.Pressure{Runtime: h.call(ctx)}, h.proc
}

func (h *ailingHost) Images(ctx context.Context, _ int) ([]corev1.ContainerImage, imagename.Volumes, error) {
	if err := h.call(ctx); err != nil {
		return nil, nil, err
	}
	return make([]corev1.ContainerImage, 1), nil, nil
}

func (*ailingHost) SystemInfo(context.Context) corev1.NodeSystemInfo { return corev1.NodeSystemInfo{} }

func TestGaugeOutlastsAnUnhealthyHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		host := &ailingHost{proc: syscall.EMFILE}
		g := &gauge{host: host, ports: func(time.Time) (string, error) { return "", nil }, log: slog.New(slog.DiscardHandler)}
		if _, err := g.measure(t.Context()); err == nil {
			t.Error("a host that was never measured has values")
		}
		for _, *host = range []ailingHost{{}, {proc: syscall.EMFILE}, {hangs: true}, {runtime: engine.ErrUnavailable}, {}} {
			m, err := g.measure(t.Context())
			time.Sleep(2 * statusInterval)
			down := host.runtime != nil
			if err != nil || (m.pressure.Runtime != nil) != down || (len(m.images) == 0) != down || (g.Unresponsive() > 0) != host.hangs {
				t.Errorf("%+v: measured %+v, %v; unresponsive for %s", host, m, err, g.Unresponsive())
			}
		}
	})
}
