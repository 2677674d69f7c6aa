package problems

import "time"

// BackupLateAfter is how long a backup may take, and be retried, before it counts as late.
const BackupLateAfter = time.Hour

const freeDiskSpace = "Free disk space or use a larger disk, before pushes are refused and pods are evicted. See what uses it: peer df"

// Alerts about the cluster and its hosts.
var (
	AlertNoMajority = alert(Alert{
		Name: "ShoalShardWithoutMajority", Group: Cluster, Severity: Critical, Delay: time.Minute,
		When:    "A shard has [lost quorum](disaster-recovery.md)",
		Step:    "Start the missing peers. If they cannot come back: peer recover",
		Manual:  "disaster-recovery",
		Expr:    "max by (shard) (shoal_shard_spare_votes) < 0",
		Summary: "Shard {{ $labels.shard }} has no quorum",
		Description: "Its objects cannot be changed. Without shard 0, singleton pods may be frozen. Start the missing peers. " +
			"If they cannot come back, see `peer recover`.",
	})
	AlertLastMajority = alert(Alert{
		Name: "ShoalShardOnLastMajority", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "One more node failure would lose a shard's quorum",
		Step:        "Start the missing peer, or add a node.",
		Manual:      "high-availability",
		Expr:        "max by (shard) (shoal_shard_spare_votes) == 0 and max by (shard) (shoal_shard_voters) > 1",
		Summary:     "Shard {{ $labels.shard }} has no fault tolerance left",
		Description: "One more node failure loses quorum. Start the missing peer, or add a node.",
	})
	AlertPeerLost = alert(Alert{
		Name: "ShoalPeerLost", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "A peer is unreachable",
		Step:        "Start the node. If it will not come back, delete its Node object, and keep its disk if it has local volumes.",
		Manual:      "node-maintenance#remove-a-failed-node",
		Expr:        "max by (peer) (shoal_peer_alive) == 0",
		Summary:     "Peer {{ $labels.peer }} is unreachable",
		Description: "Its pods are replaced elsewhere. If the host does not come back, delete its node.",
	})
	AlertLinkFailed = alert(Alert{
		Name: "ShoalLinkFailed", Group: Cluster, Severity: Warning, Delay: time.Minute,
		When:        "The [link between two nodes](node-health.md#links) is down, or loses large packets",
		Manual:      "node-health#links",
		Summary:     "A link of {{ $labels.subject }} to another node has failed",
		Description: "Run: peer why {{ $labels.subject }}",
	})
	AlertNodeUnhealthy = alert(Alert{
		Name: "ShoalNodeUnhealthy", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "A node is not ready or [unhealthy](node-health.md), or is low on memory, disk space, inodes or process IDs",
		Manual:      "monitoring#cluster",
		Summary:     "{{ $labels.subject }} is not ready, or is under resource pressure",
		Description: "Run: peer why {{ $labels.subject }}",
	})
	AlertDiskFilled = alert(Alert{
		Name: "ShoalDiskFilledByPod", Group: Cluster, Severity: Warning,
		When:        "In the last hour, a pod [filled a node's disk](disk-space.md#when-a-pod-fills-the-disk-at-once) and was evicted or paused",
		Manual:      "disk-space#when-a-pod-fills-the-disk-at-once",
		Summary:     "A pod has filled the disk of {{ $labels.subject }}",
		Description: "Run: peer why {{ $labels.subject }}",
	})
	AlertPeerProblem = alert(Alert{
		Name: "ShoalPeerProblem", Group: Cluster, Severity: Warning, Delay: 15 * time.Minute,
		When:        "[`peer status`](troubleshooting.md#peer-status) has an error line that no other alert covers",
		Step:        "peer status shows the details.",
		Manual:      "troubleshooting#peer-status",
		Summary:     "A peer reports a problem ({{ $labels.subject }})",
		Description: "`peer status` shows the details.",
	})
	AlertStoreFull = alert(Alert{
		Name: "ShoalStoreNearlyFull", Group: Cluster, Severity: Warning, Delay: time.Minute,
		When:        "The objects on a peer take four fifths of [`store-limit`](limits.md#size-of-the-datastore), or more",
		Step:        "Delete objects in the largest namespaces, or raise the limit: peer set store-limit",
		Manual:      "limits#size-of-the-datastore",
		Expr:        "shoal_store_bytes >= 0.8 * shoal_store_limit_bytes",
		Summary:     "The datastore on {{ $labels.instance }} is nearly full",
		Description: "Above the limit, the largest namespaces cannot grow. `peer status` names them.",
	})
	AlertDiskFull = alert(Alert{
		Name: "ShoalDiskNearlyFull", Group: Cluster, Severity: Critical, Delay: 5 * time.Minute,
		When: "A data directory's disk is [close to refusing writes](disk-space.md#what-happens-as-a-disk-fills), or less than 5 % " +
			"of it is free",
		Step:        freeDiskSpace,
		Manual:      "disk-space#free-space-now",
		Expr:        "shoal_disk_free_bytes < shoal_disk_alert_bytes or shoal_disk_free_bytes / shoal_disk_size_bytes < 0.05",
		Summary:     "The disk of {{ $labels.instance }} is nearly full",
		Description: "Next, pushes and backups are refused, and then pods are evicted. peer df shows what uses the disk.",
	})
	AlertDiskFills = alert(Alert{
		Name: "ShoalDiskFullByTomorrow", Group: Cluster, Severity: Warning, Delay: time.Hour,
		When:        "That disk will be full within a day",
		Step:        freeDiskSpace,
		Manual:      "disk-space#free-space-now",
		Expr:        "predict_linear(shoal_disk_free_bytes[6h], 24 * 3600) < 0 and shoal_disk_free_bytes / shoal_disk_size_bytes < 0.4",
		Summary:     "The disk of {{ $labels.instance }} will be full within a day",
		Description: "A peer stops when its disk is full. Free disk space or use a larger disk.",
	})
	AlertDiskSlow = alert(Alert{
		Name: "ShoalDiskSlow", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "Within 10 minutes, five syncs of the Raft log took over a second, or one took over 5 s. Use a faster disk, or move busy pods",
		Step:        "Give the data directory a faster disk, or move the pods that saturate it.",
		Manual:      "requirements#cpu-memory-and-disk",
		Expr:        "shoal_disk_slow_syncs >= 5 or shoal_disk_slow_sync_longest_seconds >= 5",
		Summary:     "The disk of {{ $labels.instance }} is slow",
		Description: "Slow syncs cause elections. Give the data directory a faster disk, or move the pods that saturate it.",
	})
	AlertNodeFlapping = alert(Alert{
		Name: "ShoalNodeFlapping", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "A node was unreachable and came back three times in 10 minutes. Check its network and load",
		Step:        "Check the node's network and load. If it pauses for snapshots, see: peer set evict-after",
		Manual:      "requirements#network",
		Expr:        "max by (node) (increase(shoal_node_outages_total[10m])) >= 3",
		Summary:     "Node {{ $labels.node }} is flapping",
		Description: "It was repeatedly unreachable and came back. Check its network and load.",
	})
	AlertDNSRecordStale = alert(Alert{
		Name: "ShoalDNSRecordStale", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "A [DNS record](rented-servers.md#dns) points at a node that is unreachable or has left",
		Manual:      "rented-servers#dns",
		Summary:     "DNS points at {{ $labels.subject }}, whose node is down or has left",
		Description: "`peer status` names the records.",
	})
	AlertDNSUpdateFailed = alert(Alert{
		Name: "ShoalDNSUpdateFailed", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "The provider of `dns-names` fails, or another record is in the way",
		Manual:      "rented-servers#dns",
		Summary:     "The DNS records of {{ $labels.subject }} are not kept at the live nodes",
		Description: "`peer status` says why.",
	})
	AlertBackupFailed = alert(Alert{
		Name: "ShoalBackupFailed", Group: Cluster, Severity: Warning, Delay: 15 * time.Minute,
		When:        "The last [backup](backup-restore.md) failed",
		Step:        "The backup is retried automatically. peer status shows the error.",
		Manual:      "backup-restore",
		Expr:        "max(shoal_backup_failed) == 1",
		Summary:     "The cluster's last backup failed",
		Description: "The backup is retried automatically. `peer status` shows the error.",
	})
	AlertBackupLate = alert(Alert{
		Name: "ShoalBackupLate", Group: Cluster, Severity: Critical, Delay: time.Hour,
		When:        "A backup is an hour late",
		Step:        "Create one now: peer backup create",
		Manual:      "backup-restore",
		Expr:        "time() - max(shoal_backup_due_timestamp_seconds) > 3600",
		Summary:     "The cluster's backup is more than two hours late",
		Description: "`peer backup list` lists the backups, and `peer status` shows the error.",
	})
	AlertBackupUnchecked = alert(Alert{
		Name: "ShoalBackupLocationUnavailable", Group: Cluster, Severity: Warning,
		When:        "The backup location was replaced, or its checks have failed for 5 minutes",
		Step:        "Check that the backup storage is mounted or reachable. peer status shows the error.",
		Manual:      "backup-restore#what-the-cluster-checks",
		Expr:        "max(shoal_backup_location_unavailable) == 1",
		Summary:     "The backup location cannot be checked",
		Description: "Check that the backup storage is mounted or reachable. `peer status` shows the error.",
	})
	AlertOwnEnds = alert(Alert{
		Name: "ShoalCertificateEnds", Group: Cluster, Severity: Critical, Delay: time.Hour,
		When: "The cluster's CA or a peer's certificate [expires soon](key-rotation.md#lifetimes). The peer's log says why it was " +
			"not renewed",
		Step:   "Look for an error in that peer's log. For the CA: peer rotate ca",
		Manual: "key-rotation#lifetimes",
		Expr: "shoal_certificate_expiry_timestamp_seconds{certificate=\"peer\"} - time() < 5 * 24 * 3600 or " +
			"shoal_certificate_expiry_timestamp_seconds{certificate=\"ca\"} - time() < 90 * 24 * 3600",
		Summary:     "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}",
		Description: "The renewal of a peer's certificate is overdue: look for an error in that peer's log. For the CA: `peer rotate ca`",
	})
	AlertClockOff = alert(Alert{
		Name: "ShoalClockOff", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "A node's clock is off by more than a second",
		Step:        "Set up NTP on that node.",
		Manual:      "requirements#clocks",
		Expr:        "abs(shoal_clock_ahead_seconds) > 1",
		Summary:     "The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}",
		Description: "A peer whose clock is far off refuses writes. Set up NTP on the host.",
	})
	AlertFolder = alert(Alert{
		Name: "ShoalFolderProblem", Group: Cluster, Severity: Warning, Delay: 15 * time.Minute,
		When:        "An [auto-deploy](auto-deploy.md) file or a `registries.yaml` cannot be applied",
		Step:        "Run peer status on that node to see the files.",
		Manual:      "auto-deploy",
		Expr:        "shoal_folder_problems > 0",
		Summary:     "{{ $labels.instance }} cannot apply files of its folders",
		Description: "`peer status` on that node shows the files and the errors.",
	})
	AlertUndelivered = alert(Alert{
		Name: "ShoalAlertsUndelivered", Group: Cluster, Severity: Warning, Delay: 5 * time.Minute,
		When:        "The webhook, mail server or heartbeat URL refuses requests",
		Step:        "Repair the receiver, or set another one with peer set.",
		Manual:      "notifications#failed-deliveries",
		Expr:        "shoal_condition{name=\"ShoalAlertsUndelivered\"}",
		Summary:     "{{ $labels.subject }} cannot deliver alerts to the webhook, or by mail",
		Description: "`peer status` says why.",
	})
)
