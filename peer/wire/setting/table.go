package setting

import (
	"time"

	"shoal/internal/rules/deadlines"
	"shoal/internal/rules/guest"
	"shoal/peer/wire/backupplan"
	"shoal/peer/wire/storekey"
)

// smallDisks describes diskspace.Budget.
const smallDisks = "The default is at most 5 % of the disk."

// DefaultKeepDeleted is the default of KeepDeleted. A user's off is stored as 0.
const DefaultKeepDeleted = 24 * time.Hour

// The settings, in the order in which `peer set` and the manual list them.
var (
	Voters = stored(Setting{Name: "voters",
		Help: "Voting replicas per shard, given enough peers: 3 or 5. Unless set, it becomes 5 once five nodes have been up for 5m."},
		voterCount, field(Replication, func(r *ReplicationConfig) *int { return &r.Voters }))
	ReplaceAfter = stored(Setting{Name: "replace-after",
		Help: "How long a peer must be down before its replicas are rebuilt on other peers."},
		replacementDelay, field(Replication, func(r *ReplicationConfig) *time.Duration { return &r.ReplaceAfter }))
	RestartGracePeriod = stored(Setting{Name: "restart-grace-period",
		Help: "How long a peer's process may be down on a live host before its pods are replaced. Off: no grace period."},
		gracePeriod, field(Replication, func(r *ReplicationConfig) *time.Duration { return &r.GracePeriod }))
	EvictAfter = stored(Setting{Name: "evict-after",
		Help: "How long replicas stay on an unreachable node by default. Other pods stay this long, and at least 5m."},
		toleration, ownRecord(storekey.EvictAfter, "after", deadlines.Toleration))
	AvoidUnhealthyNodes = stored(Setting{Name: "avoid-unhealthy-nodes",
		Help: "Moves leadership, pods and volumes away from a node that fails its health probes. Off: only reports it."},
		onOff, ownRecord(storekey.AvoidUnhealthyNodes, "on", true))
	Rebalance = custom(Setting{Name: "rebalance",
		Help: "Moves poorly placed pods to better nodes, within their disruption budgets: off, once or always."})
	Reload = stored(Setting{Name: "reload",
		Help: "Rolls pods with Reloader's annotations when their ConfigMaps or Secrets change. Off if you run Reloader."},
		onOff, negated(field(Reloader, func(r *ReloaderConfig) *bool { return &r.Off })))
	GuestNamespaces = custom(Setting{Name: "guest-namespaces", Default: guest.DefaultNamespaces,
		Help: "Label selector of the namespaces whose pods may run on guests, or * for all. Off: none."})
	DataShards = custom(Setting{Name: "data-shards", Default: "8",
		Help: "Number of shards that namespaces are spread over. It can only grow; existing namespaces do not move."})
	StoreLimit = stored(Setting{Name: "store-limit",
		Help: "Size of the datastore on one peer, above which the largest namespaces cannot grow. Auto: an eighth of the smallest node's memory."},
		storeLimit, ownRecord(storekey.StoreLimit, "bytes", AutomaticStoreLimit))
	AddressPool = custom(Setting{Name: "address-pool",
		Help: "IP pool for Services of type LoadBalancer. Off: they use the nodes' addresses."})
	IngressAddress = custom(Setting{Name: "ingress-address",
		Help: "Floating IP of all Ingresses, from address-pool; one per IP family. Off: they use the nodes' addresses."})
	ServeAddresses = stored(Setting{Name: "serve-addresses",
		Help: "Addresses of a host at which sites and published ports are served: node, for the node's own, or all."},
		nodeOrAll, ownRecord(storekey.ServeAddresses, "all", false))
	WithdrawalDelay = stored(Setting{Name: "withdrawal-delay",
		Help: "How long a node keeps serving after it fails the load balancers' health check, before it reboots or leaves."},
		withdrawalDelay, ownRecord(storekey.WithdrawalDelay, "for", 15*time.Second))
	APIAddress = custom(Setting{Name: "api-address",
		Help: "Floating IP[:PORT] of the API on the nodes' network segment, which one live node announces."})
	APINames = custom(Setting{Name: "api-names",
		Help: "Comma-separated DNS names and IP addresses to add to every peer's serving certificate."})
	DNSNames = custom(Setting{Name: "dns-names",
		Help: "Comma-separated public DNS names whose A and AAAA records the cluster keeps at its live nodes. Off: leaves the records."})
	DNS = custom(Setting{Name: "dns",
		Help: "Cluster DNS, as YAML with upstreams, stubDomains, hosts and rewrites. Off: each node's resolv.conf."})
	IPv6 = custom(Setting{Name: "ipv6",
		Help: "IPv6 pod and Service CIDRs for dual-stack, separated by a comma, or auto. Cannot be changed once set."})
	BackupTo = custom(Setting{Name: "backup-to",
		Help: "Target of scheduled backups: a directory, or s3://BUCKET/PREFIX?endpoint=https://HOST:PORT."})
	BackupKey = custom(Setting{Name: "backup-key",
		Help: "Public key that backups are encrypted for; peer backup key creates one."})
	BackupSchedule = stored(Setting{Name: "backup-schedule",
		Help: "Backup schedule: a duration, or a cron expression in UTC."},
		backupSchedule, field(Backups, func(r *backupplan.Settings) *string { return &r.Schedule }))
	BackupRetention = stored(Setting{Name: "backup-retention",
		Help: "Backup retention: a number, within=DURATION,last=N,daily=N,weekly=N, or all."},
		backupRetention, field(Backups, func(r *backupplan.Settings) *string { return &r.Keep }))
	BackupMaxPause = stored(Setting{Name: "backup-max-pause",
		Help: "How long a backup may freeze the pods of a local volume."},
		pauseLimit, field(Backups, func(r *backupplan.Settings) *time.Duration { return &r.MaxPause }))
	BackupMarker = stored(Setting{Name: "backup-marker",
		Help: "Refuses a backup location without the cluster's marker file, such as an unmounted share. Off if you rotate or empty it."},
		onOff, negated(field(Backups, func(r *backupplan.Settings) *bool { return &r.NoMarker })))
	ACMEEmail = stored(Setting{Name: "acme-email",
		Help: "Contact address of the ACME account. Enables automatic certificates for TLS Secrets that Ingresses and Gateways name."},
		emailAddress, field(ACME, func(r *ACMEConfig) *string { return &r.Email }))
	ACMEDirectory = stored(Setting{Name: "acme-directory",
		Help: "URL of the ACME CA's directory."},
		directoryURL, field(ACME, func(r *ACMEConfig) *string { return &r.Directory }))
	ACMECA = stored(Setting{Name: "acme-ca",
		Help: "PEM certificate to trust for a private ACME CA's server."},
		pemCertificate, field(ACME, func(r *ACMEConfig) *string { return &r.CA }))
	IngressClasses = stored(Setting{Name: "ingress-classes",
		Help: "Comma-separated Ingress classes of ingress-nginx or Traefik to serve, such as nginx or traefik. Off: none."},
		ingressClasses, field(Ingresses, func(r *IngressConfig) *[]string { return &r.Classes }))
	StorageClasses = custom(Setting{Name: "storage-classes",
		Help: "Comma-separated StorageClasses to adopt, such as local-path for local volumes, or longhorn for replicated ones. Off: none."})
	ComposeClass = custom(Setting{Name: "compose-storage-class",
		Help: "StorageClass of new claims of Compose projects, such as replicated. Off: local."})
	TrustedProxies = stored(Setting{Name: "trusted-proxies",
		Help: "Comma-separated CIDRs of load balancers or a CDN in front of the nodes, whose X-Forwarded headers count."},
		cidrList, field(Gateway, func(r *GatewayConfig) *[]string { return &r.TrustedProxies }))
	ProxyProtocol = stored(Setting{Name: "proxy-protocol",
		Help: "Comma-separated CIDRs of TCP load balancers that begin each connection to the gateway with a PROXY header."},
		cidrList, field(Gateway, func(r *GatewayConfig) *[]string { return &r.ProxyProtocol }))
	DefaultCertificate = stored(Setting{Name: "default-certificate",
		Help: "TLS Secret, as NAMESPACE/NAME, for Ingress hosts without a certificate of their own."},
		secretName, field(Gateway, func(r *GatewayConfig) *string { return &r.DefaultCertificate }))
	HSTS = stored(Setting{Name: "hsts",
		Help: "Strict-Transport-Security header for the classes in ingress-classes. Auto: as ingress-nginx sends it."},
		hstsHeader, field(Gateway, func(r *GatewayConfig) **string { return &r.HSTS }))
	ExternalNames = stored(Setting{Name: "external-name-backends",
		Help: "Namespaces, or *, whose Ingresses may use ExternalName Services, which can reach any other namespace."},
		namespaceList, field(Gateway, func(r *GatewayConfig) *[]string { return &r.ExternalNames }))
	URLDomain = stored(Setting{Name: "url-domain",
		Help: "Domain with a wildcard DNS record, below which Compose services with url: auto get their hostnames. Off: names of sslip.io."},
		wildcardDomain, ownRecord(storekey.URLDomain, "domain", ""))
	PreviewDomain = stored(Setting{Name: "preview-domain",
		Help: "Domain with a wildcard DNS record, below which previews get their hostnames. Off: previews have no URLs."},
		wildcardDomain, ownRecord(storekey.PreviewDomain, "domain", ""))
	UIHost = custom(Setting{Name: "ui-host",
		Help: "Hostname at which every node serves the web UI and the API over HTTPS. Off: use peer ui."})
	HistoryRetention = stored(Setting{Name: "history-retention",
		Help: "Retention of the history that peer get --at and the web UI read. Off: no history is kept on disk."},
		historyAge, field(History, func(r *Retention) *time.Duration { return &r.Age }))
	HistoryMaxSize = stored(Setting{Name: "history-max-size",
		Help: "Disk space for the history on each peer; the largest writer loses its oldest entries first. " + smallDisks},
		archiveSize, field(History, func(r *Retention) *int64 { return &r.Bytes }))
	LogRetention = stored(Setting{Name: "log-retention",
		Help: "How long nodes keep rotated logs and those of deleted pods for peer logs. Off deletes the archive."},
		logAge, field(Logs, func(r *Retention) *time.Duration { return &r.Age }))
	LogMaxSize = stored(Setting{Name: "log-max-size",
		Help: "Disk space for archived logs on each node; the largest workload loses its oldest first. " + smallDisks},
		archiveSize, field(Logs, func(r *Retention) *int64 { return &r.Bytes }))
	KeepDeleted = stored(Setting{Name: "keep-deleted",
		Help: "How long the volumes of deleted claims and the previous values of Secrets are kept for peer undo."},
		undoPeriod, ownRecord(storekey.KeepDeleted, "for", DefaultKeepDeleted))
	AlertWebhook = custom(Setting{Name: "alert-webhook",
		Help: "Address that alerts are posted to, as Alertmanager does and with a text for chats."})
	AlertMail = custom(Setting{Name: "alert-mail",
		Help: "How alerts are mailed: smtp://USER:PASSWORD@HOST:587?to=ADDRESS."})
	AlertHeartbeat = custom(Setting{Name: "alert-heartbeat",
		Help: "URL that is requested every minute, so that an outside service notices a total outage."})
	ClusterName = custom(Setting{Name: "cluster-name",
		Help: "Name of the cluster in notifications. Off: the cluster's ID."})
)
