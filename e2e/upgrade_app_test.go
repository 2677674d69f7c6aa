package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/rules/guest"
	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/s3server"
	"shoal/peer/wire/adminapi"
)

// upgradedApp is a Compose app that the last release has deployed on the full peers a, b and c, and on the guest edge. Visitors use only
// hosts with a name of one letter, as a guest serves no published port.
type upgradedApp struct {
	*turnover
	// version is the one that must run.
	version string
	// receipts are the lines that the volume on the guest must have.
	receipts string
	// released is the backup that the last release has made, and latest is the last one of this version.
	released, latest appBackup
}

// appBackup is what a backup must bring back.
type appBackup struct {
	// at selects the backup.
	at                time.Time
	version, receipts string
	rows              map[string][]int
}

// TestAppOfTheLastRelease follows the manual from the laptop, while PostgreSQL takes writes on a local and on a replicated volume. The last
// release installs the hosts, deploys two versions of the app, and makes a backup. This version does the rest.
func TestAppOfTheLastRelease(t *testing.T) {
	t.Parallel()
	a := &upgradedApp{turnover: newTurnover(t, "a", "b", "c", "edge", "x", "y", "y-guest", "z", "z-guest")}
	for _, name := range []string{"a", "b", "c", "x", "y", "z"} {
		a.offerBucket(t, a.host(name))
	}
	a.env = append(a.env, "AWS_ACCESS_KEY_ID="+s3server.AccessKey, "AWS_SECRET_ACCESS_KEY="+s3server.SecretKey)
	must(t, os.CopyFS(a.project, os.DirFS("testdata/upgraded")))
	a.takeSteps(t, []step{
		{"the release installs the hosts and deploys", a.deploy},
		{"the release deploys again and makes a backup", a.redeploy},
		{"the cluster is upgraded", a.upgrade},
		{"an unchanged app restarts nothing", a.upUnchanged},
		{"an edit is deployed", a.upEdited},
		{"undo returns to a revision of the release", a.undo},
		{"the host of the volumes is replaced", a.replace},
		{"the next release deletes the files of earlier ones", a.upAfterUndo},
		{"no row is lost, and no request has failed", a.verify},
		{"the backup of this version restores", a.restoreLatest},
		{"the backup of the release restores", a.restoreReleased},
	})
}

// installClient puts a directory with a client and its archives in the place of the laptop's.
func (a *upgradedApp) installClient(t *testing.T, dist string) {
	link := filepath.Join(a.home, "dist")
	must(t, os.RemoveAll(link))
	must(t, os.Symlink(dist, link))
}

// up deploys a version of the app. Each has its own variable, Secret and page, and a file that no other version has.
func (a *upgradedApp) up(t *testing.T, version, flags string, wanted ...string) {
	t.Helper()
	must(t, run(a.project, "sh", "-ec", `rm -rf site branch; mkdir site
		echo "VERSION=$0" >.env; echo "token-$0" >token; echo "page-$0" >site/page; touch "site/only-$0"
		cp -r site branch`, version))
	a.succeeds(t, "up --yes "+flags, wanted...)
	a.version = version
}

// hasFiles checks the version and the data of the services, apart from the databases.
func (a *upgradedApp) hasFiles(t *testing.T) {
	t.Helper()
	want := fmt.Sprintf("%s token-%[1]s page-%[1]s only-%[1]s page", a.version)
	for _, service := range []string{"replicated", "till"} {
		if got := a.in(t, service, "cd /site; echo $VERSION $(cat /run/secrets/token page) *"); got != want {
			t.Errorf("%s has %q, want %q", service, got, want)
		}
	}
	if got := a.in(t, "till", ": >>/data/receipts; cat /data/receipts"); got != strings.TrimSpace(a.receipts) {
		t.Errorf("the volume on the guest has %q, want %q", got, a.receipts)
	}
}

// works checks that the app has all its data, and takes more.
func (a *upgradedApp) works(t *testing.T) {
	t.Helper()
	a.users.awaitRows(t)
	a.hasAllRows(t)
	a.hasFiles(t)
	receipt := time.Now().Format(time.RFC3339Nano)
	a.in(t, "till", "echo "+receipt+" >>/data/receipts")
	a.receipts += receipt + "\n"
}

// containers identifies the containers of the app.
func (a *upgradedApp) containers(t *testing.T) string {
	t.Helper()
	var pods corev1.PodList
	must(t, json.Unmarshal([]byte(a.does(t, "get pods -n shop -o json")), &pods))
	return identities(pods.Items)
}

func (a *upgradedApp) restartsNothing(t *testing.T, do func()) {
	t.Helper()
	before := a.containers(t)
	do()
	a.works(t)
	if after := a.containers(t); after != before {
		t.Errorf("containers before:\n%s\nafter:\n%s", before, after)
	}
}

// isHealthy waits until exactly these nodes run a version, and the cluster has no problem.
func (a *upgradedApp) isHealthy(t *testing.T, version string, nodes ...string) {
	t.Helper()
	a.awaitReplicas(t)
	polling.Until(t, time.Second, 2*soon, "the cluster is healthy with version "+version, func(ctx context.Context) error {
		out, err := a.try(ctx, "status -o json")
		if err != nil {
			return err
		}
		var status adminapi.Status
		if err := json.Unmarshal([]byte(out), &status); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		var running []string
		for _, peer := range slices.Concat(status.Peers, status.Guests) {
			if !peer.Gone() && peer.Version == version {
				running = append(running, peer.Name)
			}
		}
		slices.Sort(running)
		if !slices.Equal(running, nodes) || len(status.Problems)+len(status.Conditions) > 0 {
			return fmt.Errorf("%v run it; the problems are %q and %+v", running, status.Problems, status.Conditions)
		}
		return nil
	})
}

func (a *upgradedApp) backUp(t *testing.T) appBackup {
	t.Helper()
	backup := appBackup{version: a.version, receipts: a.receipts, rows: a.users.rows()}
	a.succeeds(t, "backup create --wait", "shop/local", "shop/replicated", "shop/site-", "shop/till", "The backup is complete.")
	backup.at = time.Now()
	a.works(t) // so that the app has data which the backup lacks
	return backup
}

func (a *upgradedApp) deploy(t *testing.T) {
	a.installClient(t, must1(cached("tools/released-dist.sh", lastRelease))(t))
	a.succeeds(t, "setup"+overSSH+"root@a root@b root@c --guest root@edge")
	a.does(t, "create namespace shop")
	a.does(t, "label namespace shop "+guest.DefaultNamespaces)
	a.does(t, "taint node b c later=1:NoSchedule") // the local volumes belong on the host that is replaced
	a.up(t, "one", "--builder buildah", "Revision 1 of release shop is ready.")
	a.does(t, "taint node b c later-")
	a.startVisitors(t)
	a.works(t)
}

func (a *upgradedApp) redeploy(t *testing.T) {
	a.up(t, "two", "--no-build", "Revision 2 of release shop is ready.")
	a.works(t)
	a.does(t, "set backup-retention 10")
	a.enableBackups(t)
	a.released = a.backUp(t)
	a.isHealthy(t, lastRelease[:7], "a", "b", "c", "edge")
}

func (a *upgradedApp) upgrade(t *testing.T) {
	a.installClient(t, must1(packedRelease())(t))
	a.restartsNothing(t, func() {
		a.succeeds(t, "upgrade --dry-run"+overSSH, "restarts as", "no host was changed")
		a.succeeds(t, "upgrade --yes"+overSSH, "run the new binary")
		a.isHealthy(t, testedVersion, "a", "b", "c", "edge")
	})
	a.succeeds(t, "backup check --key-file ../backup.key", "shop/till", "can be restored")
	a.backUp(t) // it continues the release's chains
}

func (a *upgradedApp) upUnchanged(t *testing.T) {
	a.restartsNothing(t, func() { a.succeeds(t, "up --yes --builder buildah", "No changes") })
}

func (a *upgradedApp) upEdited(t *testing.T) {
	a.up(t, "three", "--no-build", "deletes from the volume: ./site/only-two", "Revision 3 of release shop is ready.")
	a.works(t)
}

func (a *upgradedApp) undo(t *testing.T) {
	a.succeeds(t, "undo --yes -n shop release/shop --to-revision 1", "deletes from the volume: ./site/only-three")
	a.version = "one"
	a.works(t)
	a.succeeds(t, "undo --dry-run -n shop release/shop", "deletes from the volume: ./site/only-one")
}

func (a *upgradedApp) replace(t *testing.T) {
	a.succeeds(t, "node replace --yes"+overSSH+"root@a root@x", "claim shop/local moves to x", "Host a has left the cluster")
	a.host("a").cutPower(t)
	a.works(t)
	a.isHealthy(t, testedVersion, "b", "c", "edge", "x")
}

func (a *upgradedApp) upAfterUndo(t *testing.T) {
	a.up(t, "four", "--no-build", "deletes from the volume: ./site/only-one", "Revision 5 of release shop is ready.")
	a.works(t)
	a.latest = a.backUp(t)
}

// restore destroys the hosts of the cluster, and restores a backup onto a full peer and a guest.
func (a *upgradedApp) restore(t *testing.T, backup appBackup, onto string, destroyed ...string) {
	for _, name := range destroyed {
		a.users.avoid(a.host(name))
		a.host(name).cutPower(t)
	}
	out, err := a.operate(t, fmt.Sprintf("backup restore-cluster%s%s --key-file ../backup.key --at %s root@%s --guest root@%[4]s-guest",
		overSSH, drillBucket, backup.at.Format(time.RFC3339Nano), onto), "")
	must(t, err)
	wants(t, out, "-guest is node edge", "All workloads are ready.")
	if strings.Contains(out, "after --at") {
		t.Error("the restore says that the data is newer than the chosen time")
	}
	a.users.use(a.host(onto))
	a.version = backup.version
	a.receipts = backup.receipts
	a.isRewoundTo(t, backup.rows)
	a.hasFiles(t)
}

func (a *upgradedApp) restoreLatest(t *testing.T) {
	a.restore(t, a.latest, "y", "b", "c", "edge", "x")
	a.succeeds(t, "up --yes --no-build", "No changes")
}

func (a *upgradedApp) restoreReleased(t *testing.T) {
	a.restore(t, a.released, "z", "y", "y-guest")
	a.up(t, "five", "--no-build", "deletes from the volume: ./site/only-two", "Revision 3 of release shop is ready.")
	a.isRewoundTo(t, a.released.rows)
	a.hasFiles(t)
}
