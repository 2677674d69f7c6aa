package e2e

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
)

// The ways in which a service of TestComposeFaultsAgreeWithDocker runs. None listens on a port.
const (
	runsAlways     = "always"
	runsAsReplicas = "replicas"
	runsByDefault  = "default" // it has no `restart`, and does not exit
	runsUntilCrash = "strict"  // it has `restart: "no"`, and does not exit
	runsOnce       = "once"    // it has `restart: "no"`, and exits with 0
	runsAndExits   = "exits"   // it has no `restart`, and exits with 0
	runsAsJob      = "job"
	runsEachMinute = "schedule"
)

// What a service has at /data.
const (
	onNothing     = "plain"
	onTmpfs       = "tmpfs"
	onImageVolume = "image"
	onAnonymous   = "anonymous"
	onDirectory   = "directory" // a writable directory of the project, with a file
	onLocal       = "local"
	onReplicated  = "replicated"
)

// The faults. [faultTrial.inject] says what each is for Docker.
const (
	faultCrash  = "crash"
	faultReboot = "reboot"
	faultCut    = "cut"
	faultDrain  = "drain"
	faultLoss   = "loss"
)

var (
	allRuns   = []string{runsAlways, runsAsReplicas, runsByDefault, runsUntilCrash, runsOnce, runsAndExits, runsAsJob, runsEachMinute}
	allMounts = []string{onNothing, onTmpfs, onImageVolume, onAnonymous, onDirectory, onLocal, onReplicated}
	allFaults = []string{faultCrash, faultReboot, faultCut, faultDrain, faultLoss}
)

type faultService struct{ runs, mount string }

func (s faultService) name() string { return s.runs + "-" + s.mount }

func (s faultService) isOneShot() bool {
	return s.runs == runsOnce || s.runs == runsAndExits || s.runs == runsAsJob
}

func (s faultService) exits() bool { return s.isOneShot() || s.runs == runsEachMinute }

func (s faultService) isStateless() bool { return s.mount == onNothing || s.mount == onTmpfs }

// staysOnItsNode is true if no fault can move the service, so that later faults hit it too.
func (s faultService) staysOnItsNode() bool { return s.mount == onLocal || s.mount == onDirectory }

// faultScript reports its start to the witness, under the name in $0. Like most servers, it exits with 0 when it is asked to stop.
const faultScript = `trap 'exit 0' TERM; until timeout 20 wget -qO- $$WITNESS/$$0; do sleep 1; done; [ $$EXITS = true ] || { sleep 1d & wait; }`

// faultCompose is the same file for both sides. Docker has no Jobs and no schedules, and ignores x-shoal.
func faultCompose(registry string, services []faultService) string {
	var text, volumes strings.Builder
	text.WriteString("services:\n")
	for _, s := range services {
		image, replicas := onNothing, 1
		if s.mount == onImageVolume {
			image = onImageVolume
		}
		if s.runs == runsAsReplicas {
			replicas = 2
		}
		fmt.Fprintf(&text, `  %s:
    image: %s/faults/%s:latest
    command: [sh, -c, 'exec sh -c "$$SCRIPT" $$(cat /proc/sys/kernel/random/uuid)']
    environment: {SCRIPT: %q, WITNESS: "${WITNESS}/%[1]s", EXITS: "%[5]t"}
    stop_grace_period: 2s
    deploy: {replicas: %d, update_config: {monitor: 1s}}
    %s
    %s
`, s.name(), registry, image, faultScript, s.exits(), replicas, map[string]string{
			runsAlways: "restart: always", runsAsReplicas: "restart: always", runsUntilCrash: `restart: "no"`, runsOnce: `restart: "no"`,
			runsAsJob: "x-shoal: {job: true}", runsEachMinute: `x-shoal: {schedule: "* * * * *"}`,
		}[s.runs], map[string]string{
			onTmpfs: "tmpfs: [/data]", onAnonymous: "volumes: [/data]", onDirectory: "volumes: [./" + s.name() + ":/data]",
			onLocal: "volumes: [" + s.name() + ":/data]", onReplicated: "volumes: [" + s.name() + ":/data]",
		}[s.mount])
		if s.mount == onLocal || s.mount == onReplicated {
			fmt.Fprintf(&volumes, "%s: {x-shoal: {class: %s, size: 64Mi}}, ", s.name(), s.mount)
		}
	}
	return text.String() + "volumes: {" + volumes.String() + "}\n"
}

// faultRound deploys a project on the host that all faults hit, and injects some. A crash hits only this project. The other faults also hit what
// the earlier rounds have left on that host.
type faultRound struct {
	services []faultService
	faults   []string
}

// movableServices leave the host with a fault, or lose their pods, so each round has new ones.
var movableServices = []faultService{
	{runsAlways, onReplicated}, {runsAsReplicas, onImageVolume}, {runsAlways, onTmpfs}, {runsByDefault, onNothing}, {runsUntilCrash, onNothing},
	{runsOnce, onNothing}, {runsAndExits, onNothing}, {runsAsJob, onNothing},
}

var fixedRounds = []faultRound{
	{faults: []string{faultCrash, faultReboot}, services: append([]faultService{
		{runsAlways, onLocal}, {runsAlways, onImageVolume}, {runsAlways, onAnonymous}, {runsAsReplicas, onDirectory}, {runsOnce, onLocal},
		{runsEachMinute, onImageVolume}, {runsEachMinute, onDirectory},
	}, movableServices...)},
	{faults: []string{faultCrash, faultCut}, services: append([]faultService{{runsAlways, onAnonymous}}, movableServices...)},
	{faults: []string{faultDrain}, services: append([]faultService{{runsAlways, onAnonymous}}, movableServices...)},
	{faults: []string{faultLoss}, services: append([]faultService{{runsAlways, onAnonymous}}, movableServices...)},
}

func drawRounds(seed uint64) []faultRound {
	random := rand.New(rand.NewPCG(seed, 0))
	pick := func(from []string) string { return from[random.IntN(len(from))] }
	rounds := make([]faultRound, 2)
	for i := range rounds {
		r := &rounds[i]
		for len(r.services) < 6 {
			if s := (faultService{pick(allRuns), pick(allMounts)}); !slices.Contains(r.services, s) {
				r.services = append(r.services, s)
			}
		}
		for range 1 + random.IntN(3) {
			r.faults = append(r.faults, pick(allFaults))
		}
	}
	return rounds
}

// hitsOf returns the pairs of a fault and a way of running, and of a fault and a mount, that are sure to meet in some rounds.
func hitsOf(rounds []faultRound) map[[2]string]bool {
	hits := map[[2]string]bool{}
	var onHost []faultService
	for _, r := range rounds {
		onHost = append(onHost, r.services...)
		for _, fault := range r.faults {
			hit := onHost
			if fault == faultCrash {
				hit = r.services
			}
			for _, s := range hit {
				hits[[2]string{fault, s.runs}], hits[[2]string{fault, s.mount}] = true, true
			}
			if fault != faultCrash {
				onHost = slices.DeleteFunc(onHost, func(s faultService) bool { return !s.staysOnItsNode() })
			}
		}
	}
	return hits
}

func TestComposeFaultsCoverEveryKind(t *testing.T) {
	t.Parallel()
	var drawn []faultRound
	for seed := range uint64(100) {
		drawn = append(drawn, drawRounds(seed)...)
	}
	for name, hits := range map[string]map[[2]string]bool{"the fixed rounds": hitsOf(fixedRounds), "100 seeds": hitsOf(drawn)} {
		for _, fault := range allFaults {
			for _, kind := range slices.Concat(allRuns, allMounts) {
				if !hits[[2]string{fault, kind}] {
					t.Errorf("in %s, no %s hits a service of the kind %q", name, fault, kind)
				}
			}
		}
	}
}
