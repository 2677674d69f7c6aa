package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
)

// kept is the namespace whose objects must survive everything.
const kept = "kept"

// TestMembership checks the store when peers are lost, move, and start afresh. The steps share one lab and build on one
// another, so the first failure ends it.
func TestMembership(t *testing.T) {
	t.Parallel()
	c := openCluster(t, 3)
	s := &survival{}
	for _, step := range []struct {
		name string
		test func(t *testing.T, c *cluster)
	}{
		{"settings are shown, changed and checked", settingsChange},
		{"data shards are added", shardsAdded},
		{"a backup holds the cluster at one moment", s.backup},
		{"bad backups change nothing", s.badBackups},
		{"a lost majority says what it lacks", lostMajority},
		{"a copy brings the shards back", recovered},
		{"the lost come back clean", lostComeBack},
		{"all addresses change between two starts", allMove},
		{"a total loss is restored from the backup", s.restored},
	} {
		if !t.Run(step.name, func(t *testing.T) { step.test(t, c) }) {
			c.show(t)
			return
		}
	}
}

func settingsChange(t *testing.T, c *cluster) {
	out, err := c.Peers[1].Command(t.Context(), "set")
	if err != nil {
		t.Fatal(err)
	}
	wants(t, strings.Join(strings.Fields(out), " "), "voters 3", "replace-after 1m0s", "data-shards 8", "backup-to off")
	defaultsAsDocumented(t, out)
	for _, bad := range [][]string{{"voters", "4"}, {"replace-after", "1s"}, {"data-shards", "2"}, {"colour", "blue"}} {
		if out, err := c.Peers[0].Command(t.Context(), append([]string{"set"}, bad...)...); err == nil {
			t.Errorf("set %v is not refused: %s", bad, out)
		}
	}
	if _, err := c.Peers[0].Command(t.Context(), "set", "replace-after", "20s"); err != nil {
		t.Fatal(err)
	}
	awaitStatus(t, c.Peers[2], "knows the setting", func(s *adminapi.Status) error {
		if s.Settings["replace-after"] != "20s" {
			return fmt.Errorf("it has %v", s.Settings)
		}
		return nil
	})
}

func shardsAdded(t *testing.T, c *cluster) {
	if _, err := c.Peers[1].Command(t.Context(), "set", "data-shards", "10"); err != nil {
		t.Fatal(err)
	}
	for _, peer := range c.Peers {
		awaitStatus(t, peer, "has eleven shards with three voters", settledOn(11, 3))
	}
	// The emptiest shards are the new ones: namespaces come to them, and everybody sees what is in them.
	n := 0
	polling.Until(t, often, soon, "a namespace is in a new shard", func(context.Context) error {
		n++
		name := fmt.Sprintf("added-%d", n)
		c.kubectl(t, "create", "namespace", name)
		c.kubectl(t, "create", "configmap", "seen", "-n", name)
		s, err := status(t, c.Peers[0])
		if err != nil {
			return err
		}
		for _, shard := range s.Shards {
			if shard.Shard > 8 && shard.Namespaces > 0 {
				return nil
			}
		}
		return errors.New("all are elsewhere")
	})
	wants(t, c.kubectl(t, "get", "configmaps", "-A", "--field-selector", "metadata.name=seen", "-o", "name"), strings.Repeat("configmap/seen\n", n))
}

func lostMajority(t *testing.T, c *cluster) {
	for _, peer := range c.Peers[1:] {
		if err := c.Cut(peer); err != nil {
			t.Fatal(err)
		}
	}
	survivor := c.Peers[0]
	awaitStatus(t, survivor, "says what is lost", func(s *adminapi.Status) error {
		for _, shard := range s.Shards {
			if !shard.Lost || len(shard.Missing) != 2 {
				return fmt.Errorf("shard %d is %+v", shard.Shard, shard)
			}
		}
		return nil
	})
	var err error
	if c.client, err = c.ClientOf(0); err != nil {
		t.Fatal(err)
	}
	polling.Until(t, often, soon, "reads at revision 0 answer", func(ctx context.Context) error {
		list, err := c.client.CoreV1().ConfigMaps(kept).List(ctx, metav1.ListOptions{ResourceVersion: "0"})
		if err == nil && !slices.ContainsFunc(list.Items, func(m corev1.ConfigMap) bool { return m.Name == "plain" }) {
			err = fmt.Errorf("it shows %d", len(list.Items))
		}
		return err
	})
	polling.Until(t, often, soon, "a write says why it cannot be", func(ctx context.Context) error {
		_, err := c.try(ctx, "", tools.kubectl, "create", "configmap", "not-written", "-n", kept)
		if err == nil {
			t.Fatal("a write without a majority was confirmed")
		}
		for _, want := range []string{"shard", "no quorum", "peer-2", "peer-3"} {
			if !strings.Contains(err.Error(), want) {
				return fmt.Errorf("it does not say %q: %w", want, err)
			}
		}
		return nil
	})
}

func recovered(t *testing.T, c *cluster) {
	survivor := c.Peers[0]
	out, err := survivor.Command(t.Context(), "recover")
	if err != nil {
		t.Fatal(err)
	}
	wants(t, out, "shard 0 has no quorum: 2 of its 3 voters are missing: peer-2, peer-3", "replica on peer-1: last change",
		"last had a leader", "Writes that peer-2 and peer-3 committed without this replica are lost", "Nothing was changed", "peer recover --yes 0 1 2")
	process := survivor.Pid()
	if _, err := survivor.Command(t.Context(), "recover", "--yes"); err != nil {
		t.Fatal(err)
	}
	awaitStatus(t, survivor, "leads every shard", func(s *adminapi.Status) error {
		if len(s.Problems) != 1 || !strings.HasPrefix(s.Problems[0], "peer-2, peer-3 are unreachable (") {
			return fmt.Errorf("its problems are %q", s.Problems)
		}
		s.Problems = nil // the lost peers are all that is wrong
		return settledOn(11, 1)(s)
	})
	if now := survivor.Pid(); now != process {
		t.Errorf("the process was %d and is %d", process, now)
	}
	polling.Until(t, often, soon, "writes are taken", func(ctx context.Context) error {
		_, err := c.client.CoreV1().ConfigMaps(kept).Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "after"}},
			metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) {
			err = nil
		}
		return err
	})
	secret, err := c.client.CoreV1().Secrets(kept).Get(t.Context(), "hidden", metav1.GetOptions{})
	if err != nil || string(secret.Data["password"]) != "swordfish" {
		t.Errorf("the secret is %v, %v", secret, err)
	}
	c.readyPods(t, 2*soon, kept, "app=web", 2)
}

// lostComeBack: together the two are a majority of what was, and must not go on as that.
func lostComeBack(t *testing.T, c *cluster) {
	for _, peer := range c.Peers[1:] {
		if err := errors.Join(c.Reconnect(peer), peer.Start()); err != nil {
			t.Fatal(err)
		}
	}
	for _, peer := range c.Peers {
		awaitStatus(t, peer, "has three voters everywhere", settledOn(11, 3))
	}
	for i := range c.Peers {
		client, err := c.ClientOf(i)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := client.CoreV1().ConfigMaps(kept).Get(t.Context(), "after", metav1.GetOptions{}); err != nil {
			t.Errorf("%s does not know what was written meanwhile: %v", c.Peers[i].Name, err)
		}
	}
}

// allMove: nobody knows anybody's new address. Two hints join three.
func allMove(t *testing.T, c *cluster) {
	for i, peer := range c.Peers {
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		if err := errors.Join(peer.Stop(ctx), c.Move(peer, i)); err != nil {
			t.Fatal(err)
		}
	}
	// One is told at its start, one while it runs, one nothing at all.
	if err := errors.Join(c.Peers[0].Start(), c.Peers[1].Start(c.Peers[0].Address), c.Peers[2].Start()); err != nil {
		t.Fatal(err)
	}
	// On a host without a running peer the same command would start one.
	polling.Until(t, often, soon, "the peer runs", func(context.Context) error {
		_, err := status(t, c.Peers[0])
		return err
	})
	if out, err := c.Peers[0].Command(t.Context(), "join", c.Peers[2].Address); err != nil {
		t.Fatalf("a running peer takes no hint: %v: %s", err, out)
	}
	for _, peer := range c.Peers {
		awaitStatus(t, peer, "is in the cluster again", settledOn(11, 3))
	}
	c.readyPods(t, 2*soon, kept, "app=web", 2)
}
