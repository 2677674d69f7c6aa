package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"runtime"
	"slices"
	"text/tabwriter"
	"time"

	"shoal/cli"
	"shoal/cli/notices"
	"shoal/docs"
	"shoal/internal/gctune"
	"shoal/internal/sysmon"
	"shoal/peer"
	"shoal/peer/daemon/config"
	"shoal/peer/daemon/restore"
	"shoal/peer/daemon/scratch"
	"shoal/runtime/pods"
)

// parts wires the peer's implementation into the CLI.
func parts() cli.Parts {
	return cli.Parts{
		Join: join, Restore: restoreBackup, Rehearse: rehearseRestore, ScratchAPI: scratch.With, Manual: docs.Pages, Notices: notices.Text,
	}
}

// restoreBackup initializes a new cluster from a backup.
func restoreBackup(ctx context.Context, flags cli.Restore, file io.ReadSeeker) error {
	return restore.Cluster(ctx, file, restore.Options{
		DataDir: flags.DataDir, Name: flags.Name, Key: flags.Key, Backup: flags.Backup, Progress: flags.Progress,
	})
}

// rehearseRestore lists the objects in a backup, and verifies that they can be restored.
func rehearseRestore(ctx context.Context, flags cli.Restore, file io.ReadSeeker, out io.Writer) error {
	found, err := restore.Rehearse(ctx, file, restore.Options{Key: flags.Key, Progress: flags.Progress})
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "\nCluster %s, last changed at %s, saved by version %s: %d keys in %d shards\n\n",
		found.Head.Cluster, found.Head.Time.UTC().Format(time.DateTime+" UTC"), found.Head.Version, found.Totals.Keys, found.Totals.Shards)
	table := tabwriter.NewWriter(out, 0, 8, 3, ' ', 0)
	fmt.Fprintln(table, "KIND\tOBJECTS")
	for _, kind := range slices.Sorted(maps.Keys(found.Objects)) {
		fmt.Fprintf(table, "%s\t%d\n", kind, found.Objects[kind])
	}
	return table.Flush()
}

// join runs a peer with the given flags.
func join(ctx context.Context, flags cli.Join) error {
	var level slog.Level
	if err := level.UnmarshalText([]byte(flags.LogLevel)); err != nil {
		return err
	}
	logger := slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level}))
	if !flags.Profiling {
		runtime.MemProfileRate = 0 // the heap profile takes a MiB or two
	}
	if err := sysmon.Quiet(); err != nil {
		logger.Debug("cannot slow the Go runtime's monitor thread; the peer will use more CPU", "error", err)
	}
	go gctune.FollowLoad(ctx)
	c := config.Config{
		DataDir: flags.DataDir, Addresses: flags.Addresses, Token: flags.Token, Advertise: flags.Advertise, Name: flags.Name,
		ClusterCIDR: flags.ClusterCIDR, ServiceCIDR: flags.ServiceCIDR, ClusterDomain: flags.ClusterDomain, Containerd: flags.Containerd,
		Listen: flags.Listen.IP, Port: flags.Listen.Port, Zone: flags.Zone, Labels: flags.Label, Voters: flags.Voters,
		CgroupParent: flags.CgroupParent, Version: flags.Version, Folder: flags.Folder, StaticPods: flags.StaticPods,
		HistoryBytes: int64(flags.HistoryBytes), HistoryAge: flags.HistoryAge, ReadLeases: flags.ReadLeases, Witness: flags.Witness,
		BehindNAT: flags.BehindNAT, PublicAddress: flags.PublicAddress, Profiling: flags.Profiling,
		Images: flags.ImageThresholds(), Registries: flags.Registries,
		ProviderConfig: flags.ProviderConfig, ProviderDir: flags.ProviderDir, CRISocket: flags.CRISocket, KubeletDir: flags.KubeletDir,
		CNIConfDir: flags.CNIConfDir, CNIBinDir: flags.CNIBinDir, Taints: flags.Taint, ProviderID: flags.ProviderID, PodMaxPids: flags.PodMaxPids,
		Shutdown: pods.Shutdown{Total: flags.Shutdown, Critical: flags.Critical}, MaxPods: flags.MaxPods,
		SystemReserved: flags.SystemReserved, EvictionHard: flags.EvictionHard, NewCluster: flags.NewCluster, ConfigFile: string(flags.Config),
		Logger: logger, Manual: docs.Pages,
	}
	c.ReplaceProgram = func(dataDir string) error { return cli.StartReplacing(dataDir, c.Detached()) }
	return peer.Run(ctx, c)
}
