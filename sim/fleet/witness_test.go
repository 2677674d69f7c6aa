package fleet

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestTwoHostsAndAWitness cuts the power of each of two hosts in turn. With the witness, the other host continues within seconds and has all
// acknowledged writes. The witness leads no shard for long.
func TestTwoHostsAndAWitness(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(Epoch)) // a bubble begins in 2000
		ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
		defer cancel()
		f := Open(dir, 1, peerLog)
		defer f.Close()
		if err := f.Grow(ctx, 2); err != nil {
			t.Fatal(err)
		}
		hosts, witness := f.Machines(), f.Add("")
		witness.Witness = true
		f.Start(witness)
		until(t, time.Minute, "every shard has three voters", func() error { return f.votersAre(3) })

		written := 0
		for round := range 2 {
			lost, left := hosts[round], hosts[1-round]
			for range 20 { // the latest writes have not reached all replicas yet
				if err := f.write(ctx, lost, written); err != nil {
					t.Fatal(err)
				}
				written++
			}
			f.Crash(lost)
			until(t, 8*time.Second, left.Name+" goes on without "+lost.Name, func() error {
				attempt, cancel := context.WithTimeout(ctx, time.Second)
				defer cancel()
				return f.write(attempt, left, written)
			})
			written++
			if err := f.has(ctx, left, written); err != nil {
				t.Fatal(err)
			}
			until(t, 2*time.Second, "the witness leads nothing", func() error { return leadsNothing(f, witness) })
			f.Isolate(lost, false)
			f.Start(lost)
			if err := f.AwaitReady(ctx, lost); err != nil {
				t.Fatal(err)
			}
			for range 12 { // leader balancing must skip the witness
				if err := leadsNothing(f, witness); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second)
			}
		}
	})
}

func until(t *testing.T, limit time.Duration, what string, check func() error) {
	t.Helper()
	for begun := time.Now(); ; time.Sleep(50 * time.Millisecond) {
		err := check()
		if err == nil {
			return
		}
		if time.Since(begun) > limit { // wall time: none, all callers run in a fleet
			t.Fatalf("%s: not within %s: %v", what, limit, err)
		}
	}
}

// votersAre requires n voters in every shard.
func (f *Fleet) votersAre(n int) error {
	voters := f.voters()
	if len(voters) < 9 {
		return fmt.Errorf("%d shards", len(voters))
	}
	for shard, machines := range voters {
		if len(machines) != n {
			return fmt.Errorf("shard %d has %d voters", shard, len(machines))
		}
	}
	return nil
}

func leadsNothing(f *Fleet, m *Machine) error {
	inside, ok := f.Inside(m)
	if !ok {
		return errors.New("the witness does not run")
	}
	for _, shard := range inside.Store.Status() {
		if shard.Leading {
			return fmt.Errorf("the witness leads shard %d", shard.Shard)
		}
	}
	return nil
}

// write creates a ConfigMap through one machine, rotating over namespaces and so over shards. It also succeeds if an earlier attempt, whose response
// was lost, created the ConfigMap.
func (f *Fleet) write(ctx context.Context, m *Machine, n int) error {
	client, err := f.Client(m)
	if err != nil {
		return err
	}
	defer closeIdle(client)
	namespace := []string{metav1.NamespaceDefault, metav1.NamespaceSystem, metav1.NamespacePublic}[n%3]
	name := fmt.Sprintf("written-%d", n)
	object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Labels: map[string]string{"written": "here"}}}
	if _, err = client.CoreV1().ConfigMaps(namespace).Create(ctx, object, metav1.CreateOptions{}); err != nil {
		if _, found := client.CoreV1().ConfigMaps(namespace).Get(ctx, name, metav1.GetOptions{}); found == nil {
			return nil
		}
	}
	return err
}

// has requires that a machine lists all written ConfigMaps.
func (f *Fleet) has(ctx context.Context, m *Machine, written int) error {
	client, err := f.Client(m)
	if err != nil {
		return err
	}
	defer closeIdle(client)
	list, err := client.CoreV1().ConfigMaps(metav1.NamespaceAll).List(ctx, metav1.ListOptions{LabelSelector: "written=here"})
	if err == nil && len(list.Items) != written {
		err = fmt.Errorf("%s shows %d of %d objects", m.Name, len(list.Items), written)
	}
	return err
}
