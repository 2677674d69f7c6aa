package migrations

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"k8s.io/client-go/kubernetes"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/sleep"
	"shoal/peer/wire/storekey"
)

// Store has the meta shard. It is a *consensus.Host.
type Store interface {
	Get(ctx context.Context, shard uint64, key string, level consensus.ReadLevel) (kv store.KV, found bool, at store.Revision, err error)
	List(ctx context.Context, shard uint64, opts consensus.ListOptions, level consensus.ReadLevel) (consensus.ListResult, error)
	Propose(ctx context.Context, shard uint64, tx store.Transaction) (store.Result, error)
}

// Datastore migrates the cluster's records and API objects. Its fields are set once.
type Datastore struct {
	Store Store
	// API waits until the API is ready, and returns a client with all permissions.
	API func(ctx context.Context) (kubernetes.Interface, error)
	// Now is the cluster's clock.
	Now func() time.Time
	Log *slog.Logger
}

// datastoreStep converts a form that the last release no longer writes. The cluster runs meanwhile, so each write is conditional on what the
// step has read.
type datastoreStep struct {
	// what completes "cannot …".
	what string
	run  func(Datastore, context.Context) error
	// inDataShard makes every new meta leader repeat the step. `peer recover` can set a data shard back without the record of the last step.
	inDataShard bool
}

// datastoreSteps are numbered from 1, and storekey.Migrated holds the number of the last completed one.
var datastoreSteps = []datastoreStep{
	{what: "delete the leaving marks that never expire", run: Datastore.deleteLeavingMarks},
	{what: "let the records of removed guests expire", run: Datastore.expireFormerGuests},
	{what: "record the keys of the last backup", run: Datastore.recordBackupKeys},
	{what: "delete the outdated backup states of local volumes", run: Datastore.deleteGoodChains},
	{what: "replace the secrets of join tokens by hashes", run: Datastore.hashTokens, inDataShard: true},
	{what: "store the default of keep-deleted", run: Datastore.storeKeepDeleted},
}

// Run runs the steps that the datastore has not had yet. It retries a failed step, and returns when all are complete or ctx is canceled.
//
// A restore drops the record of the last step, so the restored cluster's first leader runs all steps.
func (d Datastore) Run(ctx context.Context) {
	_ = sleep.Retry(ctx, sleep.Retries{ // it fails only if ctx is canceled
		Every: time.Second, Max: time.Minute, Timeout: sleep.Forever,
		Report: func(err error, pause time.Duration) {
			d.Log.Warn("the migration of stored data is not complete, trying again", "error", err, "retry", pause)
		},
	}, func() error { return d.migrate(ctx) })
}

func (d Datastore) migrate(ctx context.Context) error {
	record, err := d.get(ctx, storekey.Migrated)
	if err != nil {
		return fmt.Errorf("cannot read the last step: %w", err)
	}
	last, _ := strconv.Atoi(string(record.Value)) // without a valid record, all steps run
	for i, step := range datastoreSteps {
		complete := i < last
		if complete && !step.inDataShard {
			continue
		}
		err := step.run(d, ctx)
		if err == nil && !complete {
			// A deposed leader may lower the number. That only repeats steps.
			err = d.commit(ctx, nil, store.Op{Key: storekey.Migrated, Value: []byte(strconv.Itoa(i + 1))})
		}
		if err != nil {
			return fmt.Errorf("cannot %s: %w", step.what, err)
		}
	}
	return nil
}

// get returns a record. A missing record has only its key.
func (d Datastore) get(ctx context.Context, key string) (store.KV, error) {
	kv, _, _, err := d.Store.Get(ctx, consensus.MetaShard, key, consensus.Linearizable)
	kv.Key = key
	return kv, err
}

// rewrite commits the ops that convert returns for each record below a prefix. convert returns none for a record in today's form.
func (d Datastore) rewrite(ctx context.Context, prefix string, convert func(store.KV) []store.Op) error {
	list, err := d.Store.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: prefix}, consensus.Linearizable)
	if err != nil {
		return err
	}
	for _, kv := range list.KVs {
		if ops := convert(kv); len(ops) > 0 {
			if err := d.commit(ctx, []store.KV{kv}, ops...); err != nil {
				return err
			}
		}
	}
	return nil
}

var errChanged = errors.New("a record has changed meanwhile")

// commit applies ops in one transaction, unless one of the records that were read has changed.
func (d Datastore) commit(ctx context.Context, read []store.KV, ops ...store.Op) error {
	tx := store.Transaction{Ops: ops}
	for _, kv := range read {
		tx.Conditions = append(tx.Conditions, store.Condition{Key: kv.Key, Revision: kv.Mod})
	}
	result, err := d.Store.Propose(ctx, consensus.MetaShard, tx)
	if err == nil && !result.OK {
		return errChanged
	}
	return err
}
