package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"shoal/internal/rules/composepod"
	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/releaseapi"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/rig"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// volumeBackups is a cluster that backs up to a directory.
type volumeBackups struct {
	*cluster
	dir, key string
}

func TestVolumeBackups(t *testing.T) {
	t.Parallel()
	b := enableBackups(t, openCluster(t, 2))
	b.says(t, "set", "keep-deleted", "off") // only the backups have the data of a deleted claim
	b.takeSteps(t, []step{
		{"a pod's claims are saved at one instant, and restored after their deletion", b.group},
		{"a restore refuses a target that does not fit", b.badTargets},
		{"a claim that was bound again gets the backup of its own volume", b.rebinding},
		{"a broken chain, a full volume and a wrong Secret are reported", b.reports},
		{"the passphrase changes", b.passphrase},
		{"backups of deleted volumes expire", b.retention},
		{"a pod's local and replicated claims are restored from one backup", b.mixedPod},
		{"a copy of a Compose volume shows the same files", b.composeCopies},
	})
}

func TestVolumesOfTheLastRelease(t *testing.T) {
	t.Parallel()
	released, current := openReleasedVolumes(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	must(t, rig.Drill(ctx, released, current))
}

// openReleasedVolumes opens and restores what the last release wrote: plain and encrypted volumes, and their backup chains. It returns copies
// of the release's volume server and of this build's.
func openReleasedVolumes(t *testing.T) (released, current string) {
	b := enableBackups(t, openClusterOf(t, lab.Config{Peers: 2, Binary: peerOf(t, lastRelease)}, faults.Config{}))
	const ns = "old"
	claims, pods := []string{"plain", "vault"}, holder("plain", "")+holder("vault", "")
	b.kubectl(t, "create", "namespace", ns)
	b.kubectl(t, "-n", ns, "create", "secret", "generic", "key", "--from-literal=passphrase=first")
	b.apply(t, ns, encryptedClass+replicatedClaim("plain", "replicated", "64Mi", "")+replicatedClaim("vault", "encrypted", "64Mi", "")+pods)
	inBoth := func(script string, wanted ...string) {
		t.Helper()
		for _, claim := range claims {
			wants(t, b.in(t, ns, claim, script), wanted...)
		}
	}
	inBoth("head -c 5000000 /dev/urandom >/data/large; md5sum /data/large >/data/sum")
	b.apply(t, ns, localClaim("own", "peer-2", ""))
	b.in(t, ns, "own", "echo own >/data/state")
	b.backUp(t)
	inBoth("echo incremental >/data/state")
	b.backUp(t)
	b.says(t, "backup", "create", "--wait") // also for the local volume
	inBoth("echo newest >/data/state; sync")
	if files := b.files(t, "*", "changes"); len(files) < 2 {
		t.Fatalf("the release wrote the incremental backups %v", files)
	}
	checked := must1(exec.CommandContext(t.Context(), tools.peer, "backup", "check", "--key-file", b.key, b.dir).CombinedOutput())(t)
	wants(t, flat(string(checked)), "old/own local", "The backup is whole and can be restored")
	released = copyVolumeServer(t, b.Peers[0])
	for _, peer := range b.Peers {
		peer.Binary = tools.peer
		_, err := peer.Command(t.Context(), "upgrade", "--here")
		must(t, err)
	}
	b.stop(t, ns, claims...)
	b.apply(t, ns, pods)
	inBoth("md5sum -c /data/sum; cat /data/state", "OK", "newest")
	wants(t, b.says(t, "backup", "check", "--key-file", b.key, b.dir), "old/plain", "old/vault", "can be restored")

	b.changePassphrase(t, ns+"/vault", "second")
	b.stop(t, ns, claims...)
	b.kubectl(t, "-n", ns, "delete", "pvc", "plain")
	b.apply(t, ns, replicatedClass("xfs", "parameters: {csi.storage.k8s.io/fstype: xfs}, volumeBindingMode: WaitForFirstConsumer")+
		replicatedClaim("xfs", "xfs", "300Mi", ""))
	b.fails(t, b.restore(ns+"/xfs", "--of", ns+"/plain", "--yes"), "file system ext4")
	for _, claim := range claims {
		b.says(t, b.restore(ns+"/"+claim, "--yes")...)
	}
	b.apply(t, ns, pods)
	inBoth("md5sum -c /data/sum; cat /data/state", "OK", "incremental")
	return released, copyVolumeServer(t, b.Peers[0])
}

func copyVolumeServer(t *testing.T, peer *lab.Peer) string {
	t.Helper()
	var binary []byte
	polling.Until(t, often, soon, "a volume server runs", func(context.Context) (err error) {
		pids := peer.VolumeProcesses(control.RoleServe)
		if len(pids) != 1 {
			return errNotYet
		}
		binary, err = os.ReadFile(fmt.Sprintf("/proc/%d/exe", pids[0]))
		return err
	})
	path := filepath.Join(t.TempDir(), "peer-volumes")
	syscall.ForkLock.RLock() // a process that a parallel test forks meanwhile would keep the file busy
	defer syscall.ForkLock.RUnlock()
	must(t, os.WriteFile(path, binary, 0o700))
	return path
}

var encryptedClass = replicatedClass("encrypted", `volumeBindingMode: WaitForFirstConsumer, parameters: {
  csi.storage.k8s.io/node-stage-secret-name: key, csi.storage.k8s.io/node-stage-secret-namespace: "${pvc.namespace}"}`)

func enableBackups(t *testing.T, c *cluster) volumeBackups {
	b := volumeBackups{c, filepath.Join(c.Dir, "backups"), filepath.Join(c.Dir, "key")}
	must(t, os.Mkdir(b.dir, 0o700))
	b.says(t, "set", "backup-key", strings.TrimSpace(b.says(t, "backup", "key", b.key)))
	// For 0.7: its peers do not know the switch for scheduled work, and would add a backup to a test that runs at 03:00 UTC.
	b.says(t, "set", "backup-schedule", "720h")
	b.says(t, "set", "backup-to", b.dir)
	b.says(t, "backup", "create") // or the first scheduled one would come at any time
	return b
}

// backUp returns when all volumes have followed a new cluster backup.
func (b volumeBackups) backUp(t *testing.T) {
	t.Helper()
	begun := time.Now()
	b.says(t, "backup", "create")
	polling.Until(t, often, soon, "all volumes are backed up", func(ctx context.Context) error {
		all, err := b.volumes(ctx)
		for _, v := range all {
			if v.State != "Deleting" && (v.BackedUp.Before(begun) || !v.BackupDueSince.IsZero()) {
				return fmt.Errorf("%+v", v)
			}
		}
		return err
	})
}

func (b volumeBackups) files(t *testing.T, volume, kind string) []string {
	files, err := filepath.Glob(filepath.Join(b.dir, "volume-"+volume+"-*."+kind))
	must(t, err)
	return files
}

func (b volumeBackups) restore(claim string, more ...string) []string {
	return append([]string{"backup", "restore-volume", claim, b.dir, "--key-file", b.key}, more...)
}

func (b volumeBackups) changePassphrase(t *testing.T, claim, passphrase string) {
	t.Helper()
	file := filepath.Join(b.Dir, "passphrase")
	must(t, os.WriteFile(file, []byte("\ufeff"+passphrase+"\r\n"), 0o600))
	wants(t, b.says(t, "volume", "passphrase", claim, "--passphrase-file", file), "Changed the passphrase of "+claim)
}

// fails runs a command that must fail with all of the wanted texts.
func (c *cluster) fails(t *testing.T, args []string, wanted ...string) {
	t.Helper()
	out, err := c.Peers[0].Command(t.Context(), args...)
	if err == nil {
		t.Fatalf("%v succeeds: %s", args, out)
	}
	wants(t, err.Error(), wanted...)
}

// stop deletes the holders of claims, and waits until their volumes are unused.
func (c *cluster) stop(t *testing.T, namespace string, claims ...string) {
	t.Helper()
	c.kubectl(t, append([]string{"-n", namespace, "delete", "pod"}, claims...)...)
	for _, claim := range claims {
		c.unused(t, namespace+"/"+claim)
	}
}

// listSays waits until `peer volume list` has all of the wanted texts, wherever it breaks its lines.
func (c *cluster) listSays(t *testing.T, wanted ...string) {
	t.Helper()
	polling.Until(t, often, soon, fmt.Sprintf("the list of volumes has %q", wanted), func(context.Context) error {
		list := strings.Join(strings.Fields(c.says(t, "volume", "list")), " ")
		if slices.ContainsFunc(wanted, func(w string) bool { return !strings.Contains(list, w) }) {
			return errors.New(list)
		}
		return nil
	})
}

const backedUp = "saved" // a namespace

// databasePod mounts the claims data and wal.
func databasePod(script string) string {
	return fmt.Sprintf(`{apiVersion: v1, kind: Pod, metadata: {name: db}, spec: {terminationGracePeriodSeconds: 1,
  containers: [{name: main, image: %q, command: [sh, -c, %q], volumeMounts: [{name: data, mountPath: /data}, {name: wal, mountPath: /wal}]}],
  volumes: [{name: data, persistentVolumeClaim: {claimName: data}}, {name: wal, persistentVolumeClaim: {claimName: wal}}]}}`, testImage, script)
}

func (b volumeBackups) group(t *testing.T) {
	b.kubectl(t, "create", "namespace", backedUp)
	b.apply(t, backedUp, replicatedClaim("data", "replicated", "64Mi", "")+replicatedClaim("wal", "replicated", "64Mi", "")+
		databasePod("while :; do for d in wal data; do echo >>/$d/log; sync /$d/log; done; done"))
	b.kubectl(t, "-n", backedUp, "label", "pvc", "data", "app=db")
	b.in(t, backedUp, "db", "for d in data wal; do head -c 20000000 /dev/urandom >/$d/large; done; md5sum /data/large /wal/large >/data/sum; sync")
	b.backUp(t)
	b.kubectl(t, "-n", backedUp, "delete", "pod/db", "pvc/data", "pvc/wal")

	// One claim is missing. The other was applied again, and waits for its first pod.
	b.apply(t, backedUp, replicatedClaim("wal", "replicated", "96Mi", ""))
	wants(t, b.says(t, "backup", "list-volumes", b.dir, "--key-file", b.key), "saved/data", "saved/wal", "full", "complete")
	wants(t, b.says(t, b.restore("saved/data")...), "Taken together with saved/wal", "new volume of 64 MiB", "Nothing was changed")
	b.refused(t, "", []string{"not found"}, "-n", backedUp, "get", "pvc", "data")
	for _, claim := range []string{"saved/data", "saved/wal"} {
		wants(t, b.says(t, b.restore(claim, "--yes")...), "is restored on peer-1")
	}
	wants(t, b.kubectl(t, "-n", backedUp, "get", "pvc", "-l", "app=db"), "data", "Bound")
	b.apply(t, backedUp, databasePod("sleep 1000"))
	counts := strings.Fields(b.in(t, backedUp, "db", "md5sum -c /data/sum >/dev/null; wc -l </wal/log; wc -l </data/log"))
	wal, _ := strconv.Atoi(counts[0])
	if data, _ := strconv.Atoi(counts[1]); data == 0 || wal != data && wal != data+1 {
		t.Errorf("the log has %d records and the data %d, which the pod never had at one instant", wal, data)
	}
	b.kubectl(t, "-n", backedUp, "delete", "pod", "db")
}

func (b volumeBackups) mixedPod(t *testing.T) {
	const ns = "mixed"
	b.kubectl(t, "create", "namespace", ns)
	b.apply(t, ns, replicatedClaim("data", "local", "1Mi", "")+replicatedClaim("wal", "replicated", "64Mi", "")+
		databasePod("while :; do echo >>/data/log; usleep 5000; done"))
	b.in(t, ns, "db", "echo saved | tee /data/state >/wal/state; sync")
	b.says(t, "set", "backup-max-pause", "1m") // the machine may be loaded
	saved := regexp.MustCompile(`mixed/wal replicated (\S+)`).FindStringSubmatch(flat(b.says(t, "backup", "create", "--wait")))
	if saved == nil {
		t.Fatal("the backup does not list mixed/wal")
	}
	b.in(t, ns, "db", "echo later | tee /data/state >/wal/state; sync")
	b.says(t, "set", "backup-max-pause", "1ms")
	b.fails(t, []string{"backup", "create", "--wait"}, "it lacks mixed/data, mixed/wal")
	b.fails(t, []string{"backup", "check", "--key-file", b.key, b.dir},
		"mixed/data: a restore takes its data from "+saved[1], "mixed/wal: a restore takes its data from "+saved[1])
	wants(t, b.says(t, "backup", "check", "--key-file", b.key, b.dir, "--at", saved[1]), "The backup is whole")
	b.kubectl(t, "-n", ns, "delete", "pod", "db")
	b.unused(t, ns+"/wal")
	wants(t, b.says(t, b.restore(ns+"/wal", "--yes")...), "from "+saved[1], "is not used", "Taken together with mixed/data")
	wants(t, b.says(t, b.restore(ns+"/data", "--at", saved[1], "--yes")...), "from "+saved[1])
	b.apply(t, ns, databasePod("sleep 1000"))
	wants(t, b.in(t, ns, "db", "cat /data/state /wal/state"), "saved\nsaved")
}

// composeCopies has claims as `peer up` creates them. Their services see the subdirectory data.
func (b volumeBackups) composeCopies(t *testing.T) {
	const ns = "copies"
	b.kubectl(t, "create", "namespace", ns)
	b.says(t, "set", "backup-max-pause", "1m")
	for name, class := range map[string]string{"rows": "replicated", "staged": "local", "plain": "local"} {
		b.apply(t, ns, replicatedClaim(name, class, "32Mi", "")+holder(name, ""))
		b.in(t, ns, name, "mkdir /data/data; echo "+name+" >/data/data/table; sync")
		if name != "plain" {
			b.kubectl(t, "-n", ns, "label", "pvc", name, composepod.ProjectLabel+"=shop")
			b.kubectl(t, "-n", ns, "annotate", "pvc", name, releaseapi.ClaimSourceAnnotation+"=volume "+name)
		}
	}
	b.says(t, "backup", "create", "--wait")
	b.stop(t, ns, "rows")
	b.kubectl(t, "-n", ns, "delete", "pod", "staged", "plain")
	shows := func(claim, want string) {
		t.Helper()
		dir := filepath.Join(b.Dir, "exported-"+claim)
		b.says(t, "volume", "export", ns+"/"+claim, dir)
		wants(t, read(t, filepath.Join(dir, "table")), want)
	}
	b.says(t, b.restore(ns+"/rows-copy", "--of", ns+"/rows", "--yes")...)
	shows("rows-copy", "rows")
	b.apply(t, ns, replicatedClaim("clone", "replicated", "32Mi", "dataSource: {kind: PersistentVolumeClaim, name: rows}")+holder("clone", ""))
	b.in(t, ns, "clone", "true")
	b.stop(t, ns, "clone")
	shows("clone", "rows")

	b.fails(t, b.restore(ns+"/staged", "--of", ns+"/plain", "--yes"), "services would not see the files")
	b.says(t, b.restore(ns+"/plain", "--of", ns+"/staged", "--yes")...)
	shows("plain", "staged")

	// The stage is local. The commands of the refusal bring the files into it.
	_, refusal := b.Peers[0].Command(t.Context(), b.restore(ns+"/staged", "--of", ns+"/rows", "--yes")...)
	commands := regexp.MustCompile("`peer ([^`]+)`").FindAllStringSubmatch(flat(fmt.Sprint(refusal)), -1)
	if len(commands) != 3 {
		t.Fatalf("the refusal is %v", refusal)
	}
	complete := strings.NewReplacer("FILE", b.key+" --yes", "old.tar", filepath.Join(b.Dir, "old.tar"), "--replace", "--replace --yes")
	for _, command := range commands {
		b.says(t, strings.Fields(complete.Replace(command[1]))...)
	}
	shows("staged", "rows")
}

func (b volumeBackups) badTargets(t *testing.T) {
	b.kubectl(t, "-n", backedUp, "create", "secret", "generic", "key", "--from-literal=passphrase=first")
	b.apply(t, backedUp, encryptedClass+replicatedClass("immediate", "")+replicatedClaim("small", "immediate", "32Mi", "volumeMode: Block")+
		replicatedClaim("raw", "immediate", "64Mi", "volumeMode: Block")+replicatedClaim("locked", "encrypted", "64Mi", "")+
		replicatedClaim("huge", "replicated", "7Ti", "")+replicatedClaim("folder", "local", "64Mi", ""))
	b.kubectl(t, "-n", backedUp, "wait", "pvc/small", "pvc/raw", "--for=jsonpath={.status.phase}=Bound", "--timeout=60s")
	for claim, cause := range map[string]string{
		"saved/small": "has only 32 MiB", "saved/raw": "volume mode Block", "saved/locked": "storage class is encrypted", "saved/huge": "free space",
		"saved/folder": "does not provision replicated volumes", "nowhere/data": `namespaces "nowhere" not found`,
	} {
		b.fails(t, b.restore(claim, "--of", "saved/data"), cause)
		b.fails(t, b.restore(claim, "--of", "saved/data", "--yes"), cause)
	}
	b.fails(t, b.restore("saved/data", "--yes"), "no backup", "saved/data was re-created", "--of saved/data")
	b.kubectl(t, "-n", backedUp, "delete", "pvc", "small", "raw", "locked", "huge", "folder")
}

func (b volumeBackups) rebinding(t *testing.T) {
	old, renamed := b.volumeIs(t, "saved/data", "Healthy").Name, b.volumeIs(t, "saved/wal", "Healthy").Name
	b.kubectl(t, "patch", "pv", old, renamed, "-p", `{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}`)
	b.kubectl(t, "-n", backedUp, "delete", "pvc", "data", "wal")
	b.kubectl(t, "patch", "pv", renamed, "-p", `{"spec":{"claimRef":null}}`)
	b.apply(t, backedUp, replicatedClaim("data", "replicated", "96Mi", "volumeName: "+renamed)+holder("data", ""))
	b.in(t, backedUp, "data", "echo renamed >/data/state")
	b.backUp(t)
	b.listSays(t, "saved/data (released) 64 MiB", "saved/data 96 MiB")
	b.stop(t, backedUp, "data")
	wants(t, b.says(t, b.restore("saved/data", "--yes")...), "volume-"+renamed)
	b.apply(t, backedUp, holder("data", ""))
	wants(t, b.in(t, backedUp, "data", "cat /data/state"), "renamed")
	b.fails(t, b.restore("saved/copy", "--of", "saved/data"), "has had 2 volumes")
	b.kubectl(t, "delete", "pv", old)
	b.says(t, "volume", "delete", old)
}

func (b volumeBackups) reports(t *testing.T) {
	b.apply(t, backedUp, replicatedClaim("vault", "encrypted", "64Mi", "")+holder("vault", ""))
	b.in(t, backedUp, "vault", "echo jewels >/data/file")
	b.backUp(t)
	b.says(t, "backup", "create", "--wait")
	full := b.files(t, b.volumeIs(t, "saved/data", "Healthy").Name, "whole")
	lost := filepath.Base(full[len(full)-1])
	must(t, os.Remove(filepath.Join(b.dir, lost)))
	b.kubectl(t, "-n", backedUp, "patch", "secret", "key", "-p", `{"stringData":{"passphrase":"random"}}`)
	b.in(t, backedUp, "data", "echo live >/data/state; dd if=/dev/zero of=/data/filler bs=1M 2>/dev/null || true; sync")

	check := []string{"backup", "check", "--key-file", b.key, b.dir}
	b.fails(t, check, "saved/data: backup file "+lost+" is missing")
	b.fails(t, b.restore("saved/data"), lost+" is missing")
	wants(t, b.says(t, "backup", "list-volumes", b.dir, "--key-file", b.key, "--of", "saved/data"), "broken")
	b.listSays(t, "broken", lost+" is missing", "% of its space is used", "Secret saved/key has changed")
	wants(t, b.kubectl(t, "get", "--raw", "/metrics"), "ShoalVolumeBackupBroken", "ShoalVolumeNearlyFull", "ShoalVolumePassphraseInvalid")
	b.kubectl(t, "-n", backedUp, "delete", "secret", "key")
	b.stop(t, backedUp, "data")
	b.fails(t, b.restore("saved/data", "--yes"), lost+" is missing", "nothing was changed")
	b.apply(t, backedUp, holder("data", ""))
	wants(t, b.in(t, backedUp, "data", "cat /data/state"), "live")

	b.says(t, "backup", "create", "--wait")
	wants(t, b.says(t, check...), "can be restored")
	if v := b.volumeIs(t, "saved/data", "Healthy"); v.BackupBroken != "" {
		t.Errorf("after a new backup: %+v", v)
	}
	b.listSays(t, "Secret saved/key with its passphrase does not exist")
}

func (b volumeBackups) passphrase(t *testing.T) {
	// By the Secret alone, as a GitOps tool would do it.
	b.kubectl(t, "-n", backedUp, "create", "secret", "generic", "key", "--from-literal=passphrase=second", "--from-literal=previous-passphrase=first")
	polling.Until(t, often, soon, "the Secret unlocks the volume", func(ctx context.Context) error {
		all, err := b.volumes(ctx)
		if slices.ContainsFunc(all, func(v adminapi.Volume) bool { return v.KeyProblem != "" }) {
			return fmt.Errorf("%+v", all)
		}
		return err
	})
	b.kubectl(t, "-n", backedUp, "patch", "secret", "key", "-p", `{"data":{"previous-passphrase":null}}`)
	b.changePassphrase(t, "saved/vault", "third")
	if secret := b.kubectl(t, "-n", backedUp, "get", "secret", "key", "-o", "jsonpath={.data}"); secret != `{"passphrase":"dGhpcmQ="}` {
		t.Errorf("the Secret has %s", secret)
	}
	b.stop(t, backedUp, "vault")
	b.fails(t, b.restore("saved/copy", "--of", "saved/vault", "--yes"), "cannot unlock the backup with Secret saved/key")
	b.fails(t, b.restore("saved/copy", "--of", "saved/vault", "--class", "replicated", "--yes"), "is not encrypted")
	b.says(t, b.restore("saved/vault", "--yes")...) // the backup has the first passphrase
	b.apply(t, backedUp, holder("vault", ""))
	wants(t, b.in(t, backedUp, "vault", "cat /data/file"), "jewels")
}

func (b volumeBackups) retention(t *testing.T) {
	b.says(t, "set", "backup-retention", "1")
	b.says(t, "backup", "create", "--wait")
	b.says(t, "backup", "create", "--wait")
	live := []string{b.volumeIs(t, "saved/data", "Healthy").Name, b.volumeIs(t, "saved/vault", "Healthy").Name}
	for _, file := range b.files(t, "*", "*") {
		if !strings.Contains(file, live[0]) && !strings.Contains(file, live[1]) {
			t.Errorf("%s outlives the cluster backups", file)
		}
	}
	wants(t, b.says(t, "backup", "check", "--key-file", b.key, b.dir), "saved/data", "saved/vault", "can be restored")
}
