package api

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/go-logr/logr"
	genericapiserver "k8s.io/apiserver/pkg/server"
	"k8s.io/apiserver/pkg/util/compatibility"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/klog/v2"
	"k8s.io/kubernetes/pkg/api/legacyscheme"

	"shoal/internal/testkit/polling"
)

// TestUpstreamsErrorsAreLogged: they are logged at info level, or at debug level if the peer itself closed the connection in question.
func TestUpstreamsErrorsAreLogged(t *testing.T) {
	for _, test := range []struct {
		cause error
		level slog.Level
		want  string
	}{
		{syscall.ECONNRESET, slog.LevelInfo, "level=INFO"},
		{net.ErrClosed, slog.LevelInfo, ""},
		{net.ErrClosed, slog.LevelDebug, "level=DEBUG"},
	} {
		var log bytes.Buffer
		upstream := logr.FromSlogHandler(demoted{slog.NewTextHandler(&log, &slog.HandlerOptions{Level: test.level})})
		upstream.Error(&net.OpError{Op: "read", Net: "tcp", Err: test.cause}, "Error on socket receive")
		if got := log.String(); (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
			t.Errorf("%v in a log of level %s: got %q, want %q", test.cause, test.level, got, test.want)
		}
	}
}

func TestOfLateHandlersOnlyPanicsAreLogged(t *testing.T) {
	for result, want := range map[any]bool{nil: false, "index out of range": true} {
		var log bytes.Buffer
		upstream := logr.FromSlogHandler(demoted{slog.NewTextHandler(&log, nil)})
		upstream.Error(nil, "Post-timeout activity", "path", "/readyz", "result", result)
		if (log.Len() > 0) != want {
			t.Errorf("with the result %v the log has %q", result, log.String())
		}
	}
}

func TestControllersThatAreStoppedEarlySayNothing(t *testing.T) {
	var log bytes.Buffer
	ctx, stop := context.WithCancel(logr.NewContext(t.Context(), logr.FromSlogHandler(demoted{slog.NewTextHandler(&log, nil)})))
	stop()
	if cache.WaitForNamedCacheSyncWithContext(ctx, func() bool { return false }) || log.Len() > 0 {
		t.Errorf("the log has %q", log.String())
	}
}

// TestFailedHookEndsOnlyItsGoroutine fails a post-start hook of upstream's server. An exit that bypasses klog.OsExit ends the test binary.
func TestFailedHookEndsOnlyItsGoroutine(t *testing.T) {
	if err := prepareProcess(slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	config := genericapiserver.NewConfig(legacyscheme.Codecs)
	config.ExternalAddress = "127.0.0.1:443"
	config.LoopbackClientConfig = &rest.Config{}
	config.EffectiveVersion = compatibility.DefaultBuildEffectiveVersion()
	server, err := config.Complete(nil).New("test", genericapiserver.NewEmptyDelegate())
	if err != nil {
		t.Fatal(err)
	}
	exit := klog.OsExit
	defer func() { klog.OsExit = exit }()
	ended := make(chan struct{})
	klog.OsExit = func(code int) {
		defer close(ended)
		exit(code)
		t.Error("the hook's goroutine continues, and reports success")
	}
	server.AddPostStartHookOrDie("failing", func(genericapiserver.PostStartHookContext) error { return errors.New("no quorum") })
	server.RunPostStartHooks(t.Context())
	select {
	case <-ended:
	case <-time.After(polling.Timeout()):
		t.Error("the failed hook did not reach klog.OsExit")
	}
}
