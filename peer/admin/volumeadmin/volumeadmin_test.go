package volumeadmin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes/fake"

	"shoal/consensus/consensustest"
	"shoal/internal/testkit/polling"
	"shoal/peer/backup/volumefile"
	"shoal/peer/node"
	"shoal/peer/pki"
	"shoal/peer/state/records"
	"shoal/peer/volume/agent"
	"shoal/peer/wire/adminapi"
	"shoal/peer/wire/backupplan"
	"shoal/placement/replvol"
	"shoal/runtime/replvol/disk"
)

// fixture is the peer a, with a real store and API objects in a fake client. All other peers are down.
type fixture struct {
	*testing.T
	service Service
	host    *Host
	client  *fake.Clientset
	output  string
}

func newFixture(t *testing.T) *fixture {
	book := records.New(consensustest.NewHost(t, 1), time.Now)
	volumes := records.NewVolumes(book)
	var following sync.WaitGroup
	following.Go(func() { _ = volumes.Run(t.Context(), slog.New(slog.DiscardHandler)) })
	t.Cleanup(following.Wait)
	polling.Soon(t, "the volumes are known", func(context.Context) error { return volumes.CheckKnown() })
	f := &fixture{T: t, client: fake.NewClientset()}
	idle := &agent.Host{Config: agent.Config{Volumes: volumes, Log: slog.New(slog.DiscardHandler)}, Client: f.client}
	f.host = &Host{Agent: idle, Client: f.client, Volumes: volumes}
	f.service = Service{Self: &pki.Peer{ID: "a", Name: "a"}, Members: f, Backups: f, Serving: func() (*Host, error) { return f.host, nil }}
	return f
}

func (*fixture) IsAlive(string) bool { return false }

func (*fixture) LastItems(context.Context) map[string]backupplan.Item {
	return map[string]backupplan.Item{
		"on-down":  {Outcome: backupplan.Failed, Reason: "no response"},
		"pvc-torn": {Outcome: backupplan.Failed, Reason: "its set failed", Time: time.Unix(100, 0)},
	}
}

func (f *fixture) say(line string) { f.output += line + "\n" }

func (f *fixture) must(err error) {
	f.Helper()
	if err != nil {
		f.Fatal(err)
	}
}

// want fails unless an error or another value prints with the text.
func (f *fixture) want(got any, text string) {
	f.Helper()
	if !strings.Contains(fmt.Sprint(got), text) {
		f.Fatalf("got %v, want %q", got, text)
	}
}

// addVolume binds the claim shop/NAME to a volume whose only in-sync replica is on b. The replica on a is behind.
func (f *fixture) addVolume(name string, seal *replvol.Seal) *corev1.PersistentVolume {
	_, err := f.host.Volumes.Write(f.Context(), replvol.Record{
		Name: "pvc-" + name, Claim: "shop/" + name, Size: 1 << 30, Want: 2, LastID: 2, Seal: seal,
		Members: []replvol.Member{{ID: 1, Host: "a", Node: "a", Behind: time.Unix(1e9, 0)}, {ID: 2, Host: "b", Node: "b", InSync: true}},
	})
	f.must(err)
	pv := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: "pvc-" + name}}
	pv.Spec.CSI = &corev1.CSIPersistentVolumeSource{Driver: replvol.Driver, VolumeHandle: pv.Name}
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "shop", Name: name}
	pv.Status.Phase = corev1.VolumeBound
	if seal != nil {
		pv.Spec.CSI.NodeStageSecretRef = &corev1.SecretReference{Namespace: "shop", Name: "key"}
	}
	f.must(f.client.Tracker().Add(pv))
	return pv
}

func TestAcceptNeedsConfirmation(t *testing.T) {
	f := newFixture(t)
	f.addVolume("db", nil)
	f.want(f.service.Accept(t.Context(), "db", "", true, f.say), "such as shop/db")
	for _, sure := range []bool{false, true} {
		f.must(f.service.Accept(t.Context(), "shop/db", "", sure, f.say))
		f.want(f.output, "The replica on a lacks what was written since 2001-09-09")
		if inSync := f.host.Volumes.Get("pvc-db").On("a").InSync; inSync != sure {
			t.Errorf("confirmed: %v, but the stale replica is in sync: %v", sure, inSync)
		}
	}
}

func TestAcceptDoesNotOverlookAStrayReplica(t *testing.T) {
	f := newFixture(t)
	f.addVolume("db", nil)
	offer, err := json.Marshal(replvol.Offer{Strays: []replvol.Stray{{Volume: "pvc-db", ID: 7}}})
	f.must(err)
	f.must(f.client.Tracker().Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{
		Name: "a", Annotations: map[string]string{records.PeerAnnotation: "a", replvol.OfferAnnotation: string(offer)},
	}}))
	f.want(f.service.Accept(t.Context(), "shop/db", "", true, f.say), "choose with --node; nothing was changed")
}

func TestDeleteRefusesAVolumeInUse(t *testing.T) {
	f := newFixture(t)
	pv := f.addVolume("db", nil)
	clone, err := f.host.Volumes.Write(t.Context(), replvol.Record{Name: "clone", Source: pv.Name})
	f.must(err)
	f.want(f.service.Delete(t.Context(), pv.Name, f.say), "PersistentVolume pvc-db still refers")
	f.must(f.client.CoreV1().PersistentVolumes().Delete(t.Context(), pv.Name, metav1.DeleteOptions{}))
	f.want(f.service.Delete(t.Context(), pv.Name, f.say), "still being copied")
	f.want(f.host.Volumes.Get(pv.Name).Deleted, "false")

	_, err = f.host.Volumes.Write(t.Context(), replvol.Record{Name: "clone", Revision: clone.Revision})
	f.must(err)
	f.must(f.service.Delete(t.Context(), pv.Name, f.say))
	f.want(f.host.Volumes.Get(pv.Name).Deleted, "true")
}

func TestScrubReportsEachReplica(t *testing.T) {
	f := newFixture(t)
	f.addVolume("db", nil)
	err := f.service.Scrub(t.Context(), "shop/db", func(line string) {
		f.say(line)
		if !strings.HasPrefix(line, "b: unreachable") {
			return
		}
		_, err := f.host.Volumes.Change(t.Context(), "pvc-db", func(r *replvol.Record) error {
			r.Members[0] = replvol.Member{ID: 1, Host: "a", Node: "a", Scrubbed: r.Scrub, Mended: 2, Lost: 1}
			return nil
		})
		f.must(err)
	})
	f.want(err, "no replica has the lost blocks")
	f.want(f.output, "a: 2 damaged blocks repaired, 1 lost")
}

func TestRestoreRefusesABackupThatDoesNotFit(t *testing.T) {
	f := newFixture(t)
	f.addVolume("db", nil)
	f.addVolume("sealed", &replvol.Seal{})
	for _, test := range []struct {
		claim string
		head  volumefile.Head
		want  string
	}{
		{"shop/db", volumefile.Head{Size: 2 << 30}, "raise the claim's storage request"},
		{"shop/db", volumefile.Head{Seal: &replvol.Seal{}}, "storage class is not encrypted"},
		{"shop/sealed", volumefile.Head{}, "storage class is encrypted"},
		{"shop/db", volumefile.Head{Mode: corev1.PersistentVolumeBlock}, "has volume mode Block"},
		{"shop/db", volumefile.Head{FileSystem: "xfs"}, "has the file system xfs"},
	} {
		var backup bytes.Buffer
		f.must(disk.WriteHead(&backup, test.head))
		f.want(f.service.Restore(t.Context(), adminapi.VolumeRestore{Volume: test.claim}, &backup, f.say), test.want)
	}
}

// interruptedAgent fails before it has rewrapped a key.
type interruptedAgent struct{ Agent }

func (interruptedAgent) Rewrap(context.Context, *replvol.Record, []byte, string) error {
	return context.Canceled
}

func TestPassphraseChangeSurvivesAnInterruption(t *testing.T) {
	f := newFixture(t)
	seal, err := replvol.NewSeal("old", []byte("sixteen or more bytes"))
	f.must(err)
	f.addVolume("db", seal)
	f.must(f.client.Tracker().Add(&corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "key"}, Data: map[string][]byte{replvol.PassphraseKey: []byte("old")},
	}))
	passphrases := func() string {
		secret, err := f.client.CoreV1().Secrets("shop").Get(t.Context(), "key", metav1.GetOptions{})
		f.must(err)
		return fmt.Sprintf("%q %q", secret.Data[replvol.PassphraseKey], secret.Data[replvol.PreviousPassphraseKey])
	}
	working := f.host.Agent
	f.host.Agent = interruptedAgent{working}
	f.want(f.service.SetPassphrase(t.Context(), "shop/db", []byte("new"), f.say), "run the command again")
	f.want(passphrases(), `"new" "old"`)

	f.host.Agent = working
	f.must(f.service.SetPassphrase(t.Context(), "shop/db", []byte("new"), f.say))
	f.want(passphrases(), `"new" ""`)
	_, err = f.host.Volumes.Get("pvc-db").Seal.Key("new")
	f.must(err)
}

func TestMetricsOfUnreachableVolumesComeFromTheMetaLeader(t *testing.T) {
	f := newFixture(t)
	f.addVolume("db", nil)
	withReplica := len(f.service.Metrics(false))
	f.service.Self = &pki.Peer{ID: "c"}
	f.want([]int{withReplica, len(f.service.Metrics(false)), len(f.service.Metrics(true))}, "[1 0 1]")
}

func TestLocalVolumesHaveTheStateOfTheirNodes(t *testing.T) {
	f := newFixture(t)
	for name, ready := range map[string]corev1.ConditionStatus{"up": corev1.ConditionTrue, "down": corev1.ConditionUnknown, "gone": ""} {
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name}}
		pv := node.LocalVolume("on-"+name, "/data", name, claim, &storagev1.StorageClass{})
		pv.Status.Phase = corev1.VolumeBound
		f.must(f.client.Tracker().Add(pv))
		if ready != "" {
			status := corev1.NodeStatus{Conditions: []corev1.NodeCondition{{Type: corev1.NodeReady, Status: ready}}}
			f.must(f.client.Tracker().Add(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}, Status: status}))
		}
	}
	list, err := f.service.ListLocal(t.Context())
	f.must(err)
	states := map[string]string{}
	for _, volume := range list {
		states[volume.Claim] = volume.State + volume.BackupFailed
	}
	f.want(states, "map[shop/down:Unavailable(no response) shop/gone:Lost shop/up:Healthy]")
}

func TestLastBackupIsOneThatRestores(t *testing.T) {
	f := newFixture(t)
	for _, name := range []string{"torn", "whole"} {
		_, err := f.host.Volumes.Write(t.Context(), replvol.Record{Name: "pvc-" + name, Backup: replvol.Backup{Time: time.Unix(200, 0)}})
		f.must(err)
	}
	polling.Soon(t, "both volumes are listed", func(ctx context.Context) error {
		list, err := f.service.List(ctx)
		backups := map[string]string{}
		for _, volume := range list {
			backups[volume.Name] = fmt.Sprint(volume.BackedUp.Unix(), volume.BackupFailed)
		}
		if got := fmt.Sprint(backups); got != "map[pvc-torn:100(its set failed) pvc-whole:200]" {
			return fmt.Errorf("%s (%v)", got, err)
		}
		return nil
	})
}
