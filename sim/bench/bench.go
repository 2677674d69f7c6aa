// Package bench runs the project's benchmarks on labs of real peers. Each is compared with a reference measured in the same run, so the result is a
// ratio that depends little on the machine.
//
// There is one file per benchmark. Each gets a new lab, so that it measures the same alone and in a full run.
package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"

	"shoal/sim/lab"
)

// Config selects the benchmarks and their sizes.
type Config struct {
	// Only names the benchmarks to run; empty means all. See Names.
	Only []string
	// Quick takes fewer samples, as a smoke test. Its results are only rough.
	Quick bool
	// Hosts is the number of hollow peers or real guests in the hosts-* benchmarks; 0 means the default of each.
	Hosts int
	// Jobs is the number of Jobs in the benchmark aging; 0 means the default.
	Jobs int
	// JSON is a file that gets the rows too; empty means none.
	JSON string
	// Dir holds the labs' and the references' data; empty means the system's temporary directory.
	Dir string
	// Push pushes an image archive to the registry of a cluster, as the client does, and returns the reference of the image.
	Push func(ctx context.Context, cluster *rest.Config, archive, namespace, app string) (string, error)
}

// figure is one benchmark. It may produce several rows.
type figure struct {
	name    string
	about   string
	measure func(ctx context.Context, s *session) ([]Row, error)
}

// results begin with the largest clusters, so that a machine that is too small fails early.
var results = []figure{
	{"hosts-guests", "a guest beside a full peer; the same guest, and the loss of a full peer, among hollow guests", measureGuests},
	{"hosts", "what hosts that join cost the others; idle peers among 3 to 50", measureHosts},
	{"hosts-fanout", "bytes to a full peer for each change, and the loss of a peer, among hollow full peers", measureFanOut},
	{"overload", "recovery time of a cluster whose hosts were all starved of CPU", measureOverload},
	{"crowd", "100,000 pods of 3 KB in three peers: memory, a list of all, start of a peer", measureCrowd},
	{"hosts-real", "many real guests on one machine", measureRealGuests},
	{"consensus", "durable writes and linearizable reads of the store alone, beside etcd", measureConsensus},
	{"read-leases", "linearizable reads of the store alone, by default and with read leases", measureReadLeases},
	{"failover", "kill of a leader → next write, over all shards of the store alone", measureFailover},
	{"shards", "what idle shards cost", measureShards},
	{"scheduling", "decisions about pods, with scheduler_perf's cases; how their cost grows", measureScheduling},
	{"binding", "pods bound end to end, on simulated nodes; the writes of a rollover", measureBinding},
	{"leader", "what a leader's view costs: time, memory, one change", measureLeader},
	{"custom", "memory for unused custom resources", measureCustom},
	{"policies", "1,000 network policies over 10,000 pods", measurePolicies},
	{"network", "10,000 Services in the kernel; throughput between hosts, beside WireGuard alone", measureNetwork},
	{"flush", "a firewall that is flushed → policies hold, Services answer", measureFlush},
	{"gateway", "requests and idle WebSockets through the gateway, beside nginx, Caddy and Traefik", measureGateway},
	{"start", "start of a peer → its API is ready", measureStart},
	{"pod", "pod create → Ready", measurePods},
	{"service", "Service create → its virtual IP responds, one peer", measureService},
	{"deployment", "Deployment 0 → 50 → 0 on one peer", measureDeployment},
	{"density", "memory, threads and idle CPU for up to 250 pods on one peer, beside containerd with its own shim", measureDensity},
	{"density-cpu", "the CPU time of a peer for a pod's start and stop, among 25 and among 250 pods", measurePodCPU},
	{"kubernetes", "one peer beside one node of upstream Kubernetes: idle pods, pod start, creates, lists and gets", measureKubernetes},
	{"app", "a site with PHP and MariaDB on one node and on three, beside Docker Compose with Traefik", measureApp},
	{"app-page", "a page with 30 queries on three nodes with the default placement: its crossings, and its time beside Docker", measurePage},
	{"small-host", "that site on one core and 2 GiB, during a backup, a push and a dump: nothing may be killed", measureSmallHost},
	{"fairness", "one client's small requests beside another that lists or creates without pause", measureFairness},
	{"idle", "memory and CPU of idle peers", measureIdle},
	{"aging", "what 10,000 Jobs leave in the memory of a peer, and write to its disk", measureAging},
	{"restart", "DNS and API of a host whose peer restarts or crashes", measureRestart},
	{"service3", "Service create → its virtual IP responds on every peer of three", measureServiceEverywhere},
	{"outside", "Service of type LoadBalancer create → a client outside is answered", measureServiceOutside},
	{"images", "a new image, pulled by three peers at once", measureImages},
	{"deploy", "peer up: a release beside kubectl, a second run, a rollback; a push beside docker-registry", measureDeploy},
	{"deploy-pipes", "a large pipe through peer compose exec and run, beside kubectl exec", measurePipes},
	{"creates", "API creates per second, three peers", measureCreates},
	{"history", "the write cost of keeping the history, three peers", measureHistory},
	{"watches", "events to 1,000 watchers, three peers", measureWatches},
	{"volumes", "writes to a replicated volume and pgbench on it, beside ext4 on a plain loop file", measureVolumes},
	{"volumes-io", "scattered writes, SQLite and encryption on a replicated volume; its recovery from failures", measureVolumeIO},
	{"claims", "claim → pod Ready, beside a local volume; 50 idle replicated volumes", measureClaims},
	{"backup-speed", "backup and restore of a local volume, beside tar, zstd and age", withBackupRig((*backupRig).measureSpeed)},
	{"backup-memory", "the memory of a backup with ten times the bytes", withBackupRig((*backupRig).measureMemory)},
	{"backup-pause", "the pause of PostgreSQL under pgbench during a backup", withBackupRig((*backupRig).measureStalls)},
	{"logs", "a search of archived logs, beside zstd and grep", measureLogs},
	{"outage", "a network outage of 15 s ends → writes resume", measureOutage},
	{"loss", "kill of a peer → everything works again", measureLoss},
	{"visitor", "a site with PHP, MariaDB and Redis: kill of the database's host → the site works again", measureDeadHost},
	{"visitor-sick", "the same for a failed or hung disk, a blocked tunnel, and hung helper processes", measureSickHosts},
	{"endpoint", "kill of the host with the API address → a new client is answered, an informer resumes", measureEndpoint},
	{"moves", "PostgreSQL under pgbench: the volume server killed, its host drained, its host killed", measureMoves},
	{"maintenance", "failed requests during a rolling reboot; the pause while a local volume moves, beside tar", measureMaintenance},
}

// Names lists all benchmarks with their descriptions, one per line.
func Names() string {
	var out strings.Builder
	for _, f := range results {
		fmt.Fprintf(&out, "%-12s %s\n", f.name, f.about)
	}
	return out.String()
}

// Choices lists only the names, in one line.
func Choices() string {
	var names []string
	for _, f := range results {
		names = append(names, f.name)
	}
	return strings.Join(names, ", ")
}

// Run runs the benchmarks and prints one table. A benchmark that fails is an error, but does not stop the others. A missed aim is not an
// error.
func Run(ctx context.Context, cfg Config, out io.Writer) (err error) {
	chosen, err := choose(cfg.Only)
	if err != nil {
		return err
	}
	if cfg.Hosts < 0 {
		return fmt.Errorf("--hosts %d is not a number of hosts", cfg.Hosts)
	}
	if cfg.Jobs < 0 {
		return fmt.Errorf("--jobs %d is not a number of Jobs", cfg.Jobs)
	}
	if err := checkRoot(); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(cfg.Dir, "shoal-bench-")
	if err != nil {
		return err
	}
	s := &session{cfg: cfg, dir: dir, out: out, progress: lab.Progress(out)}
	defer func() { err = errors.Join(err, s.close()) }()

	var rows []Row
	var failed []error
	for _, f := range chosen {
		fmt.Fprintf(out, "\n%s (%s)\n", f.name, f.about)
		// Read the load first, because afterwards it is the benchmark's own.
		begun, load := time.Now(), loadAverage()
		taken, err := f.measure(ctx, s)
		for i := range taken {
			taken[i].Figure, taken[i].Load, taken[i].At = f.name, load, begun
		}
		rows = append(rows, taken...)
		if err != nil {
			failed = append(failed, fmt.Errorf("figure %s: %w", f.name, err))
			fmt.Fprintf(out, "  %v\n", err)
		}
		failed = append(failed, s.closeLab())
		fmt.Fprintf(out, "  %s took %s\n", f.name, time.Since(begun).Round(time.Second))
		if cfg.JSON != "" {
			_ = writeJSON(cfg.JSON, rows) // a run that is killed keeps its results; the last write reports errors
		}
		if ctx.Err() != nil {
			break
		}
	}
	if len(rows) > 0 {
		fmt.Fprintln(out)
		failed = append(failed, printTable(out, rows))
	}
	if cfg.JSON != "" {
		failed = append(failed, writeJSON(cfg.JSON, rows))
	}
	return errors.Join(failed...)
}

func choose(only []string) ([]figure, error) {
	if len(only) == 0 {
		return results, nil
	}
	var chosen []figure
	for _, f := range results {
		// A name also selects its parts: hosts selects hosts-real.
		if whole, _, _ := strings.Cut(f.name, "-"); slices.Contains(only, f.name) || slices.Contains(only, whole) {
			chosen = append(chosen, f)
		}
	}
	for _, name := range only {
		if !slices.ContainsFunc(results, func(f figure) bool { return f.name == name || strings.HasPrefix(f.name, name+"-") }) {
			return nil, fmt.Errorf("there is no benchmark %q; there are:\n%s", name, Names())
		}
	}
	return chosen, nil
}

func writeJSON(path string, rows []Row) error {
	text, err := json.MarshalIndent(rows, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(path, append(text, '\n'), 0o644)
}
