package e2e

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"shoal/internal/testkit/safety"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/device"
	"shoal/sim/lab"
)

// pairOperation acts on the whole project.
type pairOperation struct {
	name string
	// duringRuns begins the operation while each scheduled service has a run in progress. That run must finish, or start again.
	duringRuns bool
	// releases is set if the one-shot services run again.
	releases bool
	do       func(*pairs)
}

var pairOperations = []pairOperation{
	{name: "backup", do: func(p *pairs) { p.succeeds("backup create --wait") }},
	{name: "failed update", duringRuns: true, do: (*pairs).failUpdate},
	{name: "update", duringRuns: true, releases: true, do: func(p *pairs) { p.version++; p.up() }},
	{name: "power loss", duringRuns: true, do: (*pairs).losePower},
	{name: "stop and start", duringRuns: true, do: (*pairs).stopAndStart},
	{name: "down", releases: true, do: func(p *pairs) { p.succeeds("down --yes"); p.up() }},
	// The pods that finish before the pause are still there in the next two operations.
	{name: "export", do: func(p *pairs) { p.outlastTimers(); p.export() }},
	{name: "reboot", do: (*pairs).reboot},
	{name: "migration", duringRuns: true, do: (*pairs).migrate},
	{name: "removal", duringRuns: true, do: (*pairs).removeNode},
	{name: "restore", do: (*pairs).restore},
}

// The volumes that Shoal stores. A shared volume is the storage server's to back up, export and move.
var (
	movableVolumes = pairVolumes(mountReplicated, mountDelivered)
	tiedVolumes    = pairVolumes(mountLocal, mountAnonymous)
	storedVolumes  = slices.Concat(movableVolumes, tiedVolumes)
)

// outlastTimers leaves the finished pods alone for longer than the minute after which a node refreshes a pod's volumes.
func (p *pairs) outlastTimers() {
	const pause = 65 * time.Second
	p.note("sleep %.0f", pause.Seconds())
	time.Sleep(pause) // wall time: the timers are those of real peers
}

func (p *pairs) failUpdate() {
	p.save("", p.version+1)
	if output, succeeded := p.command("up --yes --timeout 3m", ""); succeeded {
		p.t.Fatalf("peer up of services that crash succeeded:\n%s", output)
	}
	p.save(p.address, p.version)
}

func (p *pairs) stopAndStart() {
	wants(p.t, p.succeeds("stop"), "run of dump is interrupted")
	p.collector.hold(false)
	wants(p.t, p.succeeds("ps -a dump"), "last run was interrupted")
	p.succeeds("start")
}

// losePower cuts all hosts at once, so that every pod is back before it could be evicted.
func (p *pairs) losePower() {
	p.note("# all hosts lose power")
	var cut errgroup.Group
	for _, host := range p.Peers {
		cut.Go(func() error { return errors.Join(host.KillProcess(), host.Kill()) }) // the peer must not see its containers die
	}
	must(p.t, cut.Wait())
	p.collector.hold(false)
	for _, host := range p.Peers {
		must(p.t, errors.Join(device.SweepAll(containerd.StateDir(host.Dir)), losePower(host), p.Reset(host)))
	}
	p.back(p.t, p.Peers...)
}

func (p *pairs) export() {
	p.succeeds("stop")
	promised := p.collector.snapshot()
	for _, volume := range storedVolumes {
		p.exportVolume(volume, promised[volume])
	}
	p.succeeds("start")
}

// exportVolume checks the rows of a volume whose services are stopped, and returns them.
func (p *pairs) exportVolume(volume string, promised []string) string {
	dir := filepath.Join(p.t.TempDir(), volume)
	p.succeeds("volume export %s %s", p.claimOf(volume), dir)
	content, err := os.ReadFile(filepath.Join(dir, "rows"))
	must(p.t, errors.Join(err, checkVolume(volume, string(content), promised)))
	return string(content)
}

// reboot does what `peer node reboot` does, to the host of each group of services.
func (p *pairs) reboot() {
	var hosts []*lab.Peer
	for _, s := range pairServicesOf(kindSingle) {
		if host := p.hostOf(s.name); !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	for _, host := range hosts {
		p.succeeds("evacuate run %s --timeout 3m", host.Name)
		p.note("# %s reboots", host.Name)
		must(p.t, errors.Join(host.Stop(p.t.Context()), p.Reset(host), host.Boot(p.t.Context())))
		p.succeeds("evacuate finish %s --timeout 3m", host.Name)
		p.awaitServers()
	}
}

// migrate moves the local volumes to another node, and the replicated ones to that node's disk and back to their class.
func (p *pairs) migrate() {
	source := p.hostOf("queue")
	target := p.Peers[(slices.Index(p.Peers, source)+1)%len(p.Peers)]
	migrate := func(volumes []string, destination string) {
		var claims []string
		for _, volume := range volumes {
			claims = append(claims, p.claimOf(volume))
		}
		p.succeeds("volume migrate %s %s --restart --yes --timeout 3m", strings.Join(claims, " "), destination)
	}
	migrate(movableVolumes, "--class local --node "+target.Name)
	migrate(slices.Concat(tiedVolumes, []string{"worker at /cache", "worker at /cache (replica 2)"}), "--node "+target.Name)
	migrate(movableVolumes, "--class replicated --node "+target.Name)
}

// removeNode does what `peer node remove` does, to the host to which the migration has brought the volumes.
func (p *pairs) removeNode() {
	host := p.hostOf("queue")
	p.outage.Store(host)
	p.succeeds("evacuate run %s --leave --timeout 3m", host.Name)
	p.note("# %s runs peer leave", host.Name)
	_, err := host.Command(p.t.Context(), "leave")
	must(p.t, err)
}

// restore returns all volumes to the backup that has followed the last operation.
func (p *pairs) restore() {
	p.collector.beginRound()
	p.awaitServers()
	p.runOnce()
	p.succeeds("stop")
	latest := p.collector.snapshot()
	for _, volume := range storedVolumes {
		p.succeeds("backup restore-volume %s %s --yes", p.claimOf(volume), p.backups())
		p.collector.rewind(volume, p.saved[volume])
		last := latest[volume][len(latest[volume])-1]
		if slices.Contains(strings.Split(p.exportVolume(volume, p.saved[volume]), "\n"), last) {
			p.t.Error(safety.LostData.Errorf("the restored volume %s has the row %q, which is younger than the backup", volume, last))
		}
	}
	p.succeeds("start")
}
