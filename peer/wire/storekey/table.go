package storekey

import (
	"time"

	"shoal/internal/rules/deadlines"
	"shoal/peer/wire/dnsstate"
)

// LeavingLifetime is how long a leaving mark is valid without renewal.
const LeavingLifetime = time.Minute

// GuestRemovalLifetime is how long a removed guest that returns is told of its removal. It covers a host that was off for a year.
// A guest without a record is refused anyway, so its entry in Revoked can expire.
const GuestRemovalLifetime = 400 * 24 * time.Hour

// Peers and guests. A restore starts the cluster with one new peer, and takes the cluster's keys from the backup's header.
var (
	Peers        = declare("/shoal/peers/", permanent, drop, hidden)              // by peer ID: pki.PeerRecord
	Guests       = declare("/shoal/guests/", permanent, drop, hidden)             // the same for a guest
	Names        = declare("/shoal/names/", permanent, drop, hidden)              // by node name: the peer's ID
	PodRanges    = declare("/shoal/podranges/", permanent, drop, hidden)          // by first address: the peer's ID
	HadNode      = declare("/shoal/hadnode/", permanent, drop, hidden)            // by peer ID: the peer has had a Node
	Incarnations = declare("/shoal/incarnations/", permanent, drop, hidden)       // by peer ID: the newest incarnation of its data directory
	Keys         = declare("/shoal/keys", permanent, drop, hidden)                // records.SealedKeys, once a key was rotated
	KeyHolders   = declare("/shoal/keyholders/", permanent, drop, hidden)         // by peer ID: records.KeyHolder
	Revoked      = declare("/shoal/left/", setByWriter, keep, hidden)             // by peer ID: the node name; only that of a guest expires
	FormerNodes  = declare("/shoal/formernodes/", permanent, keep, hidden)        // by name: a Node from before a restore
	FormerGuests = declare("/shoal/formerguests/", 90*24*time.Hour, keep, hidden) // by name: a removed guest's record, for `peer revoke`
	Served       = declare("/shoal/served/", permanent, keep, hidden)             // by node and Secret: the ID of the guest that was served it
)

// The state of peers. A lifetime in seconds outlasts the pause between two reports; that of Undialable covers two further attempts.
var (
	Restarting      = declare("/shoal/restarting/", deadlines.Restart, drop, visible(6)) // by node name: it has announced a restart
	Vouched         = declare("/shoal/vouched/", 20*time.Second, drop, hidden)           // by node name: its host is alive, and its peer down
	Crashing        = declare("/shoal/crashing/", 20*time.Second, drop, hidden)          // by node name: crashlog.Report
	Undialable      = declare("/shoal/undialable/", 30*time.Second, drop, hidden)        // by peer ID: records.Undialable
	AvoidLeading    = declare("/shoal/pressed/", setByWriter, drop, hidden)              // by peer ID: why it is excluded from leadership
	Leaving         = declare("/shoal/leaving/", LeavingLifetime, drop, hidden)          // by peer ID: it gives up its votes
	Maintenance     = declare("/shoal/maintenance/", setByWriter, drop, hidden)          // by peer ID: records.Maintenance
	LastMaintenance = declare("/shoal/last-maintenance", permanent, drop, hidden)        // changes with each maintenance, to serialize them
	Outages         = declare("/shoal/outages", permanent, drop, hidden)                 // when peers went down and replicas were quarantined
)

// Shards. Package consensus is below this one, and repeats the first five keys.
var (
	Shards   = declare("/shoal/shards/", permanent, drop, keysOnly(1))     // by number: shardmap.Assignment
	_        = declare("/shoal/namespaces/", permanent, keep, visible(18)) // by namespace: its shard
	_        = declare("/shoal/founding/", permanent, drop, hidden)        // by number: the data directory that creates the shard
	_        = declare("/shoal/term", permanent, keep, hidden)             // in every shard: its leader's term
	_        = declare("/shoal/recovered", permanent, keep, hidden)        // in a recovered shard: a replica ID
	Author   = declare("/shoal/author", permanent, keep, hidden)           // in every shard: the user who made the last change
	Health   = declare("/shoal/health", permanent, keep, hidden)           // never written; a read shows whether a shard responds
	Kept     = declare("/shoal/kept/", setByWriter, keep, hidden)          // in a Secret's shard: its previous value
	KeptSize = declare("/shoal/kept-size/", setByWriter, keep, hidden)     // the size of that value
	Emptied  = declare("/shoal/emptied/", permanent, keep, hidden)         // by number: a lost shard's namespaces, until they are refilled
)

// Migrated is the number of the last step of package migrations that the datastore has had. After a restore, all steps run again.
var Migrated = declare("/shoal/migrated", permanent, drop, hidden)

// Volumes and backups.
var (
	Volumes        = declare("/shoal/volumes/", permanent, edit(doubtVolume), hidden)           // by name: replvol.Record
	BackupSettings = declare("/shoal/backup/settings", permanent, edit(suspendBackups), hidden) // backupplan.Settings
	BackupState    = declare("/shoal/backup/state", permanent, edit(closeLastBackup), hidden)   // backupplan.State
	BackupRuns     = declare("/shoal/backup/runs", permanent, reset, hidden)                    // backupplan.Runs
	BackupVolumes  = declare("/shoal/backup/volumes/", permanent, keep, hidden)                 // by name: backupplan.LocalVolume
	BackupBlobs    = declare("/shoal/backup/blobs/", permanent, keep, hidden)                   // by the end of a digest: []backupplan.Stored
)

// The network. Watches are by prefix: that of Gateway also reports GatewayHosts, and that of DNS must not report the public DNS.
var (
	Addresses       = declare("/shoal/addresses/", permanent, keep, hidden)        // by pool address: records.Given
	AddressPool     = declare("/shoal/addresses/pool", permanent, keep, hidden)    // the setting address-pool
	IngressAddress  = declare("/shoal/addresses/ingress", permanent, keep, hidden) // the setting ingress-address
	DNS             = declare("/shoal/dns", permanent, keep, visible(7))           // record.Settings
	IPv6            = declare("/shoal/ipv6", permanent, keep, visible(8))          // records.Second
	Endpoint        = declare("/shoal/endpoint", permanent, keep, visible(9))      // apiendpoint.Endpoint
	GatewayHosts    = declare("/shoal/gateway/hosts/", permanent, keep, hidden)    // by hostname: the order in which namespaces claimed it
	PublicDNSConfig = declare("/shoal/public-dns/config", permanent, rebuild[dnsstate.Config], hidden)
	PublicDNSStatus = declare("/shoal/public-dns/status", permanent, rebuild[dnsstate.Status], hidden)
)

// Workloads, alerts and the web UI.
var (
	Defaults    = declare("/shoal/defaults/", permanent, keep, hidden)      // by default object: it was created once
	Devices     = declare("/shoal/devices/", permanent, keep, hidden)       // by driver and pool: the allocations from a shared device pool
	Previews    = declare("/shoal/previews/", permanent, keep, hidden)      // by parent, so that one write enforces its limit: []records.Preview
	Alerts      = declare("/shoal/alerts", permanent, keep, hidden)         // alerts.Told
	AlertStarts = declare("/shoal/alert-starts", 2*time.Hour, keep, hidden) // alerts.Starts; it outlasts the delay of any alert
	Links       = declare("/shoal/links/", 5*time.Minute, drop, hidden)     // by the hash of a login link's code: pki.Session
)

// The other settings, which package setting describes.
var (
	Replication         = declare("/shoal/settings", permanent, keep, hidden)
	EvictAfter          = declare("/shoal/evict-after", permanent, keep, hidden)
	AvoidUnhealthyNodes = declare("/shoal/avoid-unhealthy-nodes", permanent, keep, hidden)
	Rebalance           = declare("/shoal/rebalance", permanent, keep, hidden)
	Reloader            = declare("/shoal/reload", permanent, keep, hidden)
	GuestNamespaces     = declare("/shoal/guest-namespaces", permanent, keep, hidden)
	StoreLimit          = declare("/shoal/store-limit", permanent, keep, hidden)
	AutomaticStoreLimit = declare("/shoal/automatic-store-limit", permanent, keep, hidden)
	ServeAddresses      = declare("/shoal/serve-addresses", permanent, keep, hidden)
	WithdrawalDelay     = declare("/shoal/withdrawal-delay", permanent, keep, hidden)
	ACME                = declare("/shoal/certificates", permanent, keep, hidden)
	Ingresses           = declare("/shoal/ingresses", permanent, keep, hidden)
	Gateway             = declare("/shoal/gateway", permanent, keep, hidden)
	URLDomain           = declare("/shoal/url-domain", permanent, keep, hidden)
	PreviewDomain       = declare("/shoal/preview-domain", permanent, keep, hidden)
	History             = declare("/shoal/past", permanent, keep, hidden)
	Logs                = declare("/shoal/logs", permanent, keep, visible(17))
	KeepDeleted         = declare("/shoal/keep-deleted", permanent, keep, visible(10))
)
