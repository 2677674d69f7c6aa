package e2e

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"k8s.io/client-go/tools/clientcmd"

	"shoal/internal/testkit/polling"
	"shoal/internal/testkit/s3server"
	"shoal/internal/testkit/safety"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
	"shoal/sim/lab/labtest"
)

// turnover is a Compose app on the hosts a, b and c, which x, y and z replace.
type turnover struct {
	*drill
	users *visitors
	boots map[string]int
	// backedUp are the rows that each database had acknowledged before the backup.
	backedUp map[string][]int
}

const overSSH = " -F ../ssh/config "

// TestHostTurnover reboots all hosts of a cluster and then replaces them all, from the laptop, while PostgreSQL takes writes on a local and on
// a replicated volume. A reboot is real: the host's systemd stops its units and exits, and the test boots it again.
func TestHostTurnover(t *testing.T) {
	t.Parallel()
	o := newTurnover(t, "a", "b", "c", "x", "y", "z")
	for _, h := range o.hosts[:3] {
		o.offerBucket(t, h)
	}
	o.takeSteps(t, []step{
		{"the app runs on one host", o.deploy},
		{"a backup is made", o.backUp},
		{"a dry run names the services that pause", o.dryRuns},
		{"a disruption budget prevents the reboot", o.budget},
		{"an interrupted rolling reboot is continued", o.reboot},
		{"an interrupted replacement leaves the database running", o.interruptReplacement},
		{"all hosts are replaced", o.replace},
		{"the laptop upgrades the cluster", o.upgrade},
		{"the host of the local volume is removed", o.remove},
		{"no row is lost, and no request has failed", o.verify},
		{"the backup from before restores", o.restore},
	})
}

// newTurnover boots empty hosts, and gives the laptop the project.
func newTurnover(t *testing.T, hosts ...string) *turnover {
	l := newLaptop(t, labtest.Open(t, lab.Config{Peers: len(hosts), Idle: true}), hosts...)
	o := &turnover{drill: &drill{laptop: l, storage: s3server.Start(t, "backups")}, boots: map[string]int{}}
	o.users = newVisitors(t, l.lab)
	for _, h := range o.hosts {
		// A peer recognizes its loop devices by its data directory, and all hosts of all tests share the kernel's.
		h.write(t, "/etc/shoal/peer.yaml", fmt.Sprintf("data-dir: /var/lib/%s-%s\n", filepath.Base(o.lab.Dir), h.name))
	}
	must(t, run(o.project, "bash", "-ec", furnishTurnover, "furnish", filepath.Join(must1(os.Getwd())(t), "testdata", "turnover")))
	return o
}

// takeSteps stops at the first step that fails, and describes the hosts.
func (o *turnover) takeSteps(t *testing.T, steps []step) {
	for _, s := range steps {
		if !t.Run(s.name, s.test) {
			o.hosts = slices.DeleteFunc(o.hosts, (*sshHost).isOff)
			o.describe(t)
			return
		}
	}
}

// furnishTurnover turns the shop's project into that of this test.
const furnishTurnover = `
rm -r compose.yaml web db cache rootfs/bin/redis-*
cp "$1"/* .
mkdir empty && touch empty/.keep
ln -s sh rootfs/bin/sleep`

func (o *turnover) host(name string) *sshHost {
	return o.hosts[slices.IndexFunc(o.hosts, func(h *sshHost) bool { return h.name == name })]
}

// A host counts as up for the visitors, except between these lines of the client.
var (
	goesDown = regexp.MustCompile(`^(\w): rebooting$|^The current context .* without (\w)\.$`)
	comesUp  = regexp.MustCompile(`^(\w): (?:its services are ready|the pod network works)$`)
)

// operate runs the client, and boots each host that has shut down. It kills the client at the first line that has killAt, unless that is empty.
func (o *turnover) operate(t *testing.T, line, killAt string) (output string, err error) {
	t.Helper()
	ctx, kill := context.WithTimeout(t.Context(), 10*soon)
	defer kill()
	command := exec.CommandContext(ctx, filepath.Join(o.home, "dist", "peer"), strings.Fields(line)...)
	command.Dir = o.project
	command.Env = o.env
	stdout := must1(command.StdoutPipe())(t)
	command.Stderr = command.Stdout
	must(t, o.lab.Outside.Do(command.Start))
	ended := make(chan error, 1)
	var text strings.Builder
	go func() {
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			fmt.Fprintln(&text, time.Now().Format(time.TimeOnly), lines.Text())
			if found := goesDown.FindStringSubmatch(lines.Text()); found != nil {
				o.users.avoid(o.host(found[1] + found[2]))
			} else if found := comesUp.FindStringSubmatch(lines.Text()); found != nil {
				o.users.use(o.host(found[1]))
			}
			if killAt != "" && strings.Contains(lines.Text(), killAt) {
				kill()
				break
			}
		}
		ended <- command.Wait()
	}()
	for {
		select {
		case err := <-ended:
			t.Logf("peer %s: %v\n%s", line, err, &text)
			return text.String(), err
		case <-time.After(often):
		}
		for _, h := range o.hosts {
			if h.isOff() {
				o.boots[h.name]++
				h.startSystemd(t)
			}
		}
	}
}

func (o *turnover) succeeds(t *testing.T, line string, wanted ...string) {
	t.Helper()
	out, err := o.operate(t, line, "")
	must(t, err)
	wants(t, out, wanted...)
}

func (o *turnover) isInterrupted(t *testing.T, line, at string) {
	t.Helper()
	if out, err := o.operate(t, line, at); err == nil || !strings.Contains(out, at) {
		t.Fatalf("the command was not interrupted at %q: %v", at, err)
	}
}

func (o *turnover) cordonedAre(t *testing.T, want string) {
	t.Helper()
	polling.Until(t, time.Second, soon, "the cordoned nodes are "+want, func(ctx context.Context) error {
		out, err := o.try(ctx, "get nodes --field-selector spec.unschedulable=true -o name")
		if err == nil && strings.TrimSpace(out) != want {
			err = fmt.Errorf("they are %q", out)
		}
		return err
	})
}

func (o *turnover) nodeOf(t *testing.T, service string) string {
	t.Helper()
	return o.does(t, "get pods -n shop -l compose.shoal.io/service="+service+
		" --field-selector status.phase=Running -o jsonpath={.items[*].spec.nodeName}")
}

func (o *turnover) deploy(t *testing.T) {
	o.does(t, "setup"+overSSH+"root@a root@b root@c")
	o.does(t, "taint node b c later=1:NoSchedule")
	wants(t, o.does(t, "up --yes --builder buildah"), "Revision 1 of release shop is ready.")
	o.does(t, "taint node b c later-")
	o.does(t, "label node a disk=ssd")
	o.startVisitors(t)
}

// startVisitors returns when both databases take writes through the first three hosts, and the replicated volume is healthy.
func (o *turnover) startVisitors(t *testing.T) {
	for _, h := range o.hosts[:3] {
		o.users.use(h)
	}
	o.users.start()
	o.users.awaitRows(t)
	o.awaitReplicas(t)
}

func (o *turnover) awaitReplicas(t *testing.T) {
	t.Helper()
	polling.Until(t, time.Second, 2*soon, "the volume has two replicas", func(ctx context.Context) error {
		out, err := o.try(ctx, "volume list")
		if err == nil && !strings.Contains(out, "Healthy") {
			err = fmt.Errorf("the volumes are:\n%s", out)
		}
		return err
	})
}

func (o *turnover) backUp(t *testing.T) {
	o.backedUp = o.users.rows()
	o.enableBackups(t)
	wants(t, o.does(t, "backup create --wait"), "shop/local", "shop/replicated", "The backup is complete.")
	o.does(t, "set backup-to off") // a reboot ends the forwarding to the bucket
}

func (o *turnover) dryRuns(t *testing.T) {
	const web = "deployment shop/web: keeps serving"
	const replicated = "deployment shop/replicated: PAUSES while it restarts on another node"
	o.succeeds(t, "node reboot --dry-run"+overSSH+"root@a root@b", "Reboot a:", "Reboot b:", web, replicated,
		"deployment shop/local: PAUSES until the host is back: the data of shop/local is only on this node")
	o.succeeds(t, "node replace --dry-run"+overSSH+"root@a root@x", web, replicated,
		"deployment shop/local: PAUSES while claim shop/local moves to x", "no host was changed")
	o.fails(t, "node remove"+overSSH+"root@a", "claim shop/local moves to b", "use --yes")
	o.fails(t, "node reboot --yes"+overSSH+"root@a root@x", "x: it belongs to no cluster", "No host was changed")
	o.host("x").does(t, "test ! -e /usr/local/bin/peer")
	o.cordonedAre(t, "")
}

// budget: a drain that fails must not leave the node cordoned (https://github.com/siderolabs/talos/pull/13802), nor may the reboot follow
// (https://github.com/NVIDIA/NVSentinel/issues/121).
func (o *turnover) budget(t *testing.T) {
	o.does(t, "create pdb local -n shop --selector compose.shoal.io/service=local --min-available 1")
	out, err := o.operate(t, "node reboot --yes --timeout 8s"+overSSH+"root@a root@b", "")
	if err == nil || len(o.boots) > 0 {
		t.Fatalf("hosts were rebooted: %v, %v", o.boots, err)
	}
	wants(t, out, "may not stop", "disruption budget local", "No further host was rebooted")
	o.cordonedAre(t, "")
	if on := o.nodeOf(t, "replicated"); on != "a" {
		t.Errorf("the other database was moved in vain, to %q", on)
	}
	o.does(t, "delete pdb local -n shop")
}

// reboot: a service with one replica keeps serving (https://github.com/moby/moby/issues/34139). A node that was cordoned before is emptied
// like any other (https://github.com/kubereboot/kured/issues/18), and stays cordoned.
func (o *turnover) reboot(t *testing.T) {
	const line = "node reboot --yes" + overSSH + "root@a root@b root@c"
	o.isInterrupted(t, line, "b: back after")
	o.cordonedAre(t, "")
	o.does(t, "cordon c")
	o.succeeds(t, line, "Skip a:", "Skip b:", "Reboot c:", "c: its services are ready", "Rebooted hosts: 3.")
	o.cordonedAre(t, "node/c")
	o.does(t, "uncordon c")
	for _, h := range o.hosts[:3] {
		if o.boots[h.name] != 1 {
			t.Errorf("%s has booted %d times", h.name, o.boots[h.name])
		}
		wants(t, h.does(t, "journalctl --boot -1 --unit peer --output cat"), "terminating its pods", "Stopped peer.service")
	}
	o.succeeds(t, strings.Replace(line, "--yes", "--dry-run", 1), "Reboot a:", "Reboot b:", "Reboot c:")
	o.users.awaitRows(t)
}

func (o *turnover) interruptReplacement(t *testing.T) {
	o.isInterrupted(t, "node replace --yes"+overSSH+"root@a root@x", "Copying to volume")
	o.cordonedAre(t, "")
	o.users.awaitRows(t)
	if on := o.nodeOf(t, "local"); on != "x" {
		t.Errorf("the database is on %q", on)
	}
	wants(t, o.does(t, "get nodes -o name"), "node/a", "node/x")
}

func (o *turnover) replace(t *testing.T) {
	for _, pair := range [][2]string{{"a", "x"}, {"b", "y"}, {"c", "z"}} {
		o.succeeds(t, "node replace --yes"+overSSH+"root@"+pair[0]+" root@"+pair[1], "has left the cluster")
		o.host(pair[0]).does(t, "! systemctl is-enabled peer")
		o.users.awaitRows(t)
	}
	o.succeeds(t, "node replace"+overSSH+"root@a root@x", "Host a has left the cluster")
	o.host("a").does(t, localPeer+"uninstall --yes") // the copy that keep-deleted has left there needs no --allow data-loss
	for _, h := range o.hosts[:3] {
		h.cutPower(t)
	}
	o.hosts = o.hosts[3:]
	config := must1(clientcmd.LoadFromFile(filepath.Join(o.home, ".kube", "config")))(t)
	if len(config.Clusters) != 3 || config.Clusters["shoal/x"] == nil || config.Clusters[config.Contexts["shoal"].Cluster] == nil {
		t.Errorf("the kubeconfig has %v, and uses %s", config.Clusters, config.Contexts["shoal"].Cluster)
	}
	if nodes := o.does(t, "get nodes -o name"); nodes != "node/x\nnode/y\nnode/z\n" {
		t.Errorf("the nodes are %q", nodes)
	}
	if nodes := o.does(t, "get nodes -l disk=ssd -o name"); nodes != "node/x\n" {
		t.Errorf("the label is on %q", nodes)
	}
	var status adminapi.Status
	must(t, json.Unmarshal([]byte(o.does(t, "status -o json")), &status))
	for _, shard := range status.Shards {
		if len(shard.Voters) != 3 || len(shard.Missing) > 0 {
			t.Errorf("shard %d has the voters %v, and misses %v", shard.Shard, shard.Voters, shard.Missing)
		}
	}
}

// upgrade first gives one host a binary with another checksum.
func (o *turnover) upgrade(t *testing.T) {
	const checksum = "sha256sum /usr/local/bin/peer"
	z := o.host("z")
	released := z.does(t, checksum)
	z.restartPeer(t, "cd /usr/local/bin && cp peer other && echo >>other && mv other peer && systemctl restart peer")
	o.succeeds(t, "upgrade --dry-run"+overSSH, "restarts as", "it already runs this binary", "No service pauses")
	if z.does(t, checksum) == released {
		t.Error("the dry run has replaced the binary")
	}
	o.succeeds(t, "upgrade --yes"+overSSH, "z: version", "All 3 hosts run the new binary.")
	wants(t, z.does(t, checksum), released)
}

func (o *turnover) remove(t *testing.T) {
	o.succeeds(t, "node remove --yes"+overSSH+"root@x", "claim shop/local moves to y", "Host x has left the cluster")
	o.hosts[0].cutPower(t)
	o.hosts = o.hosts[1:]
	o.users.awaitRows(t)
}

func (o *turnover) verify(t *testing.T) {
	o.users.stop()
	o.users.report(t)
	o.hasAllRows(t)
}

func (o *turnover) hasAllRows(t *testing.T) {
	t.Helper()
	for service, rows := range o.users.rows() {
		if missing := o.users.missing(t, service, rows); len(missing) > 0 {
			t.Error(safety.LostData.Errorf("%s has lost the acknowledged rows %v", service, missing))
		}
	}
}

func (o *turnover) restore(t *testing.T) {
	y := o.host("y")
	must(t, os.CopyFS(filepath.Join(y.root, "mnt", "backups"), os.DirFS(filepath.Join(o.storage.Dir, "backups", "drill"))))
	y.write(t, "/root/backup.key", read(t, filepath.Join(o.home, "backup.key")))
	o.does(t, "stop local replicated")
	for service := range o.backedUp {
		y.does(t, localPeer+"backup restore-volume shop/"+service+" /mnt/backups --key-file /root/backup.key --yes")
	}
	o.does(t, "start local replicated")
	o.isRewoundTo(t, o.backedUp)
}

// isRewoundTo checks that each database has the rows of a backup, and lacks the last row that it has acknowledged.
func (o *turnover) isRewoundTo(t *testing.T, backedUp map[string][]int) {
	t.Helper()
	for service, rows := range o.users.rows() {
		if missing := o.users.missing(t, service, backedUp[service]); len(missing) > 0 {
			t.Error(safety.LostData.Errorf("the backup of %s lacks the rows %v", service, missing))
		}
		if len(o.users.missing(t, service, rows[len(rows)-1:])) == 0 {
			t.Errorf("%s still has its newest row, so nothing was restored", service)
		}
	}
}
