package api

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"runtime"
	"sync"

	"k8s.io/apiserver/pkg/features"
	"k8s.io/apiserver/pkg/util/compatibility"
	utilfeature "k8s.io/apiserver/pkg/util/feature"
	"k8s.io/klog/v2"
	kubefeatures "k8s.io/kubernetes/pkg/features"
)

// prepareProcess sets what upstream keeps in variables of the process: feature gates, where it logs, and what happens when it gives up.
func prepareProcess(log *slog.Logger) error {
	processOnce.Do(func() { processErr = prepareOnce(log) })
	return processErr
}

var (
	processOnce, logOnce sync.Once
	processErr           error
)

// LogTo says where upstream logs, and gRPC, whose logger it takes over. The first call of a process counts. A peer makes it before it uses either:
// its store speaks gRPC long before there is an API, which a witness never has.
func LogTo(log *slog.Logger) {
	logOnce.Do(func() { klog.SetSlogLogger(slog.New(demoted{log.Handler()})) })
}

func prepareOnce(log *slog.Logger) error {
	// Upstream ends the process when a post-start hook fails or is cut short (klog.Fatal). A peer has pods to look after
	// and must outlive that: end the one goroutine instead.
	klog.OsExit = func(int) { runtime.Goexit() }
	LogTo(log)

	// peers of different versions do not proxy to each other, and a peer's liveness never enters the log
	gates := map[string]bool{string(features.UnknownVersionInteroperabilityProxy): false, string(features.APIServerIdentity): false}
	gates[string(kubefeatures.GenericWorkload)] = true // pod groups: beta, and off in Kubernetes
	if err := utilfeature.DefaultMutableFeatureGate.SetFromMap(gates); err != nil {
		return fmt.Errorf("feature gates: %w", err)
	}
	return compatibility.DefaultComponentGlobalsRegistry.Set()
}

// demoted lowers every record by two levels: what upstream calls an error is one failed attempt of something that it
// repeats, and what it says in passing is less than our debug output.
type demoted struct{ slog.Handler }

const demotion = slog.LevelError - slog.LevelInfo

func (d demoted) Enabled(ctx context.Context, level slog.Level) bool {
	return d.Handler.Enabled(ctx, level-demotion)
}

func (d demoted) Handle(ctx context.Context, r slog.Record) error {
	r.Level -= demotion
	if r.Level > slog.LevelDebug && harmless(r) {
		if r.Level = slog.LevelDebug; !d.Handler.Enabled(ctx, r.Level) {
			return nil
		}
	}
	return d.Handler.Handle(ctx, r)
}

// harmless reports whether a record says only that this process has closed a connection, as it does at the end of every exec, or that a handler has
// ended after its client had gone, as with probes of a peer that starts. The result of such a handler is its panic.
func harmless(r slog.Record) (is bool) {
	if r.Message == "Unable to sync caches" { // said by each controller that is stopped while it starts, and at no other time
		return true
	}
	r.Attrs(func(attr slog.Attr) bool {
		err, _ := attr.Value.Any().(error)
		is = errors.Is(err, net.ErrClosed) || r.Message == "Post-timeout activity" && attr.Key == "result" && attr.Value.Any() == nil
		return !is
	})
	return is
}

func (d demoted) WithAttrs(attrs []slog.Attr) slog.Handler {
	return demoted{d.Handler.WithAttrs(attrs)}
}

func (d demoted) WithGroup(name string) slog.Handler { return demoted{d.Handler.WithGroup(name)} }
