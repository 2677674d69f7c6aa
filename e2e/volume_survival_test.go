package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/diagnose"
)

// surviving is a cluster of three hosts whose data has to outlast one of them.
type surviving struct{ *cluster }

func TestDataSurvivesItsHost(t *testing.T) {
	t.Parallel()
	s := surviving{openCluster(t, 3)}
	s.takeSteps(t, []step{
		{"a pinned service is named, and one line replicates it", s.compose},
		{"the cluster's setting replicates new claims", s.setting},
		{"a backup from before a migration is restored", s.restoreAfterMigration},
		{"a reboot rebuilds no replica", s.reboot},
		{"a removed host brings its data back", s.rejoin},
	})
}

const pinnedCompose = `
x-app: &app {image: "` + testImage + `", pull_policy: never, stop_grace_period: 1s}
services:
  db: {<<: *app, volumes: ["rows:/rows", "./init.sql:/init.sql"]}
  web: {<<: *app}
volumes: {rows: {}}
`

func (s surviving) compose(t *testing.T) {
	const pinned = "do not survive their host"
	p := newProject(t, s.cluster, "pinned", map[string]string{"compose.yaml": pinnedCompose, "init.sql": "schema"})
	wants(t, p.peer(t, 0, "up --yes"), "warning: services.db: does not survive its host, because the volumes ./init.sql", "rows are local")
	p.shell(t, "db", "head -c 30000000 /dev/urandom >/rows/table; cd /rows; md5sum table >sum")
	wants(t, s.says(t, "status"), pinned, "Deployment pinned/db: the volumes ./init.sql", "and rows are local to peer-")
	wants(t, s.kubectl(t, "get", "--raw", diagnose.Path+"overview/app?namespace=pinned&release=pinned"), `"pinned":"the volumes ./init.sql`)
	web := s.kubectl(t, "-n", p.name, "get", "pods", "-l", "compose.shoal.io/service=web", "-o", "name")

	p.write(t, "compose.yaml", pinnedCompose+"x-shoal: {volumes: {class: replicated, size: 16Mi}}")
	wants(t, p.peer(t, 1, "up --yes"), "the claim rows has the class local", "peer up --allow migration")
	wants(t, p.peer(t, 1, "up --yes --allow migration"), "does not fit a volume of 16 MiB", "x-shoal.volumes.size", "nothing was changed")
	p.write(t, "compose.yaml", pinnedCompose+"x-shoal: {volumes: {class: replicated, size: 64Mi}}")
	wants(t, p.peer(t, 1, "up --allow migration"), "use --yes; nothing was changed")
	plan := p.peer(t, 0, "up --dry-run --allow migration")
	wants(t, plan, "migrate persistentvolumeclaim/rows", "down until all files are copied: db")
	if strings.Contains(plan, "No changes") {
		t.Errorf("the plan of a migration denies it:\n%s", plan)
	}
	classes := func() string { return s.kubectl(t, "-n", p.name, "get", "pvc", "-o", "jsonpath={..storageClassName}") }
	wants(t, classes(), "local local")

	begun := time.Now()
	out := p.peer(t, 0, "up --yes --allow migration")
	t.Logf("after %s:\n%s", time.Since(begun).Round(time.Millisecond), out)
	wants(t, out, "Revision 2 of release pinned is ready.")
	if strings.Contains(out, "not ready") {
		t.Error("the release has not waited for the migrated service")
	}
	wants(t, classes(), "replicated replicated")
	wants(t, p.shell(t, "db", "cd /rows; md5sum -c sum; cat /init.sql"), "table: OK", "schema")
	wants(t, s.kubectl(t, "-n", p.name, "get", "pods", "-o", "name"), strings.TrimSpace(web))
	s.volumeIs(t, "pinned/rows", "Healthy")
	if out := p.peer(t, 0, "up --yes") + s.says(t, "status"); !strings.Contains(out, "No changes") || strings.Contains(out, "survive") {
		t.Errorf("after the migration:\n%s", out)
	}
	p.peer(t, 0, "down --all-volumes --yes")
	polling.Until(t, often, soon, "the release still owns its claims", func(context.Context) error {
		if left := classes(); left != "" {
			return errors.New(left)
		}
		return nil
	})
}

func (s surviving) setting(t *testing.T) {
	p := newProject(t, s.cluster, "chosen", map[string]string{"compose.yaml": pinnedCompose, "init.sql": "schema"})
	wants(t, p.peer(t, 1, "set compose-storage-class replicted"), "must be a StorageClass")
	s.says(t, "set", "compose-storage-class", "replicated")
	wants(t, s.says(t, "set", "compose-storage-class"), "replicated")
	p.write(t, "compose.yaml", pinnedCompose+"x-shoal: {volumes: {size: 64Mi}}") // the default may not fit this machine
	wants(t, p.peer(t, 0, "up --dry-run"), "the new claim rows gets the class replicated", "its size of 64Mi")
	s.says(t, "set", "compose-storage-class", "off")
	wants(t, p.peer(t, 0, "up --dry-run"), "does not survive its host")
}

func (s surviving) restoreAfterMigration(t *testing.T) {
	b := localBackups{volumeBackups: enableBackups(t, s.cluster)}
	s.says(t, "set", "backup-max-pause", "1m") // the machine may be loaded
	s.kubectl(t, "create", "namespace", filesNamespace)
	s.apply(t, filesNamespace, localClaim("files", "peer-2", ""))
	s.in(t, filesNamespace, "files", "echo saved >/data/state")
	s.kubectl(t, "-n", filesNamespace, "delete", "pod", "files")
	b.create(t)
	s.says(t, "volume", "migrate", "kept/files", "--node", "peer-3", "--yes")
	must(t, os.RemoveAll(b.dirOf(t, "files")))
	wants(t, s.says(t, "backup", "restore-volume", "kept/files", b.dir, "--key-file", b.key), "Backup of kept/files from", "is intact")
	wants(t, s.says(t, "backup", "restore-volume", "--node", "peer-3", b.dir, "--key-file", b.key, "--yes"), "from before the claim was migrated")
	s.apply(t, filesNamespace, holder("files", ""))
	wants(t, s.in(t, filesNamespace, "files", "cat /data/state"), "saved")
	s.kubectl(t, "-n", filesNamespace, "delete", "pod", "files")
	s.says(t, "set", "backup-to", "off")
}

// reboot leaves the volume kept/rows with its pod on peer-3, and its second replica on peer-2.
func (s surviving) reboot(t *testing.T) {
	s.kubectl(t, "cordon", "peer-1")
	// With a selector, neither of the other nodes would suit the second replica.
	const prefer = "affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: " +
		"{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [peer-3]}]}}]}}"
	s.apply(t, filesNamespace, replicatedClaim("rows", "replicated", "16Mi", "")+holder("rows", prefer))
	s.in(t, filesNamespace, "rows", "echo old >/data/file; sync")
	s.volumeIs(t, "kept/rows", "Healthy", "peer-2", "peer-3")
	s.kubectl(t, "uncordon", "peer-1")
	peer := s.Peers[1]
	host := withSystemd(t, peer)
	must(t, peer.Stop(t.Context()))
	s.back(t, peer)

	s.says(t, "set", "replace-after", "5s")
	must(t, errors.Join(host.is("stopping"), peer.Stop(t.Context()), host.is("running"), peer.Kill()))
	s.nodeIs(t, peer.Name, corev1.ConditionUnknown)
	for end := time.Now().Add(10 * time.Second); time.Now().Before(end); time.Sleep(time.Second) {
		if v := s.volumeIs(t, "kept/rows", "Degraded"); strings.Contains(fmt.Sprint(v.Copies), "peer-1") {
			t.Fatalf("the replica is rebuilt during the reboot: %+v", v)
		}
	}
	s.says(t, "set", "replace-after", "1h")
}

// rejoin begins while peer-2 is off.
func (s surviving) rejoin(t *testing.T) {
	outdated, last := s.Peers[1], s.Peers[2]
	s.in(t, filesNamespace, "rows", "echo acknowledged >/data/file; sync")
	must(t, last.Kill())
	s.back(t, outdated)
	s.nodeIs(t, last.Name, corev1.ConditionUnknown)
	s.kubectl(t, "delete", "node", last.Name)
	polling.Until(t, often, 2*soon, "the peer is removed", func(context.Context) error {
		const removed = "a peer without Node is removed from the cluster"
		if said(s.Peers[0], removed) == nil {
			return nil
		}
		return said(outdated, removed)
	})
	s.kubectl(t, "-n", filesNamespace, "delete", "pod", "rows", "--force", "--ignore-not-found")
	wants(t, s.says(t, "volume", "accept", "kept/rows"), "Those writes are lost", "a removed host that joins again")
	fails(t, last, []string{"was removed from its cluster", "except for volumes/ and copies/"})

	aside := last.Dir + ".aside"
	must(t, os.Mkdir(aside, 0o700))
	for _, dir := range []string{"volumes", "copies"} {
		must(t, os.Rename(filepath.Join(last.Dir, dir), filepath.Join(aside, dir)))
	}
	must(t, last.Wipe())
	must(t, os.Rename(aside, last.Dir))
	replicating(s).join(t, last)
	s.volumeIs(t, "kept/rows", "Healthy", "peer-2", "peer-3")
	s.apply(t, filesNamespace, holder("rows", "")+holder("files", ""))
	wants(t, s.in(t, filesNamespace, "rows", "cat /data/file"), "acknowledged")
	wants(t, s.in(t, filesNamespace, "files", "cat /data/state"), "saved")
}
