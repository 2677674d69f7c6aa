package e2e

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"shoal/peer/wire/adminapi"
)

// roll upgrades all peers with one command, after a binary that does not start has been rolled back. Clients of a Service, or of the
// API through any peer, notice neither.
func (u *upgrade) roll(t *testing.T) {
	before, near := u.steady(t), u.serviceIP(t, upgraded, "near")
	users := []*requester{u.keepAsking(t, "the API", func(ctx context.Context) error {
		_, err := u.try(ctx, "", tools.peer, "annotate", "configmap", "kube-root-ca.crt", "-n", upgraded, "--overwrite", "asked=again")
		return err
	})}
	for _, peer := range u.Peers {
		users = append(users, u.keepAsking(t, "the Service from "+peer.Name, func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, requestTimeout)
			defer cancel()
			_, err := peer.Host.Fetch(ctx, "http://"+near+"/")
			return err
		}))
	}

	ns := u.namespace(t, "rolled")
	u.apply(t, ns, replicatedClaim("writer", "replicated", "16Mi", "")+strings.Replace(holder("writer", "tolerations: [{operator: Exists}]"),
		"volumeMounts:",
		`command: [sh, -ec, "while true; do echo line >>/data/file; sync /data/file; sleep 0.05; done"], volumeMounts:`, 1))
	writer := identities([]corev1.Pod{*u.podIs(t, ns, "writer", "ready", ready)})
	u.volumeIs(t, ns+"/writer", "Healthy")
	_, err := u.Peers[0].Command(t.Context(), "upgrade", brokenPeer(t, `"copy of a volume"`, `"another format"`))
	wants(t, fmt.Sprint(err), "it is too old", "copy of a volume", "nothing was changed")

	u.rollBroken(t, testedVersion)
	u.rollOut(t, newerPeer(t), newerVersion)
	for _, user := range users {
		user.end(t, "while programs were replaced")
	}
	if after := u.steady(t); after != before {
		t.Errorf("containers before:\n%s\nafter:\n%s", before, after)
	}
	neverTwo(t, u.recording)
	u.volumeIs(t, ns+"/writer", "Healthy")
	u.in(t, ns, "writer", `n=$(wc -l </data/file); while [ "$(wc -l </data/file)" = "$n" ]; do sleep 0.05; done`)
	if after := identities([]corev1.Pod{*u.podIs(t, ns, "writer", "ready", ready)}); after != writer {
		t.Errorf("a write to a replicated volume has failed: its container was\n%s\nand is\n%s", writer, after)
	}
}

// rollBroken tries to upgrade a cluster that runs a version to a binary that does not start.
func (u *upgrade) rollBroken(t *testing.T, running string) {
	out, err := u.Peers[0].Command(t.Context(), "upgrade", brokenPeer(t))
	if err == nil {
		t.Fatalf("a broken binary was accepted:\n%s", out)
	}
	wants(t, err.Error(), "peer-2 did not become healthy with version broken", "version "+running+" runs again", "no further host was upgraded")
	awaitStatus(t, u.Peers[0], "the former version runs everywhere", versions(running))
}

// rollOut upgrades all peers with one command.
func (u *upgrade) rollOut(t *testing.T, binary, version string) {
	out, err := u.Peers[0].Command(t.Context(), "upgrade", binary)
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	t.Log(out)
	wants(t, out, "All 3 hosts run the new binary")
	awaitStatus(t, u.Peers[0], "the newer version runs everywhere", versions(version))
}

// brokenPeer is a binary that describes itself as the peer under test does, and does not start. edits are pairs of old and new text in
// that description.
func brokenPeer(t *testing.T, edits ...string) string {
	var about bytes.Buffer
	must(t, json.Compact(&about, must1(exec.CommandContext(t.Context(), tools.peer, "version", "-o", "json").Output())(t)))
	edited := strings.NewReplacer(append(edits, testedVersion, "broken")...).Replace(about.String())
	program := read(t, filepath.Join(filepath.Dir(tools.peer), "e2e")) + "\n" + edited
	path := filepath.Join(t.TempDir(), "peer")
	must(t, os.WriteFile(path, []byte(program), 0o755))
	return path
}

var newerVersion = strings.Replace(testedVersion, "under", "after", 1)

// newerPeer is the peer under test with another version.
func newerPeer(t *testing.T) string {
	program, err := os.ReadFile(tools.peer)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "peer")
	if err := os.WriteFile(path, bytes.ReplaceAll(program, []byte(testedVersion), []byte(newerVersion)), 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// versions says whether all peers are there and run a version.
func versions(want string) func(*adminapi.Status) error {
	return func(s *adminapi.Status) error {
		for _, peer := range s.Peers {
			if peer.State != "alive" || peer.Version != want {
				return fmt.Errorf("%s is %s and runs %s", peer.Name, peer.State, peer.Version)
			}
		}
		return settledOn(9, 3)(s)
	}
}
