//go:build linux

package containerd

import (
	"context"
	"time"

	"github.com/containerd/containerd/api/services/version/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/emptypb"

	"shoal/internal/hang"
)

// Unresponsive returns for how long the daemon has not responded, or 0.
func (d *Daemon) Unresponsive() time.Duration { return d.watchdog.Unresponsive() }

// killIfHung pings the daemon until ctx ends. The ping needs no disk.
func (d *Daemon) killIfHung(ctx context.Context) {
	conn, err := grpc.NewClient("unix://"+d.Socket(), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(64<<10), // a dynamic window would add an HTTP/2 ping to each call
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{BaseDelay: firstBackoff, Multiplier: 2, MaxDelay: hang.Interval}, MinConnectTimeout: time.Hour,
		}))
	if err != nil {
		d.config.Logger.Error("a hung containerd will not be restarted", "error", err)
		return
	}
	defer conn.Close()
	d.watchdog.Run(ctx, hang.Target{Name: "containerd", PID: d.PID, Log: d.config.Logger, Hangs: func(ctx context.Context) bool {
		_, _ = version.NewVersionClient(conn).Version(ctx, &emptypb.Empty{}, grpc.WaitForReady(true)) // an error is a response too
		return false
	}})
}
