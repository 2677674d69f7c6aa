package e2e

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// untyped are commands of the manual that this cluster cannot take, and why. Each of them must still match something.
var untyped = []struct{ pattern, why string }{
	{`^peer join|^peer backup restore-cluster .*--this-host`, "a peer runs on this host already; other tests begin peers in every way"},
	{`^peer (leave|uninstall|recover --yes|revoke NAME|set-trust NAME)`, "it would end the cluster, or is refused to its only peer"},
	{`^peer (setup|backup restore-cluster .*root@)`, "there are no such hosts; TestFromLaptopToApp and TestRestoreDrill type them"},
	{`^peer node `, "there are no such hosts; TestHostTurnover types them"},
	{`^peer image prune node-1 --all`, "there is no such node, and it asks for consent; TestSmallDisk types it"},
	{`^peer fix-firewall`, "it asks for consent; TestRentedHosts and TestLifecycle run it"},
	{`^peer (up|down|compose|env|ps|stop|start|restart)\b`, "there is no project; TestCompose and TestLifecycle type them"},
	{`shop-ci|^peer create namespace shop$`, "TestCompose types them, with the pipelines"},
	{`^peer logs --preview`, "there is no such preview; TestTeam types it"},
	{`^peer access `, "there is no such project; TestTeam types them"},
	{`^peer undo( namespace/shop)?$`, "there is no such project; TestFromLaptopToApp types them"},
	{`^peer (delete pvc -n shop data|undo namespace/shop --merge)$`, "no namespace was deleted; the tests of e2e/releases type them"},
	{`^peer upgrade`, "the program is the one that runs"},
	{`^peer migrate check`, "there is no other cluster; TestK3sNames runs it"},
	{`^peer .*mover`, "there is no such claim; TestK3sNames moves data that way"},
	{`^peer sim`, "it needs no cluster; the tests of cli run it"},
	{`^peer (why|diff --since|get .* --at )`, "there is no such pod, and no such past; TestConsole types them"},
	{`^peer logs -n shop (--since|--access|(deploy/|-f )?web)`, "there is no such app; TestThreePeers types them"},
	{`s3://BUCKET`, "there is no bucket"},
	{`^peer (volume|backup restore-volume) .*NAMESPACE/CLAIM`, "there is no such volume; TestReplicatedVolumes types them"},
	{`^peer (scale -n shop deployment/db|volume (export|import) shop/db) `, "there is no such claim; TestLifecycle and TestVolumeFiles type them"},
	{`^peer volume migrate shop/`, "there are no such claims, and no second node; TestVisitorPassesThroughMaintenance migrates one"},
	{`create secret tls hello-tls`, "its files come from openssl, which is not run; the demo of peer lab serves such a Secret"},
	{`^peer set ingress-address`, "the address is not on the lab's segment"},
	{`^peer set api-address`, "the address is not on the lab's segment; TestEndpointDNSAndProxy sets one"},
	{`shoal-acme-dns|^peer set dns-names`, "there is no DNS provider; TestVisitorFollowsDNS has one"},
	{`ceph-block`, "there is no such driver"},
	{`k3s\.yaml|longhorn|media/config|deployment/player`, "there is no old cluster; TestK3sGuide types them"},
	{`^peer (get pods -o wide|scale deployment/web)$|deployment/web --replicas=6`, "it is about the demo of peer lab"},
	{`delete node peer-3`, "there is no such host"},
	{`delete node peer-4 |recover --empty`, "no shard has lost its replicas; the fleet's TestShardsWithoutReplicasAreGivenUp gives some up"},
	{`token delete 9tzbuy`, "the token is the page's own"},
}

// endless are commands that go on until they are interrupted.
var endless = regexp.MustCompile(`^peer (logs -f|port-forward)`)

// manualTyped types every command of the manual that one host can take, page by page and in order, as a reader would.
func manualTyped(t *testing.T, c *cluster) {
	peer := c.Peers[0]
	home := readersHome(t)
	if _, err := peer.Command(t.Context(), "image", "import", filepath.Join(home, "public.tar")); err != nil {
		t.Fatal(err)
	}
	typeIn := func(line string) (string, error) {
		if endless.MatchString(line) {
			line = "timeout 2 " + line + "; [ $? = 124 ]"
		}
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		command := exec.CommandContext(ctx, "sh", "-c", line)
		command.Dir, command.SysProcAttr = home, &syscall.SysProcAttr{Setpgid: true}
		command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) } // the shell's children, too
		command.Env = []string{"PATH=" + filepath.Join(home, "bin") + ":" + os.Getenv("PATH"), "HOME=" + home, "SHOAL_DATA_DIR=" + peer.Dir,
			"KUBECONFIG=" + filepath.Join(peer.Dir, "kubeconfig"), "DOCKER_HOST=" + noDocker}
		var out strings.Builder
		command.Stdout, command.Stderr = &out, &out
		if err := peer.Host.Do(command.Start); err != nil {
			return "", err
		}
		err := command.Wait()
		return out.String(), err
	}
	for _, line := range []string{"kubectl create namespace web", "kubectl create service loadbalancer web --tcp=80",
		"kubectl run web-976d9c577-cvdlt --image=busybox:1.37 -- sleep 1000"} {
		if out, err := typeIn(line); err != nil { // what the pages take for granted
			t.Fatalf("%s: %v\n%s", line, err, out)
		}
	}
	matched, typed, public := map[string]bool{}, 0, ""
	for _, line := range manualCommands(t) {
		if i := slices.IndexFunc(untyped, func(u struct{ pattern, why string }) bool {
			return regexp.MustCompile(u.pattern).MatchString(line)
		}); i >= 0 {
			matched[untyped[i].pattern] = true
			continue
		}
		typed++
		begun := time.Now()
		out, err := typeIn(strings.NewReplacer("/mnt/backups", filepath.Join(home, "backups"), "age1…", public).Replace(line))
		if key := regexp.MustCompile(`(?m)^age1\w+$`).FindString(out); key != "" {
			public = key
		}
		if err != nil && !tellsOfProblems(line, out) {
			t.Errorf("%s: %v\n%s", line, err, out)
		}
		if took := time.Since(begun); took > 5*time.Second {
			t.Logf("%s took %s", line, took.Round(time.Second))
		}
	}
	if typed < 40 {
		t.Errorf("only %d commands were typed", typed)
	}
	for _, u := range untyped {
		if !matched[u.pattern] {
			t.Errorf("no page has a command like %s (%s) any more", u.pattern, u.why)
		}
	}
}

// tellsOfProblems reports whether a command has worked although it fails: an audit, since a fresh cluster fails some items, and a status, which
// may speak of what the tests before have left.
func tellsOfProblems(line, out string) bool {
	audited := strings.HasPrefix(line, "peer audit") && strings.Contains(out, "CIS Kubernetes Benchmark")
	return audited || line == "peer status" && strings.Contains(out, "SHARD ")
}

// readersHome is a directory with what the pages speak of: the examples, files of the reader's own, both programs, and public images under their
// names.
func readersHome(t *testing.T) string {
	t.Helper()
	home := t.TempDir()
	examples, err := filepath.Abs("../examples")
	if err != nil {
		t.Fatal(err)
	}
	for link, to := range map[string]string{"examples": examples, "app.tar": tools.image, "bin/peer": tools.peer, "bin/kubectl": tools.kubectl} {
		path := filepath.Join(home, link)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(to, path); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Mkdir(filepath.Join(home, "backups"), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(home, "key.txt"), []byte("a passphrase\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	writePublicImages(t, filepath.Join(home, "public.tar"))
	return home
}

// writePublicImages gives the test image the names that the examples have. The machine may have no internet.
func writePublicImages(t *testing.T, archive string) {
	t.Helper()
	own, err := tarball.ImageFromPath(tools.image, nil)
	if err != nil {
		t.Fatal(err)
	}
	images := map[name.Reference]v1.Image{}
	for ref, config := range map[string]v1.Config{
		"nginx:1.28-alpine": {Entrypoint: []string{"/bin/e2e"}, Cmd: []string{"serve", "80"}, Env: []string{"PATH=/bin"}, ExposedPorts: map[string]struct{}{"80/tcp": {}}},
		"busybox:1.37":      {Cmd: []string{"sh"}, Env: []string{"PATH=/bin"}},
	} {
		tag, err := name.NewTag(ref)
		if err != nil {
			t.Fatal(err)
		}
		if images[tag], err = mutate.Config(own, config); err != nil {
			t.Fatal(err)
		}
	}
	if err := tarball.MultiRefWriteToFile(archive, images); err != nil {
		t.Fatal(err)
	}
}

// manualCommands are the lines of the manual's fenced blocks that call peer or kubectl, each once. Where a block shows output, only what stands
// behind a prompt is typed.
func manualCommands(t *testing.T) []string {
	t.Helper()
	files := []string{"../README.md"}
	more, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	var commands []string
	for _, file := range append(files, more...) {
		if strings.HasPrefix(filepath.Base(file), "tutorial-") { // each has a test that follows it from start to end
			continue
		}
		for i, block := range strings.Split("\n"+read(t, file), "\n```") {
			if i%2 == 0 {
				continue // text
			}
			prompts := strings.Contains(block, "\n$ ")
			for line := range strings.Lines(block) {
				line, behind := strings.CutPrefix(strings.TrimSpace(line), "$ ")
				line, _, _ = strings.Cut(line, "  #")
				line = strings.TrimPrefix(strings.TrimPrefix(strings.TrimSpace(line), "sudo "), "./")
				if (behind || !prompts) && regexp.MustCompile(`^(peer|kubectl) `).MatchString(line) && !slices.Contains(commands, line) {
					commands = append(commands, line)
				}
			}
		}
	}
	if len(commands) == 0 {
		t.Fatal(fmt.Errorf("the manual has no commands"))
	}
	return commands
}
