// Package records stores the cluster's internal records about peers and settings. They live in the meta shard, beside the API's objects,
// but are not API objects:
//
//	/shoal/peers/<peer ID>         peers.go             pki.PeerRecord, as JSON
//	/shoal/guests/<peer ID>        guests.go            the same for a guest, which older versions must not see
//	/shoal/formerguests/<name>     formerguests.go      the last record of a guest that was removed; expires
//	/shoal/names/<node name>       peers.go             the ID of the peer that has the name
//	/shoal/podranges/<address>     podranges.go         the ID of the peer that has the range
//	/shoal/left/<peer ID>          revoked.go           the node name of a peer whose key is revoked
//	/shoal/leaving/<peer ID>       maintenance.go       the node name of a peer that gives up its votes; expires
//	/shoal/maintenance/<peer ID>   maintenance.go       [Maintenance], as JSON; expires
//	/shoal/last-maintenance        maintenance.go       changes with each new maintenance, to serialize them
//	/shoal/hadnode/<peer ID>       peers.go             the peer has had a Node
//	/shoal/outages                 outages.go           when peers went down and replicas were quarantined
//	/shoal/incarnations/<peer ID>  incarnations.go      the newest incarnation of a peer's data directory
//	/shoal/restarting/<node name>  marks.go             a node that has announced a restart; expires
//	/shoal/vouched/<node name>     vouched.go           a node whose host is alive while its peer is down; expires
//	/shoal/undialable/<peer ID>    marks.go             [Undialable], as JSON; expires
//	/shoal/crashing/<node name>    marks.go             [crashlog.Report]: why a peer fails to start; expires
//	/shoal/pressed/<peer ID>       marks.go             why a peer is excluded from leadership; expires
//	/shoal/guest-namespaces        guestnamespaces.go   the setting of that name
//	/shoal/served/<node>/<secret>  served.go            the ID of a guest that was served the Secret
//	/shoal/backup/state            backups.go           backupplan.State, as JSON
//	/shoal/backup/runs             backupruns.go        backupplan.Runs, as JSON
//	/shoal/backup/volumes/<name>   backupruns.go        backupplan.LocalVolume, as JSON
//	/shoal/endpoint                network.go           apiendpoint.Endpoint, as JSON: API address and names
//	/shoal/dns                     network.go           record.Settings, as JSON: the DNS settings
//	/shoal/gateway/hosts/<host>    gateway.go           by namespace, as JSON: when it claimed the hostname
//	/shoal/previews/<namespace>    previews.go          a list of [Preview], as JSON: a project's previews
//	/shoal/alerts                  console.go           alerts.Told, as JSON
//	/shoal/alert-starts            console.go           alerts.Starts, as JSON; expires
//	/shoal/links/<hash>            console.go           pki.Session, for a link to the web UI; expires
//	/shoal/addresses/pool          addresses.go         the setting address-pool
//	/shoal/addresses/<address>     addresses.go         [Given]: the owner of a pool address
//	/shoal/devices/<driver>/<pool> devices.go           the allocations from a shared device pool
//	/shoal/volumes/<name>          volumes.go           replvol.Record: the replicas of a volume
//	/shoal/defaults/<what>         defaults.go          a default object was created once
//	/shoal/formernodes/<name>      formernodes.go       a Node from before a restore
//	/shoal/keys                    keys.go              [SealedKeys], once a key was rotated
//	/shoal/keyholders/<peer ID>    keys.go              [KeyHolder]: which keys a peer has
//
// Package setting declares the records of the other settings, and package consensus owns /shoal/shards, /shoal/namespaces and /shoal/founding.
// annotations.go has a peer's annotations on its Node, and restore.go converts the records for a restored cluster.
//
// One peer writes an expiring record and another reads it, so both use the cluster's clock, which [New] takes. No method takes the current time
// from its caller.
package records

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"time"

	"shoal/consensus"
	"shoal/consensus/store"
	"shoal/internal/sleep"
	"shoal/peer/state/feed"
)

// Key prefixes, and the keys of single records.
const (
	peerKeys        = "/shoal/peers/"
	nameKeys        = "/shoal/names/"
	podRangeKeys    = "/shoal/podranges/"
	revokedKeys     = "/shoal/left/"
	leavingKeys     = "/shoal/leaving/"
	restartingKeys  = "/shoal/restarting/"
	crashingKeys    = "/shoal/crashing/"
	undialableKeys  = "/shoal/undialable/"
	avoidKeys       = "/shoal/pressed/"
	formerNodeKeys  = "/shoal/formernodes/"
	formerGuestKeys = "/shoal/formerguests/"
	keyHolderKeys   = "/shoal/keyholders/"
	keysKey         = "/shoal/keys"
	incarnationKeys = "/shoal/incarnations/"
	defaultKeys     = "/shoal/defaults/"

	maintenanceKeys    = "/shoal/maintenance/"
	lastMaintenanceKey = "/shoal/last-maintenance"
	hadNodeKeys        = "/shoal/hadnode/"
	outagesKey         = "/shoal/outages"

	backupStateKey   = "/shoal/backup/state"
	backupRunsKey    = "/shoal/backup/runs"
	backupVolumeKeys = "/shoal/backup/volumes/"
	backupBlobKeys   = "/shoal/backup/blobs/"
	secondKey        = "/shoal/ipv6"
	endpointKey      = "/shoal/endpoint"
	dnsKey           = "/shoal/dns"
)

// The records that guests receive. None of them holds a secret.
const (
	RestartingKeys = restartingKeys
	DNSKey         = dnsKey
	SecondKey      = secondKey
	EndpointKey    = endpointKey
)

// Store holds the records: *consensus.Host, or on a guest *stream.Client, which has a few records to read and refuses the rest.
type Store interface {
	feed.Source
	Propose(ctx context.Context, shard uint64, tx store.Transaction) (store.Result, error)
	Local(shard uint64) (consensus.View, bool)
}

// GuestKeys is the prefix of the guests' records.
const GuestKeys = "/shoal/guests/"

// Records reads and writes the records of a cluster.
type Records struct {
	host Store
	now  func() time.Time
	// registering serializes the allocation of guests' pod ranges. Guests that join together would all choose the same range, and conflict.
	registering chan struct{}
}

// New returns the records in a store. now is the cluster's clock (clock.Clock.Now).
func New(host Store, now func() time.Time) *Records {
	return &Records{host: host, now: now, registering: make(chan struct{}, 1)}
}

// Retry repeats a write, for example while a shard has no quorum, until it succeeds, fails permanently, or ctx is canceled.
func Retry(ctx context.Context, log *slog.Logger, what string, try func(context.Context) error) error {
	retry := sleep.Backoff{First: 50 * time.Millisecond, Max: 5 * time.Second}
	for {
		err := try(ctx)
		if err == nil || ctx.Err() != nil || errors.Is(err, ErrNameTaken) || errors.Is(err, ErrNoPodRange) {
			return err
		}
		log.Info("waiting to "+what, "error", err)
		if err := retry.Wait(ctx); err != nil {
			return err
		}
	}
}

// write applies ops unconditionally, in one transaction.
func (r *Records) write(ctx context.Context, ops ...store.Op) error {
	_, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{Ops: ops})
	return err
}

// remove deletes a record. It proposes nothing if the record does not exist.
func (r *Records) remove(ctx context.Context, key string) error {
	if _, found, _, err := r.host.Get(ctx, consensus.MetaShard, key, consensus.Local); err != nil || !found {
		return err
	}
	return r.write(ctx, store.Op{Key: key, Delete: true})
}

func (r *Records) get(ctx context.Context, key string, level consensus.ReadLevel) (store.KV, bool, error) {
	kv, found, _, err := r.host.Get(ctx, consensus.MetaShard, key, level)
	return kv, found, err
}

// list returns the unexpired records below a prefix, by the rest of their keys.
func (r *Records) list(ctx context.Context, prefix string, level consensus.ReadLevel) (map[string][]byte, error) {
	list, err := r.host.List(ctx, consensus.MetaShard, consensus.ListOptions{Prefix: prefix}, level)
	if err != nil {
		return nil, err
	}
	found, now := make(map[string][]byte, len(list.KVs)), r.now().UnixMilli()
	for _, kv := range list.KVs {
		if kv.Expires == 0 || kv.Expires > now {
			found[strings.TrimPrefix(kv.Key, prefix)] = kv.Value
		}
	}
	return found, nil
}

// follow calls changed at the start and whenever a record below prefix may have changed, until ctx is canceled.
func (r *Records) follow(ctx context.Context, prefix string, changed func()) {
	for ctx.Err() == nil {
		watch, err := r.host.Watch(ctx, consensus.MetaShard, consensus.WatchOptions{Prefix: prefix, Stay: true})
		changed() // after the watch has started, so that no change is missed
		if err == nil {
			for range watch.Events() {
				changed()
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(200 * time.Millisecond):
		}
	}
}
