// Package records stores the cluster's internal records about peers and settings. They live in the meta shard, beside the API's objects,
// but are not API objects:
//
//	/shoal/peers/<peer ID>         pki.PeerRecord, as JSON                          peers.go
//	/shoal/guests/<peer ID>        the same for a guest, which older versions must not see  guests.go
//	/shoal/formerguests/<name>     the last record of a guest that was removed; expires  formerguests.go
//	/shoal/names/<node name>       the ID of the peer that has the name                  peers.go
//	/shoal/podranges/<address>     the ID of the peer that has the range                 podranges.go
//	/shoal/left/<peer ID>          the node name of a peer whose key is revoked      revoked.go
//	/shoal/leaving/<peer ID>       the node name of a peer that gives up its votes; expires  maintenance.go
//	/shoal/maintenance/<peer ID>   [Maintenance], as JSON; expires                       maintenance.go
//	/shoal/last-maintenance        changes with each new maintenance, to serialize them  maintenance.go
//	/shoal/hadnode/<peer ID>       the peer has had a Node                               peers.go
//	/shoal/outages                 since when peers are down and replicas quarantined    outages.go
//	/shoal/incarnations/<peer ID>  the newest incarnation of a peer's data directory        incarnations.go
//	/shoal/restarting/<node name>  a node that will be back in a moment; expires         marks.go
//	/shoal/vouched/<node name>     a node whose host is alive while its peer is down; expires  vouched.go
//	/shoal/undialable/<peer ID>    [Undialable], as JSON; expires                                  marks.go
//	/shoal/crashing/<node name>    [crashlog.Report], as JSON: why a peer does not come up; expires  marks.go
//	/shoal/pressed/<peer ID>       why a peer should lead nothing for a while; expires   marks.go
//	/shoal/guest-namespaces        the setting of that name                              guestnamespaces.go
//	/shoal/served/<node>/<secret>  the ID of a guest that was served the Secret          served.go
//	/shoal/backup/state            backupplan.State, as JSON                                 backups.go
//	/shoal/backup/runs             backupplan.Runs, as JSON                              backupruns.go
//	/shoal/backup/volumes/<name>   backupplan.LocalVolume, as JSON                       backupruns.go
//	/shoal/endpoint                apiendpoint.Endpoint, as JSON: API address and names  network.go
//	/shoal/dns                     record.Settings, as JSON: the DNS settings            network.go
//	/shoal/gateway/hosts/<host>    by namespace, as JSON: when it claimed the hostname   gateway.go
//	/shoal/previews/<namespace>    a list of [Preview], as JSON: a project's previews    previews.go
//	/shoal/alerts                  alerts.Told, as JSON                                  console.go
//	/shoal/alert-starts            alerts.Starts, as JSON; expires                       console.go
//	/shoal/links/<hash>            pki.Session, for a link to the web UI; expires     console.go
//	/shoal/addresses/pool          the addresses that `peer set address-pool` sets aside  addresses.go
//	/shoal/addresses/<address>     [Given], as JSON: who has one of them                 addresses.go
//	/shoal/devices/<driver>/<pool> who has devices of a shared pool, as JSON             devices.go
//	/shoal/volumes/<name>          replvol.Record, as JSON: who has a replicated volume   volumes.go
//	/shoal/defaults/<what>         something was made that a cluster has from founding   defaults.go
//	/shoal/formernodes/<name>      a Node of the cluster that was restored               formernodes.go
//	/shoal/keys                    [SealedKeys], once a key was rotated                 keys.go
//	/shoal/keyholders/<peer ID>    [KeyHolder]: which keys a peer has                    keys.go
//
// The records of the other settings are declared in peer/state/setting.
// (/shoal/shards, /shoal/namespaces and /shoal/founding are consensus' own.) What a peer writes on its Node object for the others to read
// stands in annotations.go, and what a restore makes of records in restore.go.
//
// Records that expire are written by one peer and judged by another, so there is one clock for both: the cluster's, which [New] takes. Nothing
// here takes a time from its caller.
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

// Prefixes, and whole keys where there is but one.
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
	// registering is held while a guest gets its pod range. Guests that join together would all choose the same one, and all but one choose again.
	registering chan struct{}
}

// New returns the records that a host reaches. now is the time by the cluster's clock (clock.Clock.Now).
func New(host Store, now func() time.Time) *Records {
	return &Records{host: host, now: now, registering: make(chan struct{}, 1)}
}

// Retry writes something down that a shard without quorum may delay, until it works, ctx ends, or trying again is of no use.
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

// write changes records in one transaction, whatever they were.
func (r *Records) write(ctx context.Context, ops ...store.Op) error {
	_, err := r.host.Propose(ctx, consensus.MetaShard, store.Transaction{Ops: ops})
	return err
}

// remove deletes a record, without writing anything where there is none.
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

// list reads the records below a prefix that have not expired, by what their keys have after it.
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

// follow calls changed at the beginning and whenever a record below prefix may be another, until ctx ends.
func (r *Records) follow(ctx context.Context, prefix string, changed func()) {
	for ctx.Err() == nil {
		watch, err := r.host.Watch(ctx, consensus.MetaShard, consensus.WatchOptions{Prefix: prefix, Stay: true})
		changed() // after the watch has begun, so that nothing is missed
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
