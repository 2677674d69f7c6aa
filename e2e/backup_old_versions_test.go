package e2e

import (
	"context"
	"errors"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
	"shoal/sim/lab/labtest"
)

var writeBackups = flag.Bool("write-backups", false, "let TestBackupsOfReleases write the backup of the last release, if testdata has none")

// releasedBackup is what a release has written of a lab, in testdata/backups. Its key and the keys in it protect nothing else.
type releasedBackup struct {
	commit string
	// The features of the release.
	scheduled, replicated, registry, local bool
}

func (b releasedBackup) path(name string) string {
	dir, _ := os.Getwd() // the files are not found then
	return filepath.Join(dir, "testdata", "backups", b.commit[:8], name)
}

// args open the backup.
func (b releasedBackup) args() []string {
	if b.scheduled {
		return []string{b.path("location"), "--key-file", b.path("key")}
	}
	return []string{b.path("cluster.backup"), "--passphrase-file", b.path("passphrase")}
}

// TestBackupsOfReleases checks and restores a backup of each release, without its binary.
func TestBackupsOfReleases(t *testing.T) {
	t.Parallel()
	for _, commit := range releases {
		b := releasedBackup{
			commit: commit, scheduled: isSince(commit, interimRelease), replicated: isSince(commit, release02),
			registry: isSince(commit, release03), local: isSince(commit, release04),
		}
		t.Run(commit[:8], func(t *testing.T) {
			_, err := os.Stat(b.path(""))
			if err != nil && (commit != lastRelease || !*writeBackups) {
				t.Fatalf("%v: run this test with -write-backups", err)
			}
			if err != nil && !t.Run("write", b.write) {
				return
			}
			t.Run("check", b.check)
			t.Run("restore", b.restore)
		})
	}
}

const onFirstPeer = "nodeSelector: {kubernetes.io/hostname: peer-1}"

func (b releasedBackup) write(t *testing.T) {
	c := openClusterOf(t, lab.Config{Peers: 2, Binary: peerOf(t, b.commit)}, faults.Config{})
	c.kubectl(t, "create", "namespace", "old")
	c.kubectl(t, "-n", "old", "create", "secret", "generic", "hidden", "--from-literal=password=swordfish")
	c.apply(t, "old", web("web", 1, "steady")+localClaim("own", "peer-1", ""))
	c.kubectl(t, "-n", "old", "rollout", "status", "deployment/web")
	c.in(t, "old", "own", "echo own >/data/state")
	c.says(t, "image", "push", "-n", "old", smallImage(t), "app:1")
	location := enableBackups(t, c)
	c.says(t, "set", "backup-retention", "1")
	c.apply(t, "old", replicatedClaim("plain", "replicated", "64Mi", "")+holder("plain", onFirstPeer))
	c.in(t, "old", "plain", "seq 20000 >/data/large; md5sum /data/large >/data/sum; echo full >/data/state")
	c.says(t, "backup", "create", "--wait")
	c.in(t, "old", "plain", "echo incremental >/data/state")
	c.says(t, "backup", "create", "--wait")
	if files := location.files(t, "*", "changes"); len(files) == 0 {
		t.Fatal("the release wrote no incremental backup")
	}
	must(t, errors.Join(os.CopyFS(b.path("location"), os.DirFS(location.dir)), os.WriteFile(b.path("key"), []byte(read(t, location.key)), 0o600)))
}

func smallImage(t *testing.T) (archive string) {
	base := must1(mutate.ConfigFile(empty.Image, &v1.ConfigFile{OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"}}))(t)
	image := must1(mutate.AppendLayers(base, must1(random.Layer(100, types.DockerLayer))(t)))(t)
	archive = filepath.Join(t.TempDir(), "image.tar")
	must(t, tarball.WriteToFile(archive, name.MustParseReference("app:1"), image))
	return archive
}

// lacks are the rows about what the release did not back up, and their summary.
func (b releasedBackup) lacks() (rows []string, names string) {
	tooOld := " - - left out: version " + b.commit[:7] + " did not back up "
	switch {
	case b.local:
		return nil, ""
	case !b.scheduled:
		return []string{"old/own local - - left out: only scheduled backups have volumes and images"}, "old/own"
	case !b.registry:
		return []string{"old/own local" + tooOld + "local volumes"}, "old/own"
	}
	const image = "old/app:1"
	return []string{"old/own local" + tooOld + "local volumes", image + " image" + tooOld + "images"}, "old/own, " + image
}

func (b releasedBackup) check(t *testing.T) {
	offline := func(args ...string) string {
		out, err := exec.CommandContext(t.Context(), tools.peer, append(args, b.args()...)...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %v\n%s", args, err, out)
		}
		return flat(string(out))
	}
	checked := offline("backup", "check")
	if rows, names := b.lacks(); len(rows) > 0 {
		wants(t, checked, append(rows, "can be restored, but WITHOUT the data of "+names+". Nothing was changed")...)
	} else {
		wants(t, checked, "old/own local", "images of the registry (1) image", "The backup is whole and can be restored")
	}
	if b.replicated {
		wants(t, checked, "old/plain replicated")
		wants(t, offline("backup", "list-volumes", "-o", "json"), `"claim": "old/plain"`, `"type": "full"`, `"type": "incremental"`)
	}
}

func (b releasedBackup) restore(t *testing.T) {
	peer := labtest.Open(t, lab.Config{Peers: 1, Idle: true, Binary: tools.peer}).Peers[0]
	says := func(line string, more ...string) string {
		t.Helper()
		return flat(must1(peer.Command(t.Context(), append(strings.Fields(line), more...)...))(t))
	}
	rows, _ := b.lacks()
	wants(t, says("backup restore-cluster --this-host --node-name peer-1", b.args()...), rows...)
	must(t, peer.Boot(t.Context()))
	says("image import", tools.image)
	if password := says("get secret -n old hidden -o jsonpath={.data.password}"); password != "c3dvcmRmaXNo" {
		t.Errorf("the Secret has %q", password)
	}
	awaits := func(line string, wanted ...string) {
		t.Helper()
		polling.Until(t, 5*often, 2*soon, "peer "+line, func(ctx context.Context) error {
			out, err := peer.Command(ctx, strings.Fields(line)...) // some commands fail because of what is missing
			if slices.ContainsFunc(wanted, func(want string) bool { return !strings.Contains(out, want) }) {
				return errors.Join(errors.New(out), err)
			}
			return nil
		})
	}
	location := b.args()
	if !b.scheduled {
		location = location[:1]
	}
	out, err := peer.Command(t.Context(), append([]string{"backup", "restore-volume", "--all", "--yes"}, location...)...)
	if (err == nil) != b.local {
		t.Errorf("the restore of the volumes must fail exactly if one is missing: %v\n%s", err, out)
	}
	if b.replicated {
		awaits("exec -n old plain -- md5sum -c /data/sum", "/data/large: OK")
		wants(t, says("exec -n old plain -- cat /data/state"), "incremental")
	}
	awaits("exec -n old deployment/web -- echo runs", "runs")
	if b.local {
		awaits("exec -n old own -- cat /data/state", "own")
		return
	}
	wants(t, out, "Missing:\n  claim old/own: ")
	awaits("why -n old pod/own", "own has lost its data on node peer-1")
	if _, err := peer.Command(t.Context(), "exec", "-n", "old", "own", "--", "true"); err == nil {
		t.Error("a pod has started without its data")
	}
}
