//go:build linux

// Command peer-containerd is the containerd daemon that a peer starts. It is separate from the peer to save memory and startup time, and separate
// from peer-shim so that the shim stays small. It outlives the peer, so it also holds the peer's sockets during a restart.
//
//	CGO_ENABLED=0 go build -tags "no_systemd osusergo netgo" -ldflags "-s -w" ./cli/peer-containerd
package main

import (
	"context"
	"fmt"
	"log/slog"
	"os"

	"shoal/peer/host/datadir"
	"shoal/peer/host/sockholder"
	"shoal/peer/liveness/vouch"
	"shoal/runtime/containerd/daemon"
	"shoal/runtime/containerd/fence"
)

func main() {
	if err := daemon.Main(os.Args[1:], standIn); err != nil {
		fmt.Fprintln(os.Stderr, "peer-containerd:", err)
		os.Exit(1)
	}
}

func standIn(ctx context.Context, stateDir, dataDir string) error {
	data := datadir.Dir(dataDir)
	voucher := vouch.Voucher{Data: data, Fence: fence.Dir(stateDir), Log: slog.Default()}
	go voucher.Preload(ctx)
	s := sockholder.StandIn{
		Socket: sockholder.Socket(stateDir), Names: data.Names(), Vouch: voucher.Run, LeaseAge: voucher.Fence.LeaseAge, Log: slog.Default(),
	}
	return s.Run(ctx)
}
