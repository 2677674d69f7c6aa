package e2e

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"

	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

var (
	lifecycleSeed  = flag.Uint64("lifecycle.seed", 0, "the one seed that TestLifecycle runs")
	lifecycleFor   = flag.Duration("lifecycle.for", 0, "how long TestLifecycle runs fresh seeds")
	lifecycleSteps = flag.Int("lifecycle.steps", 12, "the length of a sequence with -lifecycle.seed or -lifecycle.for")
	lifecyclePeer  = flag.String("lifecycle.release", "", "the commit of a released peer that TestLifecycle runs instead of this build")
)

// TestLifecycle does to a Compose app what its owner might, in an order that follows from a script or a seed, and checks the app after
// every step. lifecycle_operations_test.go has the steps, and lifecycle_checks_test.go the checks.
func TestLifecycle(t *testing.T) {
	t.Parallel()
	binary := tools.peer
	if *lifecyclePeer != "" {
		binary = peerOf(t, *lifecyclePeer)
	}
	run := func(seed uint64, steps int) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { newLifecycle(t, binary, seed).run(steps) })
	}
	switch {
	case *lifecycleSeed != 0:
		run(*lifecycleSeed, *lifecycleSteps)
	case *lifecycleFor > 0:
		for end := time.Now().Add(*lifecycleFor); time.Now().Before(end) && !t.Failed(); {
			run(1+rand.Uint64N(1e9), *lifecycleSteps) // unseeded: a search, on request
		}
	default:
		for _, s := range scripts {
			t.Run(s.name, func(t *testing.T) {
				l := newLifecycle(t, binary, s.seed)
				l.script = &s
				l.run(len(s.steps))
			})
		}
		t.Run("pairs", func(t *testing.T) { testEveryPair(t, binary) })
	}
}

// lifecycleApp is the project, its release and its namespace.
const lifecycleApp = "shop"

// rowService is one service of the Compose file. It appends rows to its volume.
type rowService struct {
	// role is the same under every name, and so is port.
	role, name string
	port       int
	// volume is the name of a volume, or a local path.
	volume, target string
	replicas       int
	variable       int
	// fault is what an edit has broken.
	fault string
}

// lifecycle is one sequence on a cluster of its own.
type lifecycle struct {
	*project
	t    *testing.T
	seed uint64
	// step counts from 1, and random is that step's own source: what one step draws does not change the next.
	step   int
	random *rand.Rand
	// script is nil if the seed draws the operations. pending are the operations that its current step has yet to draw.
	script  *script
	pending []string

	services []*rowService
	// outage is the host that is killed, paused, drained or unhealthy.
	outage  atomic.Pointer[lab.Peer]
	clients []kubernetes.Interface
	ledger  *ledger
	// tunnelless is the host of the outage if only its tunnel is blocked.
	tunnelless atomic.Pointer[lab.Peer]
	// saidReady is set if the step's last command has reported that the release is ready.
	saidReady bool
	commands  []string
	// password is a variable that the services use, and that is stored in the cluster. It is empty until a step stores one.
	password string
	// path is the PATH of the owner's commands.
	path string
}

func newLifecycle(t *testing.T, binary string, seed uint64) *lifecycle {
	c := openClusterOf(t, lab.Config{Peers: 3, Binary: binary}, faults.Config{})
	awaitStatus(t, c.Peers[0], "all shards have three voters", settledOn(9, 3))
	l := &lifecycle{project: newProject(t, c, lifecycleApp, nil), t: t, seed: seed, ledger: newLedger(), services: []*rowService{
		{role: "db", name: "db", port: 8101, volume: "rows", target: "/data", replicas: 1},
		{role: "queue", name: "queue", port: 8102, volume: "./queue", target: "/data", replicas: 1},
	}}
	l.path = onlyGit(t)
	for i := range c.Peers {
		l.clients = append(l.clients, c.clientWithin(t, i, soon/2))
	}
	l.save()
	return l
}

// describe logs the sequence. It runs last, so that a failure comes first in the output: CI's summary shows only the first lines.
func (l *lifecycle) describe(repeat string) {
	l.t.Logf("to repeat: %s\n\n%s\n", repeat, strings.Join(l.commands, "\n"))
	if l.t.Failed() {
		l.show(l.t)
	}
}

func (l *lifecycle) run(steps int) {
	repeat := fmt.Sprintf("just lifecycle --seed %d --steps %d", l.seed, steps)
	if l.script != nil {
		repeat = "just e2e " + l.t.Name()
	}
	defer l.describe(repeat)
	defer l.keepAppending()()
	l.succeeds("set keep-deleted 1h")
	l.note("cat >compose.yaml <<EOF\n%sEOF", l.composeFile())
	l.perform(operation{name: "deploy", do: (*lifecycle).up})
	for l.step = 1; l.step <= steps; l.step++ {
		l.random = rand.New(rand.NewPCG(l.seed, uint64(l.step)))
		if l.script != nil {
			l.performScripted(l.script.steps[l.step-1])
		} else {
			l.perform(l.draw(operations))
		}
	}
	l.perform(operation{name: "deploy at the end", do: (*lifecycle).up})
	l.checkUnmountedVolumes()
}

func (l *lifecycle) draw(among []operation) operation {
	if l.script != nil {
		return l.drawScripted(among)
	}
	var lots []operation
	for _, o := range among {
		lots = append(lots, slices.Repeat([]operation{o}, o.weight)...)
	}
	return lots[l.random.IntN(len(lots))]
}

func (l *lifecycle) perform(o operation) {
	begun := time.Now()
	l.note("# step %d: %s", l.step, o.name)
	o.do(l)
	l.check()
	l.note("#   took %s", time.Since(begun).Round(time.Second))
}

// note adds a line to the sequence that a failure prints.
func (l *lifecycle) note(format string, args ...any) {
	l.commands = append(l.commands, fmt.Sprintf(format, args...))
}

func (l *lifecycle) composeFile() string {
	services, volumes := "", ""
	for _, s := range l.services {
		image, verb := testImage, "rows"
		switch s.fault {
		case missingImage:
			image = missingImage
		case crashingImage:
			verb = crashingImage
		}
		variables := fmt.Sprint("VARIABLE: ", s.variable)
		if l.password != "" {
			variables += `, PASSWORD: "${PASSWORD:-default}"`
		}
		services += fmt.Sprintf("  %s: {image: %q, pull_policy: never, restart: always, command: [%s, %s, %s], environment: {%s},\n"+
			"    volumes: [\"%s:%s\"], ports: [\"%d:8080\"], labels: {port: \"%[9]d\"}, deploy: {replicas: %d, update_config: {monitor: 1s}}}\n",
			s.name, image, verb, s.target, s.volume, variables, s.volume, s.target, s.port, s.replicas)
		if !strings.HasPrefix(s.volume, "./") {
			volumes += s.volume + ": {}, "
		}
	}
	return "services:\n" + services + "volumes: {" + strings.TrimSuffix(volumes, ", ") + "}\n"
}

func (l *lifecycle) save() { l.write(l.t, "compose.yaml", l.composeFile()) }

// living returns the index of the host that the owner uses.
func (l *lifecycle) living() int {
	return slices.IndexFunc(l.Peers, func(peer *lab.Peer) bool { return peer != l.outage.Load() })
}

func (l *lifecycle) api() kubernetes.Interface { return l.clients[l.living()] }

// command runs `peer` in the project's directory. It is killed as soon as its output has killAt, unless that is empty.
func (l *lifecycle) command(line, killAt string) (output string, succeeded bool) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(l.t.Context(), 6*soon)
	defer cancel()
	host := l.Peers[l.living()]
	out := &killingBuffer{at: killAt, kill: cancel}
	command := exec.CommandContext(ctx, host.Binary, strings.Fields(line)...)
	command.Env = []string{"SHOAL_DATA_DIR=" + host.Dir, "HOME=" + l.Dir, "TMPDIR=" + os.TempDir(), "PATH=" + l.path}
	command.Dir = l.dir
	command.Stdout = out
	command.Stderr = out
	must(l.t, host.Host.Do(command.Start))
	err := command.Wait()
	output = out.text.String()
	l.note("peer %s", line)
	if strings.Contains(output, "Also revert the stored PASSWORD") {
		l.readPassword()
	}
	if lines := strings.Split(strings.TrimSpace(output), "\n"); err != nil {
		l.note("#   %v: %s", err, lines[len(lines)-1])
	}
	if ctx.Err() == context.DeadlineExceeded {
		l.t.Fatalf("peer %s does not return:\n%s", line, output)
	}
	l.saidReady = strings.Contains(output, "of release "+lifecycleApp+" is ready.")
	return output, err == nil
}

func (l *lifecycle) succeeds(format string, args ...any) string {
	l.t.Helper()
	line := fmt.Sprintf(format, args...)
	output, succeeded := l.command(line, "")
	if !succeeded {
		l.t.Fatalf("peer %s failed:\n%s", line, output)
	}
	return output
}

type killingBuffer struct {
	text bytes.Buffer
	at   string
	kill func()
}

func (b *killingBuffer) Write(p []byte) (int, error) {
	b.text.Write(p)
	if b.at != "" && strings.Contains(b.text.String(), b.at) {
		b.kill()
	}
	return len(p), nil
}
