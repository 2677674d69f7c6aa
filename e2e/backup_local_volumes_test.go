package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"shoal/internal/testkit/polling"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/filetree"
	"shoal/sim/lab"
)

// localBackups is a full peer and a guest. The claim files is on the peer, and the claim till on the guest.
type localBackups struct {
	volumeBackups
	guest *lab.Peer
}

const filesNamespace = "kept"

// TestLocalVolumeBackups also tries the faults that users of other products have reported.
func TestLocalVolumeBackups(t *testing.T) {
	t.Parallel()
	b := localBackups{volumeBackups: enableBackups(t, openCluster(t, 1))}
	b.guest = b.joinGuest(t, "shop", must1(b.Token(t.Context(), true))(t))
	b.invite(t, filesNamespace)
	b.says(t, "set", "backup-max-pause", "1m") // the machine may be loaded
	b.says(t, "set", "keep-deleted", "off")    // only the backups have the data of a deleted claim
	b.takeSteps(t, []step{
		{"every claim is accounted for", b.accounting},
		{"files come back as they were", b.fidelity},
		{"bad files replace nothing", b.badFiles},
		{"a pause that is too short is reported", b.shortPause},
		{"no failure leaves a pod frozen", b.failures},
		{"a deleted claim is created again", b.deletedClaim},
		{"the volumes of a lost host are restored", b.lostHost},
	})
}

func localClaim(name, node, annotations string) string {
	claim := strings.Replace(replicatedClaim(name, "local", "1Mi", ""), "}, spec", ", annotations: {"+annotations+"}}, spec", 1)
	return claim + holder(name, "nodeSelector: {kubernetes.io/hostname: "+node+"}, tolerations: [{key: shoal.io/guest, operator: Exists}]")
}

func (b localBackups) dirOf(t *testing.T, claim string) string {
	volume := b.kubectl(t, "-n", filesNamespace, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}")
	return b.kubectl(t, "get", "pv", volume, "-o", "jsonpath={.spec.local.path}")
}

// flat undoes the line breaks and the alignment of tables.
func flat(text string) string { return strings.Join(strings.Fields(text), " ") }

func (b localBackups) create(t *testing.T) string {
	t.Helper()
	return flat(b.says(t, "backup", "create", "--wait"))
}

func (b localBackups) check() []string {
	return []string{"backup", "check", "--key-file", b.key, b.dir}
}

func (b localBackups) accounting(t *testing.T) {
	b.apply(t, filesNamespace, localClaim("files", "peer-1", "")+localClaim("till", "shop", "shoal.io/backup: flase")+
		localClaim("cache", "peer-1", `shoal.io/backup: "false"`)+fmt.Sprintf(`
{apiVersion: v1, kind: PersistentVolume, metadata: {name: host}, spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce],
  storageClassName: host, hostPath: {path: %s}}}`, t.TempDir())+replicatedClaim("host", "host", "1Mi", ""))
	for _, claim := range []string{"files", "till", "cache"} {
		b.in(t, filesNamespace, claim, "echo first >/data/state")
	}
	b.kubectl(t, "-n", filesNamespace, "wait", "pvc/host", "--for=jsonpath={.status.phase}=Bound")
	wants(t, b.says(t, "status"), "No backup has the data of kept/cache, kept/files, kept/host, kept/till: not in the last backup")
	stopped := onlyReplica("stopped", "hostPath: {path: /srv/db}", "peer-1", 1)
	b.apply(t, filesNamespace, strings.Replace(stopped, "spec: {", "spec: {replicas: 0, ", 1))
	leftOut := []string{
		`left out: it has the annotation shoal.io/backup: "false"`, "left out: it is a hostPath volume",
		"/srv/db of kept other - - left out: it is a host path",
	}
	wants(t, b.create(t), append(leftOut, "kept/files local", `unknown value "flase"`, "The backup is complete.")...)
	wants(t, flat(b.says(t, "backup", "list")), append(leftOut, "iB complete")...)
	wants(t, flat(b.says(t, b.check()...)), append(leftOut, "can be restored, but WITHOUT the data of kept/cache, kept/host, /srv/db of kept")...)
	wants(t, b.says(t, "status"), "No backup has the data of /srv/db of kept, kept/cache, kept/host: left out")
	b.kubectl(t, "-n", filesNamespace, "delete", "deployment/stopped")
	b.fails(t, []string{"set", "backup-to", b.dirOf(t, "files")}, "inside a local volume")
}

// oddFiles are what other products have failed on:
//
//	the mode of the volume's own directory   https://github.com/loomchild/volume-backup/issues/4
//	owners                                   https://github.com/ruaan-deysel/vault/pull/391
//	symbolic links                           https://github.com/control-center/serviced/pull/2605
//	hard links                               https://github.com/restic/restic/issues/566
//	directories that only their owner reads  https://github.com/stashed/stash/issues/1097
//	a socket, which the test adds            https://github.com/muesli/docker-backup/issues/9
const oddFiles = `cd /data; chmod 700 .; chown 70:71 .
mkdir private; echo secret >private/key; chown -R 999 private; chmod 0 private
head -c 3000000 /dev/urandom >large; ln large linked; ln -s /etc/passwd absolute; ln -s nowhere dangling; mkfifo pipe
dd if=large of=sparse bs=1 count=1 seek=5000000000 2>/dev/null; echo aaaa >backdated; touch -t 200001010000 backdated`

// churn makes files vanish and grow during a backup: https://github.com/offen/docker-volume-backup/issues/608 and 503.
const churn = `cd /data; touch churn; while [ -e churn ]; do mkdir tmp; echo x >tmp/file; echo x >>log; rm -r tmp; usleep 5000; done; rm log`

func (b localBackups) startChurn(t *testing.T) (stop func()) {
	b.in(t, filesNamespace, "files", "("+churn+") </dev/null >/dev/null 2>&1 & until [ -e /data/log ]; do usleep 10000; done")
	return func() {
		b.in(t, filesNamespace, "files", "rm /data/churn; while [ -e /data/log ]; do usleep 10000; done")
	}
}

func (b localBackups) fidelity(t *testing.T) {
	dir := b.dirOf(t, "files")
	b.in(t, filesNamespace, "files", oddFiles)
	must(t, unix.Mknod(filepath.Join(dir, "socket"), unix.S_IFSOCK|0o600, 0))
	stop := b.startChurn(t)
	wants(t, b.create(t), "saved with a pause of")
	stop()
	b.create(t) // a full one, because the increments have outgrown the first
	// https://github.com/restic/restic/issues/2179; and a new link must not cost the file again: https://github.com/restic/restic/issues/2495
	b.in(t, filesNamespace, "files", "cd /data; echo bbbb >backdated; touch -t 200001010000 backdated; ln large third")
	want := must1(filetree.Digest(dir))(t)
	b.create(t)
	wants(t, flat(b.says(t, "backup", "list-volumes", b.dir, "--key-file", b.key, "--of", "kept/files")), "full", "incremental")
	asJSON := []string{"backup", "list-volumes", b.dir, "--key-file", b.key, "-o", "json"}
	if listed := flat(b.says(t, asJSON...)); listed != "[]" {
		t.Errorf("a script of version 0.3, which expects replicated volumes, gets %s", listed)
	}
	for _, kind := range []string{"local", "all"} {
		wants(t, b.says(t, append(asJSON, "--type", kind)...), `"kept/files"`, `"kept/till"`)
	}
	if files := b.stored(t, "files", ".data"); must1(os.Stat(files[len(files)-1]))(t).Size() > 100_000 {
		t.Errorf("the incremental backup %s has unchanged data", files[len(files)-1])
	}
	b.in(t, filesNamespace, "files", "echo later >/data/state; rm /data/large")
	b.fails(t, b.restore("kept/files", "--yes"), "pod kept/files uses the volume", "nothing was changed")
	// A pod that has ended does not use the volume: https://github.com/Dokploy/dokploy/issues/3995
	b.kubectl(t, "-n", filesNamespace, "patch", "pod", "files", "-p", `{"spec":{"activeDeadlineSeconds":1}}`)
	b.kubectl(t, "-n", filesNamespace, "wait", "pod/files", "--for=jsonpath={.status.phase}=Failed", "--timeout=2m")
	wants(t, b.says(t, b.restore("kept/files")...), "is intact. Nothing was changed")
	wants(t, b.says(t, b.restore("kept/files", "--yes")...), "Claim kept/files is restored on peer-1.")
	if must1(filetree.Digest(dir))(t) != want {
		t.Error("the restored files differ from those that were backed up")
	}
	b.kubectl(t, "-n", filesNamespace, "delete", "pod", "files")
}

// stored lists the backup files of a claim, the oldest first.
func (b localBackups) stored(t *testing.T, claim, suffix string) []string {
	return must1(filepath.Glob(filepath.Join(b.dir, "files-*-"+filepath.Base(b.dirOf(t, claim))+"-*"+suffix)))(t)
}

func (b localBackups) badFiles(t *testing.T) {
	dir := b.dirOf(t, "files")
	before := must1(filetree.Summarize(dir))(t)
	files := b.stored(t, "files", ".data")
	file := files[len(files)-1]
	whole := []byte(read(t, file))
	flipped := append([]byte{}, whole...)
	flipped[len(flipped)-1] ^= 1
	for want, content := range map[string][]byte{
		"is truncated or damaged": flipped, "contains another backup": []byte(read(t, b.stored(t, "till", ".data")[0])),
	} {
		must(t, os.WriteFile(file, content, 0o600))
		b.fails(t, b.restore("kept/files", "--yes"), filepath.Base(file), want, "nothing was changed")
		b.fails(t, b.check(), "kept/files: backup file "+filepath.Base(file))
	}
	other := filepath.Join(t.TempDir(), "key")
	b.says(t, "backup", "key", other)
	b.fails(t, []string{"backup", "restore-volume", "kept/files", b.dir, "--key-file", other, "--yes"}, "encrypted for another key")
	must(t, os.Remove(file))
	b.fails(t, b.restore("kept/files", "--yes"), filepath.Base(file)+" is missing")
	if after := must1(filetree.Summarize(dir))(t); after != before {
		t.Errorf("the volume was %+v, and is %+v", before, after)
	}
	b.alerts(t, "The last backup cannot be restored")
	must(t, os.RemoveAll(filepath.Join(b.guest.Dir, "node", "backup-indexes")))
	b.says(t, "set", "backup-retention", "1")
	older := must1(filepath.Glob(filepath.Join(b.dir, "*.backup")))(t)
	_, removed, _ := strings.Cut(b.create(t), "backup-retention (1) has removed")
	for _, file := range older {
		wants(t, removed, filepath.Base(file))
	}
	wants(t, b.says(t, b.check()...), "can be restored")
	for _, claim := range []string{"files", "till"} {
		if left := b.stored(t, claim, ""); len(left) != 2 {
			t.Errorf("after a full backup of %s the retention has left %v", claim, left)
		}
	}
}

func (b localBackups) alerts(t *testing.T, want string) {
	t.Helper()
	polling.Until(t, 5*often, soon, "an alert says: "+want, func(ctx context.Context) error {
		if out, _ := b.Peers[0].Command(ctx, "alerts", "list"); !strings.Contains(flat(out), want) { // problems make it fail
			return errors.New(out)
		}
		return nil
	})
}

// manyFiles makes a pause long enough for a test to act in it.
const manyFiles = 20_000

func (b localBackups) shortPause(t *testing.T) {
	many := filepath.Join(b.dirOf(t, "files"), "many")
	must(t, os.Mkdir(many, 0o700))
	for n := range manyFiles {
		must(t, os.Link(filepath.Join(many, "../state"), filepath.Join(many, strconv.Itoa(n))))
	}
	b.apply(t, filesNamespace, localClaim("files", "peer-1", ""))
	defer b.startChurn(t)()
	b.says(t, "set", "backup-max-pause", "1ms")
	b.fails(t, []string{"backup", "create", "--wait"}, "it lacks kept/files")
	wants(t, flat(b.says(t, "backup", "list")), "iB complete", "iB incomplete", "thawed after backup-max-pause (1ms)", "peer volume migrate")
	b.alerts(t, "Volume kept/files: the backup failed")
	b.fails(t, b.check(), "kept/files: a restore takes its data from", "older than the cluster backup", "--allow inconsistent")
	b.says(t, "set", "backup-max-pause", "1m")
}

// frozen reports whether a backup holds a pod of the first peer.
func (b localBackups) frozen() bool {
	return len(fence.Dir(containerd.StateDir(b.Peers[0].Dir)).Frozen()) > 0
}

// stopInPause starts backups until it has stopped the process of one while the pod is frozen. It returns that process.
func (b localBackups) stopInPause(t *testing.T) (pid int) {
	polling.Until(t, often, 2*soon, "a backup is caught in its pause", func(ctx context.Context) error {
		b.says(t, "backup", "create")
		pid = 0
		for began := time.Now(); time.Since(began) < soon/4; time.Sleep(time.Millisecond) {
			if pid == 0 {
				pid = lab.CaptureProcess(b.Peers[0])
			} else if b.frozen() {
				if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil || b.frozen() {
					return err
				}
				return errors.Join(errNotYet, syscall.Kill(pid, syscall.SIGCONT))
			}
		}
		return errNotYet
	})
	return pid
}

// failures are those of https://github.com/Dokploy/dokploy/issues/4263 and https://github.com/blacklabelops/volumerize/issues/43.
func (b localBackups) failures(t *testing.T) {
	defer b.startChurn(t)()
	runs := func(after string) {
		t.Helper()
		log := filepath.Join(b.dirOf(t, "files"), "log")
		size := must1(os.Stat(log))(t).Size()
		polling.Until(t, often, soon/2, "the pod writes after "+after, func(context.Context) error {
			if b.frozen() || must1(os.Stat(log))(t).Size() == size {
				return errNotYet
			}
			return nil
		})
	}
	must(t, syscall.Kill(b.stopInPause(t), syscall.SIGKILL))
	runs("the death of the backup's process")
	b.alerts(t, "Volume kept/files: the backup failed")

	b.says(t, "set", "backup-max-pause", "3s")
	pid := b.stopInPause(t)
	must(t, errors.Join(b.Peers[0].KillProcess(), syscall.Kill(pid, syscall.SIGKILL)))
	polling.Until(t, often, soon, "the watchdog thaws the pod", func(context.Context) error {
		if b.frozen() {
			return errNotYet
		}
		return nil
	})
	b.back(t, b.Peers[0])
	runs("the death of the peer")
	b.says(t, "set", "backup-max-pause", "1m")
	// A failure does not end the backups, and no backup restarts a container: https://github.com/Dokploy/dokploy/issues/2616
	wants(t, b.create(t), "The backup is complete.")
	if restarts := b.kubectl(t, "-n", filesNamespace, "get", "pod", "files", "-o", "jsonpath={..restartCount}"); restarts != "0" {
		t.Errorf("the container has %s restarts", restarts)
	}
}

func (b localBackups) deletedClaim(t *testing.T) {
	b.kubectl(t, "-n", filesNamespace, "delete", "pod/files", "pvc/files")
	wants(t, b.says(t, b.restore("kept/files", "--yes")...), "Claim kept/files is restored on peer-1.")
	wants(t, b.says(t, b.restore("kept/copy", "--of", "kept/till", "--to", "shop", "--yes")...), "Claim kept/copy is restored on shop.")
	b.apply(t, filesNamespace, holder("files", ""))
	wants(t, b.in(t, filesNamespace, "files", "cat /data/state /data/backdated"), "first\nbbbb")

	// A container that runs would keep the lost directory.
	dir := b.dirOf(t, "till")
	must(t, os.Rename(dir, dir+".away"))
	b.fails(t, b.restore("kept/till", "--yes"), "stop them first")
	must(t, os.Rename(dir+".away", dir))
	b.kubectl(t, "-n", filesNamespace, "delete", "pod/till", "pvc/till")
	wants(t, b.says(t, b.restore("kept/till", "--yes")...), "Claim kept/till is restored on shop.")
}

// lostHost moves volumes to a node of another name: https://github.com/velero-io/velero/issues/6384 and 3822.
func (b localBackups) lostHost(t *testing.T) {
	restore := []string{"backup", "restore-volume", "--node", "shop", b.dir, "--key-file", b.key, "--yes"}
	why := func(args ...string) string {
		out, _ := b.Peers[0].Command(t.Context(), append([]string{"why", "-n", filesNamespace}, args...)...) // a problem makes it fail
		return flat(out)
	}
	b.create(t)
	must(t, b.Cut(b.guest))
	b.alerts(t, "Only this node has the data of kept/copy and kept/till")
	b.fails(t, []string{"backup", "create", "--wait"}, "it lacks kept/copy, kept/till")
	b.fails(t, restore, "the restore is incomplete")
	b.kubectl(t, "delete", "node", "shop")
	b.kubectl(t, "-n", filesNamespace, "delete", "pod", "till", "--force", "--ignore-not-found")
	b.apply(t, filesNamespace, holder("till", ""))
	polling.Until(t, often, soon, "peer why names the remedy", func(context.Context) error {
		if out := why("pod/till") + why("pvc/till"); strings.Count(out, "peer backup restore-volume --node shop") < 2 {
			return errors.New(out)
		}
		return nil
	})
	wants(t, b.says(t, restore...), "Claim kept/till is restored on peer-1.", "older than the cluster backup")
	wants(t, b.in(t, filesNamespace, "till", "cat /data/state"), "first")
	wants(t, b.create(t), "The backup is complete.")
}
