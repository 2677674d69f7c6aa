package gateway

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/http"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/record"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/testport"
	proxy "shoal/mesh/gateway"
	"shoal/mesh/gateway/table"
)

// controlling returns a Gateway whose process has this control API.
func controlling(t *testing.T, api http.Handler) *Gateway {
	socket := filepath.Join(t.TempDir(), "s")
	listener, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: api}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { server.Close() })
	process := new(Process)
	process.serving.Store(&socket)
	return &Gateway{Config: Config{Program: process, Log: slog.New(slog.DiscardHandler)}}
}

// listenOnFreePort gives a gateway an HTTP listener.
func listenOnFreePort(t *testing.T, g *proxy.Gateway) string {
	address := testport.Reserve(t)
	listener := table.Listener{Name: "http", Bind: []string{address}, Protocol: table.HTTP}
	report, err := g.Apply(&table.Table{Version: table.Version, Listeners: []table.Listener{listener}})
	if err == nil {
		err = bindErrors(report)
	}
	if err != nil {
		t.Fatal(err)
	}
	return address
}

func TestRefusalsCauseAnEvent(t *testing.T) {
	process := proxy.New(slog.New(slog.DiscardHandler))
	t.Cleanup(func() { process.Drain(t.Context()) }) // the context has ended by then
	process.LimitConnections(1)
	address := listenOnFreePort(t, process)
	g := controlling(t, process.Handler(func(time.Duration) {}))
	events := record.NewFakeRecorder(10)
	events.IncludeObject = true
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		g.ReportOverload(ctx, events, &corev1.ObjectReference{Kind: "Node", Name: "a"})
	}()
	polling.Soon(t, "a refusal causes an event", func(context.Context) error {
		if len(events.Events) > 0 {
			return nil
		}
		if conn, err := net.Dial("tcp", address); err == nil {
			t.Cleanup(func() { conn.Close() })
		}
		return errors.New("no event")
	})
	cancel()
	<-ended
	want := regexp.MustCompile(`^Warning GatewayOverloaded The gateway is at its limit of 1 connections, and has refused [1-9].*kind=Node`)
	if event := <-events.Events; !want.MatchString(event) {
		t.Errorf("the event is %q, want %s", event, want)
	}
}

func TestFailingGatewaysReportNoOverload(t *testing.T) {
	for name, g := range map[string]*Gateway{
		"an error":   controlling(t, http.NotFoundHandler()),
		"no process": {Config: Config{Program: new(Process)}},
	} {
		if overload := g.awaitOverload(t.Context()); overload != (table.Overload{}) {
			t.Errorf("%s: %+v", name, overload)
		}
	}
}
