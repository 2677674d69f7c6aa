package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"shoal/internal/testkit/polling"
	"shoal/peer/wire/adminapi"
	"shoal/runtime/containerd"
	"shoal/runtime/containerd/fence"
	"shoal/runtime/replvol/control"
	"shoal/runtime/replvol/device"
	"shoal/sim/lab"
	"shoal/sim/lab/faults"
)

// TestADatabaseMoves has PostgreSQL commit rows on a replicated volume while everything happens to its hosts. After each step all rows that it
// has acknowledged are there. How long things take is for `just bench`.
func TestADatabaseMoves(t *testing.T) {
	t.Parallel()
	m := &moving{cluster: openClusterOf(t, lab.Config{Peers: 3}, faults.Config{Disk: 2816 << 20})}
	_, err := m.LoadPostgres(t.Context())
	must(t, err)
	m.db, err = m.StartDatabase(t.Context(), "default")
	must(t, err)
	m.takeSteps(t, []step{
		{"programs and peers die, and nobody notices", m.programsDie},
		{"its host loses its power", m.hostLosesPower},
		{"its host is drained", m.hostIsDrained},
		{"its host is cut off", m.hostIsCutOff},
		{"a copy that is behind does not take over", m.copyIsBehind},
		{"both processes of the program die", m.bothDie},
		{"the disk of the other copy is full", m.diskIsFull},
		{"all hosts lose their power", m.allLosePower},
		{"the copies are equal, and go with the claim", m.end},
	})
}

const databaseClaim = "default/" + lab.DatabaseClaim

type moving struct {
	*cluster
	db *lab.Database
}

// writing has rows committed during a step. It begins with all replicas in sync, and gives the host of the database and that of its other copy.
func (m *moving) writing(t *testing.T, timeout time.Duration) (l *lab.Ledger, primary, other *lab.Peer) {
	t.Helper()
	l = m.db.Write(t.Context(), 5*time.Millisecond, timeout)
	t.Cleanup(l.Stop)
	m.commits(t, l)
	var hosts []*lab.Peer
	polling.Until(t, often, soon, "the volume has two copies", func(context.Context) error {
		if hosts = m.hostsOf(t, m.volumeIs(t, databaseClaim, "Healthy")); len(hosts) != 2 {
			return errNotYet
		}
		return nil
	})
	return l, hosts[0], hosts[1]
}

// commits waits for a row from now on, and then finds all.
func (m *moving) commits(t *testing.T, l *lab.Ledger) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
	defer cancel()
	_, err := l.Await(ctx, time.Now())
	must(t, err)
	_, err = l.Check(ctx)
	must(t, err)
}

func (m *moving) pod(t *testing.T) *corev1.Pod {
	return m.podIs(t, "default", lab.DatabasePod, "ready", ready)
}

func (m *moving) programsDie(t *testing.T) {
	l, primary, other := m.writing(t, soon)
	before := identities([]corev1.Pod{*m.pod(t)})
	_, failed := l.Counts()
	for _, peer := range []*lab.Peer{primary, other} {
		for _, fault := range []func() error{
			func() error { return peer.KillVolumes(control.RoleServe) },
			func() error { return peer.KillVolumes(control.RoleHold) },
			func() error { return syscall.Kill(peer.VolumeProcesses(control.RoleHold)[0], syscall.SIGTERM) },
			func() error { return peer.ReplaceVolumes(t.Context()) },
		} {
			old := peer.VolumeProcesses(control.RoleServe)
			must(t, fault())
			polling.Until(t, often, soon, "another server runs", func(context.Context) error {
				now, holders := peer.VolumeProcesses(control.RoleServe), peer.VolumeProcesses(control.RoleHold)
				if len(now) != 1 || len(holders) != 1 || slices.Equal(now, old) {
					return fmt.Errorf("servers %v, holders %v", now, holders)
				}
				return nil
			})
			m.commits(t, l)
		}
		must(t, errors.Join(peer.Stop(t.Context()), peer.Boot(t.Context())))
		m.commits(t, l)
	}
	if _, now := l.Counts(); now != failed {
		t.Errorf("%d statements have failed", now-failed)
	}
	if after := identities([]corev1.Pod{*m.pod(t)}); after != before {
		t.Errorf("the container was\n%s\nand is\n%s", before, after)
	}
}

// runsOn finds the database on a host.
func (m *moving) runsOn(t *testing.T, l *lab.Ledger, peer *lab.Peer) {
	t.Helper()
	polling.Until(t, often, 2*soon, "the database runs on "+peer.Name, func(ctx context.Context) error {
		if host, err := m.db.Host(ctx); err != nil || host != peer {
			return errors.Join(errNotYet, err)
		}
		return nil
	})
	m.commits(t, l)
}

func (m *moving) givePower(t *testing.T, peers ...*lab.Peer) {
	t.Helper()
	for _, peer := range peers {
		must(t, faults.GivePower(m.Lab, peer))
	}
	m.back(t, peers...)
}

func (m *moving) hostLosesPower(t *testing.T) {
	l, primary, other := m.writing(t, time.Second)
	must(t, faults.CutPower(m.Lab, primary))
	m.runsOn(t, l, other)
	m.volumeIs(t, databaseClaim, "Degraded", "1 of 2 replicas in sync, on "+other.Name,
		"the replica on "+primary.Name+" lacks what was written since")
	out, _ := other.Command(t.Context(), "status") // it fails, since a peer is lost
	wants(t, out, "Replicated volumes (peer volume list): 1 degraded", "Volume "+databaseClaim+": 1 of 2 replicas")
	metrics, err := other.Command(t.Context(), "get", "--raw", "/metrics")
	must(t, err)
	wants(t, metrics, `shoal_volume_copies_in_sync{claim="`+lab.DatabaseClaim, `shoal_condition{name="ShoalVolumeDegraded"`)
	wants(t, metrics, `shoal_volume_io_bytes_total{claim="`+lab.DatabaseClaim, `shoal_volume_flush_seconds_count{claim="`+lab.DatabaseClaim)
	m.givePower(t, primary)
	m.eventSays(t, "default", lab.DatabaseClaim, "VolumeDegraded", "1 of 2")
	m.eventSays(t, "default", lab.DatabaseClaim, "VolumeHealthy", "2 of 2")
}

func (m *moving) hostIsDrained(t *testing.T) {
	l, primary, other := m.writing(t, time.Second)
	m.kubectl(t, "drain", primary.Name)
	m.runsOn(t, l, other)
	m.kubectl(t, "uncordon", primary.Name)
}

// isFrozen reports whether a pod's cgroup is, or is about to be.
func isFrozen(peer *lab.Peer, uid string) bool {
	listed, _ := fence.Dir(containerd.StateDir(peer.Dir)).Pod(uid) // then it has none
	return slices.ContainsFunc(listed.Cgroups, func(dir string) bool {
		v1, _ := os.ReadFile(filepath.Join(dir, "freezer.state"))
		v2, _ := os.ReadFile(filepath.Join(dir, "cgroup.freeze"))
		return strings.HasPrefix(string(v1), "FR") || string(v2) == "1\n"
	})
}

func apart(one *lab.Peer, others ...*lab.Peer) (paths []faults.Path) {
	for _, other := range others {
		if other != one {
			paths = append(paths, faults.Path{From: one, To: other, Loss: 1}, faults.Path{From: other, To: one, Loss: 1})
		}
	}
	return paths
}

func (m *moving) hostIsCutOff(t *testing.T) {
	l, primary, other := m.writing(t, time.Second)
	old := string(m.pod(t).UID)
	must(t, m.SetLoss(apart(primary, m.Peers...)...))
	frozen := false
	polling.Until(t, 20*time.Millisecond, 2*soon, "the volume is mounted elsewhere", func(context.Context) error {
		mounted := len(device.List(device.Prefix(containerd.StateDir(other.Dir)))) > 0
		// One that the fence has killed is thawed to die.
		frozen = frozen || isFrozen(primary, old)
		if !mounted {
			return errNotYet
		}
		return nil
	})
	if !frozen {
		t.Error("the old pod was not frozen before the new one had the volume")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
	defer cancel()
	_, err := l.Await(ctx, time.Now())
	must(t, errors.Join(err, m.SetLoss()))
	m.runsOn(t, l, other)
	polling.Until(t, often, soon, "nothing is left of the old pod", func(context.Context) error {
		if left, loops := processesIn("pod"+old), device.List(device.Prefix(containerd.StateDir(primary.Dir))); len(left)+len(loops) > 0 {
			return fmt.Errorf("processes %v, devices %v", left, loops)
		}
		return nil
	})
	m.nodeIs(t, primary.Name, corev1.ConditionTrue)
}

func (m *moving) copyIsBehind(t *testing.T) {
	l, primary, other := m.writing(t, time.Second)
	must(t, faults.CutPower(m.Lab, other))
	m.commits(t, l)
	m.volumeIs(t, databaseClaim, "Degraded", "the replica on "+other.Name+" lacks")
	must(t, faults.CutPower(m.Lab, primary))
	must(t, errors.Join(faults.GivePower(m.Lab, other), other.Boot(t.Context())))
	m.volumeIs(t, databaseClaim, "Unavailable", "the replica on "+primary.Name+" is in sync, but its node is unreachable",
		"the replica on "+other.Name+" lacks")
	wants(t, m.says(t, "volume", "accept", databaseClaim), "The replica on "+other.Name+" lacks what was written since", "Nothing was changed")
	rows, _ := l.Counts()
	polling.Throughout(t, often, 8*time.Second, "the volume waits", func() error {
		if now, _ := l.Counts(); now != rows || len(device.List(device.Prefix(containerd.StateDir(other.Dir)))) > 0 {
			return errors.New("the old copy is in use")
		}
		return nil
	})
	m.givePower(t, primary)
	m.commits(t, l)
}

func (m *moving) bothDie(t *testing.T) {
	l, primary, _ := m.writing(t, time.Second)
	old := m.pod(t).UID
	must(t, primary.KillVolumes(control.RoleServe, control.RoleHold))
	m.eventSays(t, "default", lab.DatabasePod, "VolumeLost")
	m.podIs(t, "default", lab.DatabasePod, "re-created", func(pod *corev1.Pod) bool { return ready(pod) && pod.UID != old })
	m.commits(t, l)
}

// The peer there ends, as it does with a full disk. The database does not.
func (m *moving) diskIsFull(t *testing.T) {
	l, _, other := m.writing(t, soon)
	before := identities([]corev1.Pod{*m.pod(t)})
	must(t, faults.FillDisk(other))
	_, err := m.db.Ask(t.Context(), "create table if not exists large as select generate_series(1, 1000000); checkpoint")
	must(t, err)
	m.commits(t, l)
	must(t, errors.Join(faults.FreeDisk(other), other.KillProcess()))
	m.back(t, other)
	m.volumeIs(t, databaseClaim, "Healthy")
	if after := identities([]corev1.Pod{*m.pod(t)}); after != before {
		t.Errorf("the container was\n%s\nand is\n%s", before, after)
	}
}

func (m *moving) allLosePower(t *testing.T) {
	l, _, _ := m.writing(t, time.Second)
	failed := make(chan error)
	for _, peer := range m.Peers {
		go func() { failed <- faults.CutPower(m.Lab, peer) }()
	}
	must(t, errors.Join(<-failed, <-failed, <-failed))
	m.givePower(t, m.Peers...)
	m.commits(t, l)
}

func (m *moving) end(t *testing.T) {
	m.volumeIs(t, databaseClaim, "Healthy")
	m.kubectl(t, "delete", "statefulset", "postgres")
	_, image := m.unused(t, databaseClaim)
	if err := faults.CheckExt4(m.Lab, image); err != nil {
		t.Error(err)
	}
	m.says(t, "set", "keep-deleted", "off")
	m.kubectl(t, "delete", "pvc", lab.DatabaseClaim)
	m.nothingIsLeft(t)
}

// nothingIsLeft waits until no host that lives has anything of any volume.
func (c *cluster) nothingIsLeft(t *testing.T) {
	t.Helper()
	polling.Until(t, often, soon, "nothing is left of volumes", func(ctx context.Context) error {
		var left []any
		all, err := c.volumes(ctx)
		for _, v := range all {
			left = append(left, adminapi.Volume{Name: v.Name, Message: v.Message})
		}
		for _, peer := range c.Peers {
			dirs, _ := os.ReadDir(filepath.Join(peer.Dir, "copies")) // it need never have had one
			processes := peer.VolumeProcesses(control.RoleServe, control.RoleHold)
			if loops := device.List(device.Prefix(containerd.StateDir(peer.Dir))); peer.Pid() != 0 && len(dirs)+len(processes)+len(loops) > 0 {
				left = append(left, peer.Name, dirs, processes, loops)
			}
		}
		if objects := c.kubectl(t, "get", "pv,nodes", "-o", "yaml"); strings.Contains(objects, "copy.shoal.io") {
			left = append(left, "an object or a label")
		}
		if len(left) > 0 {
			return fmt.Errorf("%v", left)
		}
		return err
	})
}
