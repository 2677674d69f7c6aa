package e2e

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
)

// volumeOwner is an administrator who has a kubeconfig, and no data directory.
type volumeOwner struct {
	*cluster
	home, disk string
}

const ownerNamespace = "files"

func TestVolumeFiles(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 2)
	o := volumeOwner{c, filepath.Join(c.Dir, "home"), filepath.Join(c.Dir, "disk")}
	must(t, errors.Join(os.Mkdir(o.home, 0o700), os.Mkdir(o.disk, 0o755)))
	must(t, os.WriteFile(filepath.Join(o.home, "kubeconfig"), []byte(c.says(t, "kubeconfig")), 0o600))
	token, err := c.Token(t.Context(), true)
	must(t, err)
	c.joinGuest(t, "guest-1", token)
	c.invite(t, ownerNamespace)
	c.apply(t, ownerNamespace, localClass("disk", "nodePath: "+o.disk))
	c.takeSteps(t, []step{
		{"backups are set up through the API", o.backups},
		{"files go out of a claim and into claims of every kind", o.roundTrips},
		{"a bad or interrupted import loses nothing, and no pod starts meanwhile", o.failedImports},
		{"what a local volume cannot do is refused", o.refusals},
		{"a lost directory is reported, and starts empty only on request", o.losses},
		{"a volume on another disk is migrated and deleted", o.otherDisk},
	})
}

func localClass(name, parameters string) string {
	return fmt.Sprintf("\n---\n{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: %s}, provisioner: shoal.io/local, "+
		"volumeBindingMode: WaitForFirstConsumer, parameters: {%s}}\n---\n", name, parameters)
}

// try runs a script in which peer is the command with the kubeconfig.
func (o volumeOwner) try(ctx context.Context, script string) (string, error) {
	var out bytes.Buffer
	command := exec.CommandContext(ctx, "bash", "-ec", `set -o pipefail; peer() { "$0" "$@" --kubeconfig ~/kubeconfig; }; `+script, tools.peer)
	command.Env = []string{"HOME=" + o.home, "PATH=" + os.Getenv("PATH"), "SHOAL_DATA_DIR=" + filepath.Join(o.home, "absent")}
	command.Dir = o.home
	command.Stdout = &out
	command.Stderr = &out
	err := o.Outside.Do(command.Start)
	if err == nil {
		err = command.Wait()
	}
	return strings.Join(strings.Fields(out.String()), " "), err
}

func (o volumeOwner) does(t *testing.T, script string) string {
	t.Helper()
	out, err := o.try(t.Context(), script)
	if err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
	return out
}

func (o volumeOwner) isRefused(t *testing.T, script string, wanted ...string) {
	t.Helper()
	out, err := o.try(t.Context(), script)
	if err == nil {
		t.Fatalf("%s succeeds: %s", script, out)
	}
	wants(t, out, wanted...)
}

// awaits repeats a script until its output has all of the wanted texts.
func (o volumeOwner) awaits(t *testing.T, script string, wanted ...string) {
	t.Helper()
	polling.Until(t, 10*often, soon, fmt.Sprintf("%s says %q", script, wanted), func(ctx context.Context) error {
		out, _ := o.try(ctx, script) // a problem makes the exit status 1
		for _, want := range wanted {
			if !strings.Contains(out, want) {
				return errors.New(out)
			}
		}
		return nil
	})
}

func (o volumeOwner) volumeOf(t *testing.T, claim string) *corev1.PersistentVolume {
	t.Helper()
	name := strings.TrimSpace(o.kubectl(t, "-n", ownerNamespace, "get", "pvc", claim, "-o", "jsonpath={.spec.volumeName}"))
	pv, err := o.client.CoreV1().PersistentVolumes().Get(t.Context(), name, metav1.GetOptions{})
	must(t, err)
	return pv
}

func (o volumeOwner) backups(t *testing.T) {
	o.does(t, `peer set backup-key "$("$0" backup key backup.key)"; mkdir backups; peer set backup-to ~/backups`)
	o.does(t, "peer backup create")
	stored, _ := filepath.Glob(filepath.Join(o.home, "backups", "*.backup"))
	if len(stored) == 0 {
		t.Fatalf("no backup was stored: %s", o.does(t, "ls backups"))
	}
	wants(t, o.does(t, "peer backup list; peer set backup-to off"), "Backups to", filepath.Base(stored[0]))
	o.does(t, `peer backup create cluster.backup --allow unencrypted; "$0" backup check cluster.backup`)
}

const ownerListing = `cd /data; find . | sort | while read f; do stat -c '%N %u:%g %a' "$f"; done; stat -c '%h %s %Y' db/table; md5sum db/*`

// podSees starts a pod on a claim, which must find the files of the first pod.
func (o volumeOwner) podSees(t *testing.T, claim string) {
	t.Helper()
	o.apply(t, ownerNamespace, holder(claim, ownerPlacement(claim)))
	o.existingPodSees(t, claim)
}

func (o volumeOwner) existingPodSees(t *testing.T, claim string) {
	t.Helper()
	if got, want := o.in(t, ownerNamespace, claim, ownerListing), read(t, filepath.Join(o.home, "listing")); got != want {
		t.Errorf("the pod of %s finds\n%s\ninstead of\n%s", claim, got, want)
	}
	o.kubectl(t, "-n", ownerNamespace, "delete", "pod", claim)
}

func ownerPlacement(claim string) string {
	if claim == "guest" {
		return "nodeName: guest-1"
	}
	return ""
}

func (o volumeOwner) roundTrips(t *testing.T) {
	for claim, class := range map[string]string{"first": "local", "second": "local", "guest": "disk", "mirrored": "replicated"} {
		o.apply(t, ownerNamespace, replicatedClaim(claim, class, "64Mi", ""))
	}
	o.apply(t, ownerNamespace, holder("first", "nodeName: peer-1"))
	listing := o.in(t, ownerNamespace, "first", `cd /data; mkdir db empty; head -c 6000000 /dev/urandom >db/table; ln db/table hard
ln -s db/table link; chown -hR 999:998 .; chmod 700 db; chmod 2770 .; `+ownerListing)
	must(t, os.WriteFile(filepath.Join(o.home, "listing"), []byte(listing), 0o600))
	o.isRefused(t, "peer volume export files/first first.tar.zst", "pod first uses the claim")
	wants(t, o.does(t, "peer volume list"), "files/first 64 MiB - Healthy local peer-1 peer-1")
	o.kubectl(t, "-n", ownerNamespace, "delete", "pod", "first", "--wait=false")
	o.does(t, "peer volume export files/first first.tar.zst; peer volume export files/first tree")

	o.isRefused(t, "peer volume import files/second tree", "choose the node with --node")
	wants(t, o.does(t, "peer volume import files/second tree --node peer-2"), "Imported 5 files", "on peer-2")
	o.does(t, "peer volume import files/guest first.tar.zst --node guest-1")
	o.does(t, "peer volume export files/guest - | gzip | peer volume import files/mirrored -")
	o.isRefused(t, "peer volume import files/first first.tar.zst", "pass --replace")
	o.does(t, "peer volume export files/mirrored - | peer volume import files/first - --replace")
	for _, claim := range []string{"first", "second", "guest", "mirrored"} {
		o.podSees(t, claim)
	}
	for flags, want := range map[string]int{"": 1, "--type local": 3, "--type all": 4} {
		var listed []adminapi.Volume
		if err := json.Unmarshal([]byte(o.does(t, "peer volume list -o json "+flags)), &listed); err != nil || len(listed) != want {
			t.Errorf("%q lists %+v: %v", flags, listed, err)
		}
	}
}

func (o volumeOwner) failedImports(t *testing.T) {
	o.does(t, `mkdir link; ln -s /etc link/etc; cd link; tar -Pcf ../dots.tar ../listing`)
	for source, cause := range map[string]string{"dots.tar": `contains ".."`, "link": "leads outside the volume"} {
		o.isRefused(t, "peer volume import files/guest --replace "+source, cause)
	}
	o.isRefused(t, "tar -C tree -c . | head -c 4000000 | peer volume import files/mirrored - --replace", "incomplete")
	o.podSees(t, "guest")
	config, err := o.Config(0)
	must(t, err)
	client, err := rest.HTTPClientFor(config)
	must(t, err)
	peer := adminapi.NewRemoteClient(client, config.Host).VolumeData()
	// The imports run on peer-2. A pod with a replicated volume may be scheduled to either node.
	for _, test := range []struct{ claim, node, cause string }{
		{"second", "peer-2", "is being imported"},
		{"mirrored", "peer-2", "is being imported"},
		{"mirrored", "peer-1", "is in use on node peer-2"},
	} {
		o.volumeIs(t, "files/mirrored", "Healthy")
		from, to := io.Pipe()
		defer from.Close()
		ended := make(chan error, 1)
		go func() {
			request := adminapi.VolumeImport{Claim: "files/" + test.claim, Node: "peer-2", Replace: true}
			ended <- peer.Import(t.Context(), request, from, func(string) {})
		}()
		// More than any buffer takes, so the import has begun. Zeros need no space.
		w := tar.NewWriter(to)
		must(t, w.WriteHeader(&tar.Header{Name: "large", Size: 1 << 30}))
		_, err := w.Write(make([]byte, 32<<20))
		must(t, err)
		o.apply(t, ownerNamespace, holder(test.claim, "nodeName: "+test.node))
		o.awaits(t, "peer describe -n files pod/"+test.claim, "Status: Pending", test.cause)
		_ = to.CloseWithError(errors.New("interrupted"))
		if <-ended == nil {
			t.Error("an interrupted import succeeds")
		}
		o.existingPodSees(t, test.claim)
	}
}

func (o volumeOwner) refusals(t *testing.T) {
	o.apply(t, ownerNamespace, localClass("pattern", "pathPattern: x")+localClass("unmounted", "nodePath: "+o.disk+"/absent"))
	for name, test := range map[string]struct{ class, spec, node, cause string }{
		"clone":     {"local", "dataSource: {kind: PersistentVolumeClaim, name: first}", "peer-1", "cannot fill a volume from a dataSource"},
		"pattern":   {"pattern", "", "guest-1", `the parameter "pathPattern" is not supported`},
		"unmounted": {"unmounted", "", "peer-2", "mount its disk"},
	} {
		o.apply(t, ownerNamespace, replicatedClaim(name, test.class, "1Mi", test.spec)+holder(name, "nodeName: "+test.node))
		o.awaits(t, "peer describe -n files pvc/"+name, "Status: Pending", test.cause)
		o.kubectl(t, "-n", ownerNamespace, "delete", "pod/"+name, "pvc/"+name)
	}
}

func (o volumeOwner) losses(t *testing.T) {
	o.isRefused(t, "peer volume reset files/first --yes", "is not missing")
	for _, claim := range []string{"first", "guest"} {
		must(t, os.RemoveAll(o.volumeOf(t, claim).Spec.Local.Path))
	}
	o.apply(t, ownerNamespace, holder("first", ""))
	const remedy = "peer backup restore-volume files/first LOCATION --key-file KEY"
	o.awaits(t, "peer why -n files pod/first", "has lost its data on node peer-1", remedy)
	o.awaits(t, "peer status", "has lost its data on node peer-1", "has lost its data on node guest-1")
	o.awaits(t, "peer describe -n files pvc/guest", "Warning VolumeDataLost", "claim files/guest is lost on node guest-1")
	wants(t, o.does(t, "peer volume list"), "files/first 64 MiB - Lost local peer-1", remedy)
	wants(t, o.does(t, "peer volume reset files/first"), "Nothing was changed")
	o.isRefused(t, "peer volume import files/guest link", "leads outside the volume")
	for _, claim := range []string{"first", "guest"} {
		if _, err := os.Lstat(o.volumeOf(t, claim).Spec.Local.Path); err == nil {
			t.Fatalf("%s has a directory that nobody asked for", claim)
		}
	}
	o.does(t, "peer volume reset files/first --yes; peer volume import files/guest first.tar.zst")
	o.podSees(t, "guest")
	if files := o.in(t, ownerNamespace, "first", "ls -A /data"); files != "" || strings.Contains(o.does(t, "peer volume list"), "Lost") {
		t.Errorf("after the reset the volume has %q: %s", files, o.does(t, "peer volume list"))
	}
}

func (o volumeOwner) otherDisk(t *testing.T) {
	wants(t, o.says(t, "volume", "migrate", "files/second", "--class", "disk", "--yes"), "is migrated")
	o.podSees(t, "second")
	for _, claim := range []string{"second", "guest"} {
		wants(t, o.volumeOf(t, claim).Spec.Local.Path, o.disk)
	}
	o.does(t, "peer set keep-deleted off; peer delete -n files pvc second guest")
	o.awaits(t, "echo left: $(ls -A "+o.disk+"/shoal-volumes).", "left: .")
}
