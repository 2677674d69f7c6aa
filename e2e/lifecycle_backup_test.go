package e2e

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"shoal/internal/rules/reclaim"
	"shoal/internal/testkit/polling"
	"shoal/sim/lab"
)

// recoveries each begin with a backup while the app writes. Only the rows that were acknowledged after it began may be lost.
var recoveries = []operation{
	{"check the backup", 1, func(l *lifecycle) { l.backUp(); l.succeeds("backup check %s", l.backups()) }},
	{"restore a volume", 1, (*lifecycle).restoreVolume},
	{"lose a host, and restore its volumes", 2, (*lifecycle).loseHost},
	{"restore the cluster", 1, (*lifecycle).restoreCluster},
}

// backups are the arguments that open the backups.
func (l *lifecycle) backups() string {
	return filepath.Join(l.Dir, "backups") + " --key-file " + filepath.Join(l.Dir, "backup.key")
}

func (l *lifecycle) enableBackups() {
	if dir := filepath.Join(l.Dir, "backups"); os.Mkdir(dir, 0o700) == nil {
		l.succeeds("set backup-key %s", regexp.MustCompile(`age1\w+`).FindString(l.succeeds("backup key %s/backup.key", l.Dir)))
		l.succeeds("set backup-max-pause 1m")
		l.succeeds("set backup-to %s", dir)
	}
}

// backUp returns the rows that the backup must have, by volume.
func (l *lifecycle) backUp() (saved map[string][]string) {
	l.awaitRelease()
	l.enableBackups()
	saved = map[string][]string{}
	for volume := range l.ledger.claims {
		saved[volume] = l.ledger.rows(volume)
	}
	l.succeeds("backup create --wait")
	return saved
}

// rewind gives up the rows of a claim that are younger than the backup. Its service must be down.
func (l *lifecycle) rewind(claim string, saved map[string][]string) {
	l.ledger.mu.Lock()
	defer l.ledger.mu.Unlock()
	for volume, own := range l.ledger.claims {
		if own == claim {
			l.ledger.acknowledged[volume] = saved[volume]
		}
	}
}

func (l *lifecycle) restoreVolume() {
	saved := l.backUp()
	w, found := l.anyWriter()
	if !found || *w.Spec.Replicas == 0 || w.broken {
		return
	}
	l.succeeds("scale -n %s deployment/%s --replicas 0", lifecycleApp, w.Name)
	polling.Until(l.t, 5*often, 2*soon, "the volume is restored once its service has stopped", func(context.Context) error {
		output, succeeded := l.command("backup restore-volume "+lifecycleApp+"/"+w.claim+" --yes "+l.backups(), "")
		if !succeeded && !strings.Contains(output, "stop them first") {
			l.t.Fatalf("the restore failed:\n%s", output)
		}
		if !succeeded {
			return errNotYet
		}
		return nil
	})
	l.rewind(w.claim, saved)
	l.succeeds("scale -n %s deployment/%s --replicas 1", lifecycleApp, w.Name)
}

// loseHost destroys the host of a local volume, restores its volumes onto another, and adds an empty host of the same name.
func (l *lifecycle) loseHost() {
	saved := l.backUp()
	pvs, err := l.api().CoreV1().PersistentVolumes().List(l.t.Context(), metav1.ListOptions{})
	must(l.t, err)
	local := slices.DeleteFunc(pvs.Items, func(pv corev1.PersistentVolume) bool { return pv.Spec.Local == nil })
	i := slices.IndexFunc(local, func(pv corev1.PersistentVolume) bool { return pv.Status.Phase == corev1.VolumeBound })
	if i < 0 {
		return
	}
	host := l.Peers[slices.IndexFunc(l.Peers, func(peer *lab.Peer) bool { return peer.Name == reclaim.NodeOf(&local[i]) })]
	l.note("# %s is destroyed", host.Name)
	l.outage.Store(host)
	must(l.t, l.Cut(host))
	must(l.t, host.Wipe())
	l.check()
	l.succeeds("delete node %s", host.Name)
	for _, pv := range local {
		if reclaim.NodeOf(&pv) != host.Name {
			continue
		}
		if pv.Status.Phase == corev1.VolumeBound {
			l.rewind(pv.Spec.ClaimRef.Name, saved)
		} else { // it was kept for an undo, and is in no backup
			l.succeeds("delete pv %s --wait=false --ignore-not-found", pv.Name)
		}
	}
	l.succeeds("backup restore-volume --node %s --yes %s", host.Name, l.backups())
	l.note("# a new host joins as %s", host.Name)
	token := strings.TrimSpace(l.succeeds("token create --quiet"))
	must(l.t, l.Reconnect(host))
	must(l.t, host.Boot(l.t.Context(), l.Peers[l.living()].Address, "--token", token))
	_, err = host.Command(l.t.Context(), "image", "import", tools.image)
	must(l.t, err)
	awaitStatus(l.t, host, "all shards have three voters", settledOn(9, 3))
	l.outage.Store(nil)
}
