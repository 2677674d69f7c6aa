package e2e

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/composepod"
	"shoal/internal/testkit/polling"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/device"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

var composePeer = flag.String("compose.peer", "", "the binary that TestComposeFaultsAgreeWithDocker runs instead of this build")

// faultQuiet is how long nothing may start before the sides are compared. A service that is wrongly repeated starts within it.
const faultQuiet = 3 * time.Second

// TestComposeFaultsAgreeWithDocker compares what happens to a project without a command. [serviceVerdict] has the checks.
func TestComposeFaultsAgreeWithDocker(t *testing.T) {
	t.Parallel()
	binary := cmp.Or(*composePeer, tools.peer)
	c := openClusterOf(t, lab.Config{Peers: 3, Binary: binary}, faults.Config{})
	a := newArena(t, c, startDockerd(t, c.Outside), binary)
	for name, volumes := range map[string]map[string]struct{}{onNothing: nil, onImageVolume: {"/data": {}}} {
		image, err := mutate.Config(a.base, v1.Config{Env: []string{"PATH=/bin"}, Volumes: volumes})
		must(t, err)
		_, _, err = a.registry.Add("faults/"+name+":latest", image, 0, 0)
		must(t, err)
	}
	witness := newStartWitness(t, c)
	play := func(name string, rounds []faultRound) bool {
		return t.Run(name, func(t *testing.T) {
			(&faultTrial{arena: a, t: t, name: name, witness: witness, victim: c.Peers[2], reported: map[string]bool{}}).play(rounds)
		})
	}
	if *composeSeed == 0 && *composeFor == 0 {
		play("fixed", fixedRounds)
		return
	}
	end := time.Now().Add(*composeFor)
	for seed := *composeSeed; ; seed = 0 {
		seed = cmp.Or(seed, 1+rand.Uint64N(1e9)) // unseeded: a search, on request
		if !play(fmt.Sprint("seed-", seed), drawRounds(seed)) || time.Now().After(end) {
			return
		}
	}
}

// faultTrial plays some rounds. Its projects stay until its end.
type faultTrial struct {
	*arena
	t        *testing.T
	name     string
	witness  *startWitness
	victim   *lab.Peer
	services []*triedService
	steps    []string
	reported map[string]bool
}

// triedService is a service of a deployed project.
type triedService struct {
	serviceVerdict
	project  string
	deployed time.Time
	// startsAtLastFault is the number of Shoal's starts before the last fault.
	startsAtLastFault int
}

func (s *triedService) key(side string) witnessKey { return witnessKey{side, s.project, s.name()} }

func (f *faultTrial) play(rounds []faultRound) {
	for i, r := range rounds {
		project := fmt.Sprint(f.name, "-", i+1)
		f.note("up " + project)
		f.deploy(project, r.services)
		f.compare()
		for _, fault := range r.faults {
			f.writeFiles()
			f.awaitLull()
			f.note(fault)
			f.inject(fault, project)
			f.compare()
		}
	}
	f.awaitScheduledRuns()
	f.compare()
}

func (f *faultTrial) note(step string) {
	f.steps = append(f.steps, step)
	f.t.Logf("%s %s", time.Now().Format(time.TimeOnly), step)
}

func (f *faultTrial) setCordon(cordoned bool, peers ...*lab.Peer) {
	for _, peer := range peers {
		patch := fmt.Appendf(nil, `{"spec": {"unschedulable": %t}}`, cordoned)
		polling.Until(f.t, often, soon, "the node is patched", func(ctx context.Context) error {
			_, err := f.client.CoreV1().Nodes().Patch(ctx, peer.Name, "application/merge-patch+json", patch, metav1.PatchOptions{})
			return err
		})
	}
}

// deploy starts a project on both sides, in Shoal on the victim.
func (f *faultTrial) deploy(name string, services []faultService) {
	t, dirs, unscheduled, added := f.t, map[string]string{}, []string{}, len(f.services)
	for _, s := range services {
		verdict := serviceVerdict{faultService: s, onlyCrashed: true, cutOff: map[int]string{}}
		f.services = append(f.services, &triedService{serviceVerdict: verdict, project: name, deployed: time.Now()})
		if s.runs != runsEachMinute {
			unscheduled = append(unscheduled, s.name())
		}
	}
	for _, side := range []string{sideDocker, sideShoal} {
		p := &project{dir: filepath.Join(t.TempDir(), name)}
		dirs[side] = p.dir
		p.write(t, "compose.yaml", faultCompose(f.registry.Address, services))
		p.write(t, ".env", "WITNESS="+f.witness.url+"/"+side+"/"+name+"\n")
		for _, s := range services {
			p.write(t, s.name()+"/seed", "seed")
		}
	}
	t.Cleanup(func() { f.remove(name, dirs[sideDocker]) })
	f.setCordon(true, f.Peers[:2]...)
	var group errgroup.Group
	group.Go(func() error {
		_, err := f.daemon.run(t.Context(), dirs[sideDocker], "docker-compose", "create")
		if err == nil && len(unscheduled) > 0 {
			_, err = f.daemon.run(t.Context(), dirs[sideDocker], "docker-compose", append([]string{"start"}, unscheduled...)...)
		}
		return err
	})
	group.Go(func() error {
		_, err := runProgram(t.Context(), f.Peers[0].Host, dirs[sideShoal], f.clientEnv(), f.binary, "up", "--yes", "--timeout", (2 * soon).String())
		return err
	})
	must(t, group.Wait())
	f.settle()
	for _, s := range f.services[added:] {
		if s.runs == runsEachMinute && !s.isStateless() { // its first run binds its volume to a node
			f.awaitRun(s, 1)
		}
		for _, start := range f.witness.startsOf(s.key(sideShoal)) {
			if start.host != f.victim.Address {
				t.Fatalf("%s has started on %s, which no fault hits", s.name(), start.host)
			}
		}
	}
	f.setCordon(false, f.Peers[:2]...)
}

func (f *faultTrial) remove(name, dir string) {
	ctx := context.WithoutCancel(f.t.Context())
	if f.t.Failed() {
		out, _ := f.try(ctx, "", tools.kubectl, "get", "pods,pvc", "-n", name, "-o", "wide") // it prints its error
		f.t.Logf("%s:\n%s", name, out)
	}
	_, err := f.daemon.run(ctx, dir, "docker-compose", "down", "--volumes")
	must(f.t, errors.Join(err, f.client.CoreV1().Namespaces().Delete(ctx, name, metav1.DeleteOptions{})))
}

// inject returns when the host is back. Docker has one host and no cluster, so a cut, a drain and the loss of a host do nothing to it.
func (f *faultTrial) inject(fault, project string) {
	t := f.t
	for _, s := range f.services {
		s.onlyCrashed = s.onlyCrashed && fault == faultCrash
		s.startsAtLastFault = len(f.witness.startsOf(s.key(sideShoal)))
	}
	switch fault {
	case faultCrash:
		f.crash(project)
	case faultReboot:
		f.powerOff()
		must(t, f.daemon.reboot())
		f.back(t, f.victim)
		polling.Until(t, often, soon, "Docker is back", func(ctx context.Context) error {
			_, err := f.daemon.run(ctx, "", "docker", "ps")
			return err
		})
	case faultCut:
		f.whileAway(true, func() { must(t, f.SetLoss(apart(f.victim, f.Peers...)...)) }, func() { must(t, f.SetLoss()) })
		f.nodeIs(t, f.victim.Name, corev1.ConditionTrue)
	case faultDrain:
		f.whileAway(false, func() { f.says(t, "drain", f.victim.Name, "--delete-emptydir-data") }, func() { f.setCordon(false, f.victim) })
	case faultLoss:
		f.whileAway(false, func() { must(t, errors.Join(f.victim.KillProcess(), f.Cut(f.victim))) }, func() {
			f.powerOff()
			f.back(t, f.victim)
		})
	}
}

// crash kills the process of each container of a project.
func (f *faultTrial) crash(project string) {
	for _, s := range f.services {
		if s.project != project || s.exits() {
			continue
		}
		for _, start := range slices.Concat(f.witness.running(s.key(sideDocker)), f.witness.running(s.key(sideShoal))) {
			must(f.t, syscall.Kill(start.pid, syscall.SIGKILL))
		}
	}
}

func (f *faultTrial) powerOff() {
	must(f.t, errors.Join(f.victim.KillProcess(), f.victim.Kill())) // the peer must not see its containers die
	must(f.t, errors.Join(device.SweepAll(containerd.StateDir(f.victim.Dir)), losePower(f.victim), f.Reset(f.victim)))
}

// whileAway keeps the victim away until its services that can move have moved, and the cluster has had the time to start anything else.
func (f *faultTrial) whileAway(cutOff bool, leave, comeBack func()) {
	var movers []*triedService
	for _, s := range f.services {
		onVictim := slices.ContainsFunc(f.witness.running(s.key(sideShoal)), f.isOnVictim)
		if onVictim && s.runs == runsAlways && (s.isStateless() || s.mount == onReplicated) {
			movers = append(movers, s)
		}
	}
	leave()
	polling.Until(f.t, often, 2*soon, "the node is out of service", func(ctx context.Context) error {
		node, err := f.client.CoreV1().Nodes().Get(ctx, f.victim.Name, metav1.GetOptions{})
		if err == nil && !node.Spec.Unschedulable && !slices.ContainsFunc(node.Spec.Taints, func(taint corev1.Taint) bool {
			return taint.Key == corev1.TaintNodeUnreachable
		}) {
			return errNotYet
		}
		return err
	})
	polling.Until(f.t, often, 2*soon, "the services have moved", func(context.Context) error {
		for _, s := range movers {
			if len(f.witness.startsOf(s.key(sideShoal))) == s.startsAtLastFault {
				return fmt.Errorf("%s of %s has not", s.name(), s.project)
			}
		}
		return nil
	})
	time.Sleep(faultQuiet) // wall time: for what must not happen
	comeBack()
	f.settle()
	for _, s := range f.services {
		for i := s.startsAtLastFault; cutOff && i < len(f.witness.startsOf(s.key(sideShoal))); i++ {
			s.cutOff[i] = f.victim.Address
		}
	}
}

func (f *faultTrial) isOnVictim(start containerStart) bool { return start.host == f.victim.Address }

// writeFiles gives each container that runs a new file, with the same names on both sides.
func (f *faultTrial) writeFiles() {
	for _, s := range f.services {
		for _, side := range []string{sideDocker, sideShoal} {
			for i, start := range f.witness.running(s.key(side)) {
				if !s.exits() {
					must(f.t, start.write(fmt.Sprint("step-", len(f.steps), "-replica-", i)))
				}
			}
		}
	}
}

// awaitLull waits until the cluster knows of every exit, no scheduled run is near, and the volumes have their replicas. Work that a fault
// interrupts may be repeated, and the test could not tell it from finished work.
func (f *faultTrial) awaitLull() {
	scheduled := slices.ContainsFunc(f.services, func(s *triedService) bool { return s.runs == runsEachMinute })
	for _, s := range f.services {
		if s.mount == onReplicated && len(f.witness.running(s.key(sideShoal))) > 0 {
			f.volumeIs(f.t, s.project+"/"+s.name(), "Healthy")
		}
	}
	polling.Until(f.t, often, 2*soon, "no run is in progress", func(ctx context.Context) error {
		jobs, err := f.client.BatchV1().Jobs("").List(ctx, metav1.ListOptions{})
		if err != nil {
			return err
		}
		for _, job := range jobs.Items {
			if strings.HasPrefix(job.Namespace, f.name+"-") && job.Status.CompletionTime == nil {
				return fmt.Errorf("job %s is not complete", job.Name)
			}
		}
		if second := time.Now().Second(); scheduled && (second < 2 || second > 54) {
			return errors.New("a scheduled run is due")
		}
		return f.podsAreCurrent(ctx)
	})
}

// podsAreCurrent fails while a pod starts or stops, or has a status that its processes contradict.
func (f *faultTrial) podsAreCurrent(ctx context.Context) error {
	pods, err := f.client.CoreV1().Pods("").List(ctx, metav1.ListOptions{LabelSelector: composepod.ServiceLabel})
	if err != nil {
		return err
	}
	running := map[witnessKey]int{}
	for _, pod := range pods.Items {
		switch statuses := pod.Status.ContainerStatuses; {
		case !strings.HasPrefix(pod.Namespace, f.name+"-"), pod.Status.Phase == corev1.PodSucceeded, pod.Status.Phase == corev1.PodFailed:
		case pod.DeletionTimestamp != nil || len(statuses) == 0 || statuses[0].State.Waiting != nil:
			return fmt.Errorf("pod %s/%s starts or stops: %+v", pod.Namespace, pod.Name, pod.Status)
		case statuses[0].State.Running != nil:
			running[witnessKey{sideShoal, pod.Namespace, pod.Labels[composepod.ServiceLabel]}]++
		}
	}
	for _, s := range f.services {
		if key, processes := s.key(sideShoal), len(f.witness.running(s.key(sideShoal))); running[key] != processes {
			return fmt.Errorf("%s of %s has %d processes, and %d pods that run", s.name(), s.project, processes, running[key])
		}
	}
	return nil
}

// atRest fails until a service runs as it should on both sides. Shoal may also bring back one that Docker leaves down.
func (f *faultTrial) atRest(s *triedService) error {
	docker, shoal := len(f.witness.running(s.key(sideDocker))), len(f.witness.running(s.key(sideShoal)))
	wanted := map[string]int{runsAlways: 1, runsAsReplicas: 2}[s.runs]
	for _, side := range []string{sideDocker, sideShoal} {
		if s.runs != runsEachMinute && len(f.witness.startsOf(s.key(side))) == 0 {
			return fmt.Errorf("%s of %s has never started in %s", s.name(), s.project, side)
		}
	}
	if s.exits() && docker+shoal > 0 || docker < wanted || shoal < docker && !s.mayBeInterrupted() || shoal > max(wanted, 1) {
		return fmt.Errorf("%s of %s has %d containers in Docker, and %d in Shoal", s.name(), s.project, docker, shoal)
	}
	return nil
}

// settle waits until both sides have been at rest for faultQuiet.
func (f *faultTrial) settle() {
	seen, since := 0, time.Now()
	polling.Until(f.t, 3*often, 2*soon, "both sides are at rest after "+strings.Join(f.steps, ", "), func(ctx context.Context) error {
		err, starts := f.podsAreCurrent(ctx), 0
		for _, s := range f.services {
			err = errors.Join(err, f.atRest(s))
			starts += len(f.witness.startsOf(s.key(sideShoal))) + len(f.witness.startsOf(s.key(sideDocker)))
		}
		if err != nil || starts != seen {
			seen, since = starts, time.Now()
		}
		if time.Since(since) < faultQuiet {
			return cmp.Or(err, errNotYet)
		}
		return nil
	})
}

func (f *faultTrial) awaitRun(s *triedService, number int) {
	polling.Until(f.t, often, time.Minute+soon, s.name()+" runs", func(context.Context) error {
		if len(f.witness.startsOf(s.key(sideShoal))) < number {
			return errNotYet
		}
		return nil
	})
}

// awaitScheduledRuns waits for a run of each schedule that came after the last fault.
func (f *faultTrial) awaitScheduledRuns() {
	for _, s := range f.services {
		if s.runs == runsEachMinute {
			f.awaitRun(s, s.startsAtLastFault+1)
		}
	}
}

// runCron starts Docker's container of a scheduled service once for each minute that has begun, as the host's cron would.
func (f *faultTrial) runCron(s *triedService) {
	due := int(time.Now().Truncate(time.Minute).Sub(s.deployed.Truncate(time.Minute)) / time.Minute)
	for n := len(f.witness.startsOf(s.key(sideDocker))); n < due; n++ {
		_, err := f.daemon.run(f.t.Context(), "", "docker", "start", "--attach", s.project+"-"+s.name()+"-1")
		must(f.t, err)
	}
}

// compare reports each violation once.
func (f *faultTrial) compare() {
	f.settle()
	for _, s := range f.services {
		s.shoal = f.historyOf(s, sideShoal)
		if s.runs == runsEachMinute {
			f.runCron(s)
		}
		s.docker = f.historyOf(s, sideDocker)
		for check, err := range s.violations() {
			if what := s.project + "/" + s.name() + ": " + check; err != nil && !f.reported[what] {
				f.reported[what] = true
				f.t.Errorf("%s, after %s: %v", what, strings.Join(f.steps, ", "), err)
			}
		}
	}
}

func (f *faultTrial) historyOf(s *triedService, side string) (h serviceHistory) {
	h.starts = f.witness.startsOf(s.key(side))
	for _, start := range h.starts {
		if start.runs() && !s.exits() {
			files, err := start.files()
			must(f.t, errors.Join(err, start.err))
			h.files = append(h.files, files)
		}
	}
	return h
}
