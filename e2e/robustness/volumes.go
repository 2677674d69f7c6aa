package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	"shoal/peer/host/datadir"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/containerd"
	"shoal/runtime/replvol/control"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

type volumesCommand struct {
	For    time.Duration `help:"How long to go on." default:"1h"`
	Seed   int64         `help:"Of everything that is drawn. Default: one of its own, which is printed."`
	Faults []string      `help:"Which faults: see e2e/robustness/volumefaults.go. Default: all."`
	Binary string        `help:"The peer's executable." default:"bin/peer"`
	Out    string        `help:"Directory for what a failure leaves behind." default:"."`
}

// recoveryLimit bounds each wait after a fault.
const recoveryLimit = 3 * time.Minute

// trial is a cluster with a database on two replicas and a scribe on three.
type trial struct {
	*lab.Lab
	*faults.Injector
	chance *rand.Rand
	say    func(format string, args ...any)
	book   string
	image  string // the archive of the pods' image
	db     *lab.Database
	ledger *lab.Ledger
}

// Run injects one random fault after another. After each, both workloads must write again with no data lost, and all replicas must get
// in sync.
func (c *volumesCommand) Run(ctx context.Context, out io.Writer) (err error) {
	if c.Seed == 0 {
		c.Seed = rand.Int64N(1_000_000)
	}
	if len(c.Faults) == 0 {
		c.Faults = slices.Sorted(maps.Keys(volumeFaults))
	}
	for _, name := range c.Faults {
		if volumeFaults[name] == nil {
			return fmt.Errorf("there is no fault %q; there are %v", name, slices.Sorted(maps.Keys(volumeFaults)))
		}
	}
	if c.Binary, err = filepath.Abs(c.Binary); err != nil {
		return err
	}
	t := &trial{Injector: faults.New(faults.Config{Disk: 4 << 30, Memory: 512 << 20}), chance: rand.New(rand.NewPCG(uint64(c.Seed), 0))}
	t.say = func(format string, args ...any) {
		fmt.Fprintf(out, "%s "+format+"\n", append([]any{time.Now().Format(time.TimeOnly)}, args...)...)
	}
	t.say("seed %d: faults %v", c.Seed, c.Faults)
	if t.Lab, err = lab.Open(ctx, lab.Config{Peers: 3, Binary: c.Binary, Equip: t.Equip, Progress: lab.Progress(out)}); err != nil {
		return err
	}
	defer func() {
		if err != nil && ctx.Err() == nil {
			err = errors.Join(err, t.keep(filepath.Join(c.Out, fmt.Sprint("robustness-volumes-", c.Seed))))
		}
		err = errors.Join(err, t.Close())
	}()
	if err := t.begin(ctx); err != nil {
		return err
	}
	defer t.ledger.Stop()
	count, began := 0, time.Now()
	for ; time.Since(began) < c.For; count++ {
		if count%len(c.Faults) == 0 { // each once, in another order
			t.chance.Shuffle(len(c.Faults), func(i, j int) { c.Faults[i], c.Faults[j] = c.Faults[j], c.Faults[i] })
		}
		if err := t.round(ctx, c.Faults[count%len(c.Faults)]); err != nil {
			return err
		}
	}
	rows, err := t.end(ctx)
	if err == nil {
		t.say("%d faults in %s; %d rows and all blocks that were acknowledged are there, the replicas are equal, and so are the restored backups",
			count,
			time.Since(began).Round(time.Second), rows)
	}
	return err
}

const scribeManifest = `{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: three}, provisioner: replicated.shoal.io,
  parameters: {copies: "3"}, volumeBindingMode: WaitForFirstConsumer}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: scribe}
spec:
  selector: {matchLabels: {app: scribe}}
  template:
    metadata: {labels: {app: scribe}, annotations: {cluster-autoscaler.kubernetes.io/safe-to-evict: "true"}} # all hosts have the paths
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 0}]
      containers:
      - {name: scribe, image: %q, command: [/robustness, scribe, /volume, /book], securityContext: {runAsUser: 0},
         volumeDevices: [{name: data, devicePath: /volume}], volumeMounts: [{name: program, mountPath: /robustness}, {name: book, mountPath: /book}]}
      volumes: [{name: program, hostPath: {path: %q}}, {name: book, hostPath: {path: %q}}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {storageClassName: three, volumeMode: Block, accessModes: [ReadWriteOnce], resources: {requests: {storage: %dMi}}}
`

func (t *trial) begin(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	t.book = filepath.Join(t.Dir, "book")
	t.image, err = t.LoadPostgres(ctx)
	if err := errors.Join(err, os.Mkdir(t.book, 0o755)); err != nil {
		return err
	}
	if err := t.apply(ctx, fmt.Sprintf(scribeManifest, lab.PostgresImage, program, t.book, scribeMiB)); err != nil {
		return err
	}
	if t.db, err = t.StartDatabase(ctx, "default"); err != nil {
		return err
	}
	t.ledger = t.db.Write(ctx, 20*time.Millisecond, 2*time.Second)
	if _, err = t.recovered(ctx); err != nil {
		return err
	}
	return t.startBackups(ctx)
}

func (t *trial) apply(ctx context.Context, manifests string) error {
	file := filepath.Join(t.Dir, "manifests.yaml")
	if err := os.WriteFile(file, []byte(manifests), 0o600); err != nil {
		return err
	}
	_, err := t.command(ctx, "apply", "-f", file)
	return err
}

// command runs a command on a peer that is up.
func (t *trial) command(ctx context.Context, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, recoveryLimit)
	defer cancel()
	for ; ; time.Sleep(250 * time.Millisecond) {
		peer, err := t.Living(rand.IntN(len(t.Peers))) // not from the seed, or the number of commands would change the faults
		if err != nil {
			return "", err
		}
		if out, err := peer.Command(ctx, args...); err == nil || ctx.Err() != nil || !starting.MatchString(err.Error()) {
			return out, err
		}
	}
}

var starting = regexp.MustCompile(`is starting|no peer runs|cannot be read while`)

func (t *trial) volumes(ctx context.Context) (all []adminapi.Volume, err error) {
	out, err := t.command(ctx, "volume", "list", "-o", "json")
	if err == nil {
		err = json.Unmarshal([]byte(out), &all)
	}
	return all, err
}

// until polls until a check returns nil, and fails at once on a brokenPromise.
func until(ctx context.Context, what string, check func() error) error {
	for limit := time.Now().Add(recoveryLimit); ; time.Sleep(250 * time.Millisecond) {
		if err := check(); err == nil || errors.Is(err, errFailed) {
			return err
		} else if ctx.Err() != nil || time.Now().After(limit) {
			return fmt.Errorf("it does not come true that %s: %w", what, err)
		}
	}
}

// whole returns the volumes once each has all its replicas, and no others.
func (t *trial) whole(ctx context.Context) (all []adminapi.Volume, err error) {
	err = until(ctx, "all copies are in sync", func() (err error) {
		all, err = t.volumes(ctx)
		for _, v := range all {
			if v.State != "Healthy" || len(v.Copies) != v.Wanted {
				return fmt.Errorf("%s: %s", v.Claim, v.Message)
			}
		}
		return err
	})
	return all, err
}

// recovered waits until both workloads write again, and all replicas are in sync.
func (t *trial) recovered(ctx context.Context) ([]adminapi.Volume, error) {
	since := time.Now()
	waiting, cancel := context.WithTimeout(ctx, recoveryLimit)
	defer cancel()
	if _, err := t.ledger.Await(waiting, since); err != nil {
		return nil, err
	}
	if _, err := t.ledger.Check(ctx); err != nil {
		return nil, err
	}
	err := until(ctx, "the scribe writes", func() error {
		last, err := readBook(t.book)
		if err == nil && !last.After(since) {
			err = fmt.Errorf("not since %s", last.Format(time.TimeOnly))
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	return t.whole(ctx)
}

// round aims a fault at a host with a replica of one of the volumes, possibly the host of its pod.
func (t *trial) round(ctx context.Context, name string) error {
	all, err := t.whole(ctx)
	if err != nil {
		return err
	}
	a := aim{volume: all[t.chance.IntN(len(all))], span: time.Duration(500+t.chance.IntN(12_000)) * time.Millisecond}
	var hosts []*lab.Peer
	for _, peer := range t.Peers {
		if slices.ContainsFunc(a.volume.Copies, func(c adminapi.VolumeCopy) bool { return c.Node == peer.Name }) {
			hosts = append(hosts, peer)
		}
	}
	t.chance.Shuffle(len(hosts), func(i, j int) { hosts[i], hosts[j] = hosts[j], hosts[i] })
	a.host, a.other = hosts[0], hosts[1]
	t.say("%s: %s, %s, %s; %s is on %s", name, a.host.Name, a.other.Name, a.span, a.volume.Claim, a.volume.UsedOn)
	if err := errors.Join(volumeFaults[name](ctx, t, a), t.SetLoss()); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	for _, peer := range t.Peers {
		if peer.Pid() == 0 {
			if err := peer.Start(); err != nil {
				return err
			}
		}
	}
	if all, err = t.recovered(ctx); err != nil {
		return err
	}
	for _, v := range all {
		err = errors.Join(err, t.sound(ctx, v))
	}
	return err
}

// sound verifies that all blocks of a volume's replicas match their checksums without repair, and that the replicas are
// equal.
func (t *trial) sound(ctx context.Context, v adminapi.Volume) error {
	said, err := t.command(ctx, "volume", "scrub", v.Name)
	if err == nil && damage.MatchString(said) {
		err = fmt.Errorf("%w: %s: %s", errFailed, v.Claim, said)
	}
	images := t.images(v)
	for i := 1; i < len(images); i++ {
		err = errors.Join(err, alike(images[0], images[i]))
	}
	return err
}

var damage = regexp.MustCompile(`[1-9]\d* (damaged|lost)`)

func (t *trial) images(v adminapi.Volume) (images []string) {
	for _, peer := range t.Peers {
		onRecord := slices.ContainsFunc(v.Copies, func(c adminapi.VolumeCopy) bool { return c.Node == peer.Name })
		if image := faults.Image(peer, v.Name); image != "" && onRecord {
			images = append(images, image)
		}
	}
	return images
}

// end stops the pods, compares the images, and restores a backup of each volume.
func (t *trial) end(ctx context.Context) (rows int, err error) {
	t.ledger.Stop()
	if rows, err = t.ledger.Check(ctx); err != nil {
		return 0, err
	}
	if _, err := t.command(ctx, "delete", "statefulsets", "--all", "--cascade=foreground"); err != nil {
		return 0, err
	}
	var all []adminapi.Volume
	err = until(ctx, "the volumes are handed over", func() (err error) {
		all, err = t.whole(ctx)
		if slices.ContainsFunc(all, func(v adminapi.Volume) bool { return v.UsedOn != "" }) {
			return errors.New("one is in use")
		}
		return err
	})
	for _, v := range all {
		images := t.images(v)
		for _, image := range images[1:] {
			err = errors.Join(err, tool(ctx, "cmp", images[0], image))
		}
		if isDatabase(v) {
			err = errors.Join(err, faults.CheckExt4(t.Lab, images[0]))
		}
	}
	if err == nil {
		err = t.backUp(ctx)
	}
	for _, v := range all {
		if err == nil {
			err = t.restoreAndCompare(ctx, v)
		}
	}
	_, verdict := readBook(t.book)
	return rows, errors.Join(err, verdict)
}

func tool(ctx context.Context, name string, args ...string) error {
	if out, err := exec.CommandContext(ctx, name, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", name, err, out)
	}
	return nil
}

// keep saves the replicas, the logs of the peers and volume servers, and the cluster's status.
func (t *trial) keep(dir string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err := os.MkdirAll(dir, 0o755)
	for _, peer := range t.Peers {
		_ = tool(ctx, "cp", "-a", "--sparse=always", datadir.Dir(peer.Dir).Copies(), filepath.Join(dir, peer.Name)) // it may have none
		for name, from := range map[string]string{".log": peer.Log, ".volumes": control.Place{StateDir: containerd.StateDir(peer.Dir)}.LogFile()} {
			text, _ := os.ReadFile(from) // a power loss may remove the volume server's log
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, peer.Name+name), text, 0o644))
		}
	}
	volumes, _ := t.command(ctx, "volume", "list") // best effort
	objects, _ := t.command(ctx, "get", "nodes,pods,events", "-o", "wide")
	database, _ := t.command(ctx, "logs", "postgres-0")
	t.say("logs: %s", dir)
	return errors.Join(err, os.WriteFile(filepath.Join(dir, "cluster"), []byte(volumes+objects+database), 0o644))
}
