package migrations

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/kubernetes/fake"
	clienttesting "k8s.io/client-go/testing"

	"shoal/consensus"
	"shoal/consensus/consensustest"
	"shoal/consensus/store"
	"shoal/peer/pki/kube"
	"shoal/peer/state/records"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/setting"
	"shoal/peer/wire/storekey"
)

// The values of 0.4. A field "new" stands for one of a later release.
const (
	guestOf04 = `{"PeerID":"gone","Name":"edge","Version":"0.4","Zone":"",` +
		`"WireGuard":[1,2,3,4,5,6,7,8,9,10,11,12,13,14,15,16,17,18,19,20,21,22,23,24,25,26,27,28,29,30,31,32],` +
		`"Addresses":["192.0.2.7"],"Port":7443,"Joined":"2026-01-01T00:00:00Z","Guest":true,"PodRange":"10.32.1.0/24","TokenID":"abcdef"}`
	settingsOf04 = `{"to":"/backups","for":"age1old","schedule":"6h","keep":"last=5","changed":"2026-01-01T00:00:00Z"}`
	madeOf04     = `"name":"a.backup","to":"/backups","time":"2026-01-02T03:00:00Z","size":9,"by":"peer-1"`
	chainOf04    = `{"time":"2026-01-02T03:00:01Z","began":"2026-01-02T03:00:01Z","files":[{"name":"a.tree","size":9007199254740993}],"full":1}`
	volumeOf04   = `"run":"2026-01-02T03:00:00Z","newest":` + chainOf04 + `,"inconsistent":"the pause was too long","new":1`
)

// now is in the future, so that the store expires nothing during a test.
var now = time.Now().Add(time.Hour)

func inDays(days int) int64 { return now.Add(time.Duration(days) * 24 * time.Hour).UnixMilli() }

type record struct {
	value   string
	expires int64
}

// conversions has each record before and after the migration. The zero record is a missing one.
var conversions = map[string]struct{ before, after record }{
	storekey.Leaving + "interrupted": {record{"peer-2", 0}, record{}},
	storekey.FormerGuests + "edge":   {record{guestOf04, 0}, record{guestOf04, inDays(90)}},
	storekey.Revoked + "gone":        {record{"edge", 0}, record{"edge", inDays(400)}},
	storekey.FormerGuests + "torn":   {record{`{"PeerID`, 0}, record{`{"PeerID`, inDays(90)}},
	storekey.BackupVolumes + "db":    {record{`{` + volumeOf04 + `,"good":` + chainOf04 + `}`, 0}, record{`{` + volumeOf04 + `}`, 0}},
	storekey.KeepDeleted:             {record{}, record{`{"for":86400000000000}`, 0}},
	storekey.BackupState: {
		record{`{"last":{` + madeOf04 + `},"begun":"2026-01-02T03:00:00Z","new":1}`, 0},
		record{`{"last":{` + madeOf04 + `,"for":"age1old"},"begun":"2026-01-02T03:00:00Z","new":1}`, 0},
	},
}

// unchanged are the records that no step may write.
var unchanged = map[string]record{
	storekey.Leaving + "leaving":     {"peer-3", inDays(1)},
	storekey.FormerGuests + "recent": {`{"PeerID":"recent","Name":"recent","Guest":true}`, inDays(3)},
	storekey.Revoked + "recent":      {"recent", inDays(313)},
	storekey.Revoked + "full":        {"peer-4", 0},
	storekey.BackupSettings:          {settingsOf04, 0},
	storekey.BackupVolumes + "today": {`{` + volumeOf04 + `}`, 0},
	storekey.BackupVolumes + "torn":  {`{"good":`, 0},
}

const tokenSecret = "0123456789abcdef"

// tokenOf01 returns the Secret of a token, as 0.1 wrote it.
func tokenOf01(id string) *corev1.Secret {
	return &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "bootstrap-token-" + id},
		Type:       "bootstrap.kubernetes.io/token",
		Data: map[string][]byte{
			"token-id": []byte(id), "token-secret": []byte(tokenSecret), "usage-bootstrap-authentication": []byte("true"),
			"expiration": []byte("2099-01-01T00:00:00Z"), "description": []byte("from before"),
		},
	}
}

func tokenForAPI() *corev1.Secret {
	secret := tokenOf01("forapi")
	secret.Data["auth-extra-groups"] = []byte("system:bootstrappers:robots")
	return secret
}

// cluster is a datastore with the old forms. It implements Store, so that a test can intercept the writes of the migration.
type cluster struct {
	*consensus.Host
	t      *testing.T
	client *fake.Clientset
	// writes counts the attempts to write a record or a Secret. Each fails with the error of beforeWrite.
	writes      int
	beforeWrite func(ops []store.Op) error
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{Host: consensustest.NewHost(t, 1), t: t}
	c.reset()
	return c
}

// reset brings all old forms back.
func (c *cluster) reset() {
	all := maps.Clone(unchanged)
	all[storekey.Migrated] = record{}
	for key, conversion := range conversions {
		all[key] = conversion.before
	}
	c.put(all)
	c.client = fake.NewClientset(tokenOf01("abcdef"), tokenForAPI())
	c.client.PrependReactor("update", "secrets", func(clienttesting.Action) (bool, runtime.Object, error) {
		err := c.attempt(nil)
		return err != nil, nil, err
	})
	c.writes = 0
	c.beforeWrite = nil
}

func (c *cluster) attempt(ops []store.Op) error {
	c.writes++
	if c.beforeWrite == nil {
		return nil
	}
	return c.beforeWrite(ops)
}

func (c *cluster) Propose(ctx context.Context, shard uint64, tx store.Transaction) (store.Result, error) {
	if err := c.attempt(tx.Ops); err != nil {
		return store.Result{}, err
	}
	return c.Host.Propose(ctx, shard, tx)
}

func (c *cluster) datastore() Datastore {
	return Datastore{
		Store: c, API: func(context.Context) (kubernetes.Interface, error) { return c.client, nil },
		Now: func() time.Time { return now }, Log: slog.New(slog.DiscardHandler),
	}
}

func (c *cluster) migrate() error { return c.datastore().migrate(c.t.Context()) }

func (c *cluster) put(all map[string]record) {
	c.t.Helper()
	var tx store.Transaction
	for key, r := range all {
		tx.Ops = append(tx.Ops, store.Op{Key: key, Value: []byte(r.value), Expires: r.expires, Delete: r == record{}})
	}
	_, err := c.Host.Propose(c.t.Context(), consensus.MetaShard, tx)
	must(c.t, err)
}

func (c *cluster) read(key string) record {
	c.t.Helper()
	kv, err := c.datastore().get(c.t.Context(), key)
	must(c.t, err)
	return record{string(kv.Value), kv.Expires}
}

func (c *cluster) secret(id string) *corev1.Secret {
	c.t.Helper()
	secret, err := c.client.CoreV1().Secrets(metav1.NamespaceSystem).Get(c.t.Context(), kube.SecretName(id), metav1.GetOptions{})
	must(c.t, err)
	return secret
}

// equals ignores the order of a JSON object's fields.
func (r record) equals(other record) bool {
	decode := func(text string) (value any) {
		decoder := json.NewDecoder(strings.NewReader(text))
		decoder.UseNumber()
		if decoder.Decode(&value) != nil {
			return text
		}
		return value
	}
	return r.expires == other.expires && reflect.DeepEqual(decode(r.value), decode(other.value))
}

// wantNothingLost checks what must hold at any point of a migration. It returns what is still in its old form.
func (c *cluster) wantNothingLost() (old []string) {
	c.t.Helper()
	for key, conversion := range conversions {
		if got := c.read(key); got == conversion.before {
			old = append(old, key)
		} else if !got.equals(conversion.after) {
			c.t.Errorf("%s is %+v, want %+v", key, got, conversion.after)
		}
	}
	for key, want := range unchanged {
		if got := c.read(key); got != want {
			c.t.Errorf("%s has become %+v", key, got)
		}
	}
	token, err := kube.ReadToken(c.secret("abcdef"))
	must(c.t, err, token.Check("abcdef", tokenSecret, now))
	if token.Description != "from before" || token.Expires.Year() != 2099 {
		c.t.Errorf("the join token has become %+v", token)
	}
	if token.Secret != "" {
		old = append(old, "the join token")
	}
	if got := c.secret("forapi").Data; !reflect.DeepEqual(got, tokenForAPI().Data) {
		c.t.Errorf("a token for the API has become %q", got)
	}
	return old
}

func (c *cluster) wantMigrated() {
	c.t.Helper()
	if old := c.wantNothingLost(); len(old) > 0 {
		c.t.Errorf("not migrated: %q", old)
	}
	if got := c.read(storekey.Migrated); got != (record{value: strconv.Itoa(len(datastoreSteps))}) {
		c.t.Errorf("the last step is %+v", got)
	}
}

func TestDatastoreIsMigratedOnce(t *testing.T) {
	c := newCluster(t)
	must(t, c.migrate())
	c.wantMigrated()
	c.writes = 0
	c.put(map[string]record{storekey.Leaving + "unseen": {value: "peer-5"}})
	must(t, c.migrate())
	c.wantMigrated()
	if c.writes != 0 {
		t.Errorf("the next leader has made %d writes", c.writes)
	}
}

func TestDatastoreStepsAreIdempotent(t *testing.T) {
	c := newCluster(t)
	for _, step := range datastoreSteps {
		for run := range 2 {
			c.writes = 0
			must(t, step.run(c.datastore(), t.Context()))
			if (c.writes > 0) != (run == 0) {
				t.Errorf("%s: run %d has made %d writes", step.what, run+1, c.writes)
			}
		}
	}
	if old := c.wantNothingLost(); len(old) > 0 {
		t.Errorf("not migrated: %q", old)
	}
}

// Each write fails in turn, as on a full disk or under a leader that dies. That interrupts the list within and between all steps.
func TestDatastoreContinuesAfterEachFailedWrite(t *testing.T) {
	c := newCluster(t)
	must(t, c.migrate())
	for succeeding := range c.writes {
		c.reset()
		c.beforeWrite = func([]store.Op) error {
			if c.writes > succeeding {
				return syscall.ENOSPC
			}
			return nil
		}
		if err := c.migrate(); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("after %d writes, the error is %v", succeeding, err)
		}
		c.wantNothingLost()
		c.beforeWrite = nil
		must(t, c.migrate())
		c.wantMigrated()
	}
}

func TestDatastoreRunRetries(t *testing.T) {
	c := newCluster(t)
	c.beforeWrite = func([]store.Op) error {
		c.beforeWrite = nil
		return syscall.ENOSPC
	}
	c.datastore().Run(t.Context())
	c.wantMigrated()
}

// Another peer writes a record between the read and the write of a step.
func TestDatastoreOverwritesNoConcurrentChange(t *testing.T) {
	c := newCluster(t)
	for _, change := range []struct {
		written, changed string
		to               record
	}{
		{storekey.Leaving + "interrupted", storekey.Leaving + "interrupted", record{"peer-2", inDays(1)}},
		{storekey.FormerGuests + "edge", storekey.FormerGuests + "edge", record{}},
		{storekey.BackupVolumes + "db", storekey.BackupVolumes + "db", record{value: `{"run":"2027-01-01T00:00:00Z"}`}},
		{storekey.BackupState, storekey.BackupState, record{value: `{"last":{"name":"b.backup","for":"age1new"}}`}},
		{storekey.KeepDeleted, storekey.KeepDeleted, record{value: `{"for":0}`}},
		{storekey.BackupState, storekey.BackupSettings, record{value: `{"for":"age1new"}`}},
	} {
		c.reset()
		c.beforeWrite = func(ops []store.Op) error {
			if len(ops) > 0 && ops[0].Key == change.written {
				c.beforeWrite = nil
				c.put(map[string]record{change.changed: change.to})
			}
			return nil
		}
		if err := c.migrate(); !errors.Is(err, errChanged) {
			t.Errorf("%s: the error is %v", change.changed, err)
		}
		must(t, c.migrate())
		if got := c.read(change.changed); got != change.to {
			t.Errorf("%s has become %+v", change.changed, got)
		}
	}
}

func TestDatastoreIsMigratedAgainAfterARestore(t *testing.T) {
	if _, kept := storekey.Restore(storekey.Migrated, []byte("5"), "backup"); kept {
		t.Error("a restore keeps the record of the last step")
	}
}

func TestDatastoreHashesTokensOfARecoveredShard(t *testing.T) {
	c := newCluster(t)
	must(t, c.migrate())
	_, err := c.client.CoreV1().Secrets(metav1.NamespaceSystem).Update(t.Context(), tokenOf01("abcdef"), metav1.UpdateOptions{})
	must(t, err, c.migrate())
	c.wantMigrated()
}

func TestDatastoreRecordOfTheLastStep(t *testing.T) {
	c := newCluster(t)
	c.put(map[string]record{storekey.Migrated: {value: "damaged"}})
	must(t, c.migrate())
	c.wantMigrated()
	newer := record{value: strconv.Itoa(len(datastoreSteps) + 1)}
	c.put(map[string]record{storekey.Migrated: newer})
	must(t, c.migrate())
	if got := c.read(storekey.Migrated); got != newer {
		t.Errorf("after a rollback, the newer release's record has become %+v", got)
	}
}

// The steps before the first one for API objects need no API, which may wait for a shard.
func TestDatastoreMigratesRecordsWithoutTheAPI(t *testing.T) {
	c := newCluster(t)
	d := c.datastore()
	d.API = func(context.Context) (kubernetes.Interface, error) { return nil, context.DeadlineExceeded }
	err := d.migrate(t.Context())
	if old := c.wantNothingLost(); !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(old, []string{storekey.KeepDeleted, "the join token"}) {
		t.Errorf("not migrated: %q; the error is %v", old, err)
	}
}

func TestBackupOf04IsRepeatedOnlyForANewKey(t *testing.T) {
	c := newCluster(t)
	must(t, c.migrate())
	settings, state, err := records.New(c.Host, time.Now).BackupBook().Backups(t.Context())
	must(t, err)
	if due := backupplan.Due(settings, state); !due.Equal(state.Last.Time.Add(6 * time.Hour)) {
		t.Errorf("with the same key, a backup is due at %s", due)
	}
	settings.For = "age1new"
	if due := backupplan.Due(settings, state); !due.Equal(settings.Changed) {
		t.Errorf("with a new key, a backup is due at %s", due)
	}
}

func TestBackupStateWithoutABackupStays(t *testing.T) {
	c := newCluster(t)
	for _, state := range []record{{}, {value: `{"failed":"no space","attempts":1}`}, {value: `{"last":`}} {
		c.put(map[string]record{storekey.BackupState: state})
		must(t, c.datastore().recordBackupKeys(t.Context()))
		if got := c.read(storekey.BackupState); got != state {
			t.Errorf("%+v has become %+v", state, got)
		}
	}
}

func TestKeepDeletedIsOnUnlessOffIsStored(t *testing.T) {
	c := newCluster(t)
	book := records.New(c.Host, time.Now)
	for stored, want := range map[string]string{"": "24h", `{"for":0}`: "off", `{"for":3600000000000}`: "1h"} {
		c.put(map[string]record{storekey.KeepDeleted: {value: stored}})
		for _, when := range []string{"before", "after"} {
			if got, err := setting.KeepDeleted.GetText(t.Context(), book); err != nil || got != want {
				t.Errorf("%s the migration, the record %q means %s, want %s: %v", when, stored, got, want, err)
			}
			must(t, c.datastore().storeKeepDeleted(t.Context()))
		}
	}
}
