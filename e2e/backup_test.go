package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/sim/lab"
)

// survival is what is remembered between the steps.
type survival struct {
	file, locked, passphrase string
	own, key                 string            // the directory of the cluster's own backups, and the file that opens them
	objects                  map[string]string // by kind and name: UID and content
	serviceIP                string
}

// objects reads what must not change in a namespace: everything but what says where and how pods run. Further arguments are kubectl's.
func (c *cluster) objects(t testing.TB, namespace string, args ...string) map[string]string {
	t.Helper()
	found := map[string]string{}
	for _, list := range []string{"configmaps", "secrets", "services", "deployments", "statefulsets", "serviceaccounts", "roles"} {
		var items struct {
			Items []struct {
				Kind     string            `json:"kind"`
				Metadata metav1.ObjectMeta `json:"metadata"`
				Spec     json.RawMessage   `json:"spec"`
				Data     json.RawMessage   `json:"data"`
			} `json:"items"`
		}
		if err := json.Unmarshal([]byte(c.kubectl(t, append(args, "get", list, "-n", namespace, "-o", "json")...)), &items); err != nil {
			t.Fatal(err)
		}
		for _, item := range items.Items {
			found[item.Kind+" "+item.Metadata.Name] = fmt.Sprintf("%s %s %s", item.Metadata.UID, item.Spec, item.Data)
		}
	}
	return found
}

func (s *survival) backup(t *testing.T, c *cluster) {
	c.kubectl(t, "create", "namespace", kept)
	c.kubectl(t, "create", "secret", "generic", "hidden", "-n", kept, "--from-literal=password=swordfish")
	c.kubectl(t, "create", "configmap", "plain", "-n", kept, "--from-literal=key=value")
	c.kubectl(t, "label", "node", "peer-1", "peer-2", "peer-3", "example.com/disk=fast")
	c.apply(t, kept, web("web", 2, "hello"))
	c.kubectl(t, "expose", "deployment", "web", "-n", kept, "--port=80", "--target-port=8080")
	c.readyPods(t, soon, kept, "app=web", 2)
	s.objects = c.objects(t, kept)
	s.serviceIP = c.kubectl(t, "get", "service", "web", "-n", kept, "-o", "jsonpath={.spec.clusterIP}")
	s.file, s.locked = filepath.Join(c.Dir, "backup"), filepath.Join(c.Dir, "backup.locked")
	s.passphrase = filepath.Join(c.Dir, "passphrase")
	if err := os.WriteFile(s.passphrase, []byte("open sesame\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	writing := c.keepAsking(t, "writing", func(ctx context.Context) error {
		_, err := c.client.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{
			ObjectMeta: metav1.ObjectMeta{GenerateName: "busy-"}}, metav1.CreateOptions{})
		return err
	})
	for _, args := range [][]string{{s.file, "--allow=unencrypted"}, {s.locked, "--passphrase-file", s.passphrase}} {
		out, err := c.Peers[2].Command(t.Context(), append([]string{"backup"}, args...)...)
		if err != nil {
			t.Fatal(err)
		}
		wants(t, out, "keys in 11 shards")
		if info, err := os.Stat(args[0]); err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v", args[0], info, err)
		}
	}
	s.ownBackup(t, c)
	writing.end(t, "writes during the backups")
	if _, err := c.Peers[2].Command(t.Context(), "backup", s.file, "--allow=unencrypted"); err == nil || !strings.Contains(err.Error(), "exists") {
		t.Errorf("an existing file: %v", err)
	}
}

// ownBackup has the cluster make a backup by itself, and rehearses its restore.
func (s *survival) ownBackup(t *testing.T, c *cluster) {
	peer := c.Peers[1]
	s.own, s.key = filepath.Join(c.Dir, "own"), filepath.Join(c.Dir, "key")
	command := func(args ...string) string {
		t.Helper()
		out, err := peer.Command(t.Context(), args...)
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	public := strings.TrimSpace(command("backup", "key", s.key))
	if _, err := peer.Command(t.Context(), "set", "backup-to", s.own); err == nil || !strings.Contains(err.Error(), "peer backup key") {
		t.Errorf("backups without a key: %v", err)
	}
	command("set", "backup-key", public)
	if _, err := peer.Command(t.Context(), "set", "backup-to", s.own); err == nil || !strings.Contains(err.Error(), "there is no directory") {
		t.Errorf("backups to nowhere: %v", err)
	}
	if err := os.Mkdir(s.own, 0o700); err != nil {
		t.Fatal(err)
	}
	command("set", "backup-to", s.own)
	polling.Until(t, often, soon, "a backup is made", func(context.Context) error {
		if out := command("backup", "list"); !strings.Contains(flat(out), "iB complete") {
			return fmt.Errorf("there is none: %s", out)
		}
		return nil
	})
	wants(t, command("status"), "Backups to "+s.own+": last ")
	wants(t, command("backup", "check", "--key-file", s.key, s.own), "in 11 shards", "Deployment ", "Secret ", "Node ", "can be restored")
}

func (s *survival) badBackups(t *testing.T, c *cluster) {
	whole, err := os.ReadFile(s.file)
	if err != nil {
		t.Fatal(err)
	}
	flipped := slices.Clone(whole)
	flipped[len(flipped)/2] ^= 1
	folder := filepath.Join(c.Dir, "fresh")
	for name, test := range map[string]struct {
		content []byte
		args    []string
		want    string
	}{
		"flipped":      {flipped, nil, "damaged"},
		"cut":          {whole[:len(whole)*2/3], nil, "truncated"},
		"not a backup": {[]byte("something else altogether"), nil, "not a backup"},
		"a locked":     {nil, []string{s.locked}, "passphrase"},
		"our own":      {nil, []string{s.own}, "--key-file"},
		"a rehearsed":  {whole[:len(whole)-9], []string{"--dry-run"}, "truncated"},
		"not empty":    {whole, []string{"--data-dir", c.Peers[0].Dir}, "already"},
		"no name":      {whole, []string{"--node-name", "not_a_name"}, "name"},
		"of nothing":   {nil, []string{filepath.Join(c.Dir, "nowhere")}, "no such file"},
	} {
		args := []string{"backup", "restore-cluster", "--this-host", "--data-dir", folder, "--node-name", "peer-1"}
		if test.content != nil {
			bad := filepath.Join(c.Dir, "bad")
			if err := os.WriteFile(bad, test.content, 0o600); err != nil {
				t.Fatal(err)
			}
			args = append(args, bad)
		}
		out, err := c.Peers[0].Command(t.Context(), append(args, test.args...)...)
		if err == nil || !strings.Contains(err.Error(), test.want) {
			t.Errorf("a restore of %s: %v\n%s", name, err, out)
		}
		if entries, err := os.ReadDir(folder); err == nil && len(entries) > 0 {
			for _, entry := range entries {
				if !strings.HasPrefix(entry.Name(), "peer.sock") && entry.Name() != "reserve" {
					t.Errorf("a restore of %s left %s", name, entry.Name())
				}
			}
		}
	}
}

// restored: everything is lost but the backup. Two of the three hosts come back, with empty disks and one under its old name.
func (s *survival) restored(t *testing.T, c *cluster) {
	for _, peer := range c.Peers {
		if err := c.Cut(peer); err != nil {
			t.Fatal(err)
		}
	}
	first, second := c.Peers[0], c.Peers[1]
	for _, peer := range []*lab.Peer{first, second} {
		if err := errors.Join(peer.Wipe(), c.Reconnect(peer)); err != nil {
			t.Fatal(err)
		}
	}
	second.Name = "newcomer"
	out, err := first.Command(t.Context(), "backup", "restore-cluster", "--this-host", "--node-name", first.Name, "--key-file", s.key, s.own)
	if err != nil {
		t.Fatal(err)
	}
	wants(t, out, "restoring shard 0", "in 11 shards", "restored cluster", "peer join")
	if out, err := first.Command(t.Context(), "backup", "check", "--passphrase-file", s.passphrase, s.locked); err != nil ||
		!strings.Contains(out, "can be restored") {
		t.Errorf("a rehearsal with a passphrase: %v: %s", err, out)
	}
	if _, err := first.Command(t.Context(), "backup", "restore-cluster", "--this-host", "--node-name", first.Name, s.file); err == nil ||
		!strings.Contains(err.Error(), "belongs to cluster") {
		t.Errorf("a second restore: %v", err)
	}
	if err := first.Boot(t.Context()); err != nil {
		t.Fatal(err)
	}
	token, err := first.Command(t.Context(), "token", "create", "--quiet")
	if err != nil {
		t.Fatal(err)
	}
	if err := second.Boot(t.Context(), first.Address, "--token", strings.TrimSpace(token)); err != nil {
		t.Fatal(err)
	}
	for _, peer := range []*lab.Peer{first, second} {
		if _, err := peer.Command(t.Context(), "image", "import", tools.image); err != nil {
			t.Fatal(err)
		}
	}
	// The old kubeconfig is still good: the CA is the cluster's.
	if c.client, err = c.ClientOf(0); err != nil {
		t.Fatal(err)
	}
	after := c.objects(t, kept)
	for name, want := range s.objects {
		if after[name] != want {
			t.Errorf("%s was\n%s\nand is\n%s", name, want, after[name])
		}
	}
	if len(after) != len(s.objects) {
		t.Errorf("there were %d objects and are %d", len(s.objects), len(after))
	}
	polling.Until(t, often, soon, "the nodes are those that exist", func(context.Context) error {
		nodes := strings.Fields(c.kubectl(t, "get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"))
		slices.Sort(nodes)
		if !slices.Equal(nodes, []string{"newcomer", "peer-1"}) {
			return fmt.Errorf("they are %v", nodes)
		}
		return nil
	})
	wants(t, c.kubectl(t, "get", "node", "peer-1", "-o", "jsonpath={.metadata.labels}"), `"example.com/disk":"fast"`)
	c.readyPods(t, 2*soon, kept, "app=web", 2)
	if ip := c.kubectl(t, "get", "service", "web", "-n", kept, "-o", "jsonpath={.spec.clusterIP}"); ip != s.serviceIP {
		t.Errorf("the Service had %s and has %s", s.serviceIP, ip)
	}
	polling.Until(t, often, soon, "the Service answers", func(ctx context.Context) error {
		_, err := second.Host.Fetch(ctx, "http://"+s.serviceIP+"/")
		return err
	})
	awaitStatus(t, first, "has no problem", func(s *adminapi.Status) error {
		if len(s.Problems) > 0 || len(s.Peers) != 2 {
			return fmt.Errorf("it sees %+v", s)
		}
		return nil
	})
}
