# Alerts about a Shoal cluster, for Prometheus' rule_files. Every peer serves the metrics at /metrics of its port.
groups:
  - name: shoal
    rules:
      - alert: ShoalShardOnLastMajority
        expr: max by (shard) (shoal_shard_spare_votes) == 0 and max by (shard) (shoal_shard_voters) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Shard {{ $labels.shard }} has no fault tolerance left
          description: One more node failure loses quorum. Start the missing peer, or add a node.
      - alert: ShoalShardWithoutMajority
        expr: max by (shard) (shoal_shard_spare_votes) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Shard {{ $labels.shard }} has no quorum
          description: Its objects cannot be changed; pods keep running. Start the missing peers. If they cannot come back, see `peer recover`.
      - alert: ShoalPeerLost
        expr: max by (peer) (shoal_peer_alive) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Peer {{ $labels.peer }} is unreachable
          description: Its pods are replaced elsewhere. If the host does not come back, delete its node.
      - alert: ShoalDiskFullByTomorrow
        expr: predict_linear(shoal_disk_free_bytes[6h], 24 * 3600) < 0 and shoal_disk_free_bytes / shoal_disk_size_bytes < 0.4
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} will be full within a day
          description: A peer stops when its disk is full. Free disk space or use a larger disk.
      - alert: ShoalDiskNearlyFull
        expr: shoal_disk_free_bytes < shoal_disk_alert_bytes or shoal_disk_free_bytes / shoal_disk_size_bytes < 0.05
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The disk of {{ $labels.instance }} is nearly full
          description: Next, pushes and backups are refused, and then pods are evicted. peer df shows what uses the disk.
      - alert: ShoalDiskSlow
        expr: shoal_disk_slow_syncs >= 5 or shoal_disk_slow_sync_longest_seconds >= 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of {{ $labels.instance }} is slow
          description: Slow syncs cause elections. Give the data directory a faster disk, or move the pods that saturate it.
      - alert: ShoalNodeFlapping
        expr: max by (node) (increase(shoal_node_outages_total[10m])) >= 3
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} is flapping
          description: It was repeatedly unreachable and came back. Check its network and load.
      - alert: ShoalBackupFailed
        expr: max(shoal_backup_failed) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The cluster's last backup failed
          description: The backup is retried automatically. `peer status` shows the error.
      - alert: ShoalBackupLate
        expr: time() - max(shoal_backup_due_timestamp_seconds) > 2 * 3600
        labels: {severity: critical}
        annotations:
          summary: The cluster's backup is more than two hours late
          description: "`peer backups` lists the backups, and `peer status` shows the error."
      - alert: ShoalBackupLocationUnavailable
        expr: max(shoal_backup_location_unavailable) == 1
        labels: {severity: warning}
        annotations:
          summary: The backup location cannot be checked
          description: Check that the backup storage is mounted or reachable. `peer status` shows the error.
      - alert: ShoalCertificateEnds
        expr: >-
          shoal_certificate_expiry_timestamp_seconds{certificate="peer"} - time() < 5 * 24 * 3600
          or shoal_certificate_expiry_timestamp_seconds{certificate="ca"} - time() < 90 * 24 * 3600
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
          description: "The renewal of a peer's certificate is overdue: look for an error in that peer's log. For the CA: `peer rotate ca`"
      - alert: ShoalSiteCertificateEnds
        expr: >-
          min by (namespace, secret) (shoal_site_certificate_expiry_timestamp_seconds) - time()
          and max by (namespace, secret) (shoal_site_certificate_notice_timestamp_seconds) < time()
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: The certificate in the Secret {{ $labels.namespace }}/{{ $labels.secret }} expires in {{ $value | humanizeDuration }}
          description: Replace the certificate. If it is issued by ACME, see the events of its Ingress or Gateway.
      - alert: ShoalClockOff
        expr: abs(shoal_clock_ahead_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of {{ $labels.instance }} is off by {{ $value | humanizeDuration }}
          description: A peer whose clock is far off refuses writes. Set up NTP on the host.
      - alert: ShoalFolderProblem
        expr: shoal_folder_problems > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot apply files of its folders"
          description: "`peer status` on that node shows the files and the errors."
      - alert: ShoalCrashLoop
        expr: shoal_condition{name="ShoalCrashLoop"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Pod {{ $labels.namespace }}/{{ $labels.subject }} crashes
          description: "Run: peer why -n {{ $labels.namespace }} pod/{{ $labels.subject }}"
      - alert: ShoalAlertsUndelivered
        expr: shoal_condition{name="ShoalAlertsUndelivered"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} cannot deliver alerts to the webhook, or by mail"
          description: "`peer status` says why."
      - alert: ShoalPeerProblem
        expr: max by (namespace, subject) (shoal_condition{name="ShoalPeerProblem"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A peer reports a problem ({{ $labels.subject }})"
          description: "`peer status` shows the details."
      - alert: ShoalNodeUnhealthy
        expr: max by (namespace, subject) (shoal_condition{name="ShoalNodeUnhealthy"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} is not ready, or is under resource pressure"
          description: "Run: peer why {{ $labels.subject }}"
      - alert: ShoalDNSRecordStale
        expr: max by (namespace, subject) (shoal_condition{name="ShoalDNSRecordStale"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "DNS points at {{ $labels.subject }}, whose node is down or has left"
          description: "`peer status` names the records."
      - alert: ShoalDNSUpdateFailed
        expr: max by (namespace, subject) (shoal_condition{name="ShoalDNSUpdateFailed"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The DNS records of {{ $labels.subject }} are not kept at the live nodes"
          description: "`peer status` says why."
      - alert: ShoalWorkloadUnavailable
        expr: max by (namespace, subject) (shoal_condition{name="ShoalWorkloadUnavailable"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.namespace }} has no ready pod"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalWorkloadDegraded
        expr: max by (namespace, subject) (shoal_condition{name="ShoalWorkloadDegraded"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.namespace }} has failing pods"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalRolloutFailed
        expr: max by (namespace, subject) (shoal_condition{name="ShoalRolloutFailed"})
        labels: {severity: warning}
        annotations:
          summary: "The rollout of {{ $labels.subject }} in {{ $labels.namespace }} has failed"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalReleaseFailed
        expr: max by (namespace, subject) (shoal_condition{name="ShoalReleaseFailed"})
        labels: {severity: warning}
        annotations:
          summary: "The latest revision of {{ $labels.subject }} in {{ $labels.namespace }} has failed"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalJobFailed
        expr: max by (namespace, subject) (shoal_condition{name="ShoalJobFailed"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.namespace }} has failed"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalServiceUnavailable
        expr: max by (namespace, subject) (shoal_condition{name="ShoalServiceUnavailable"})
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.namespace }} has no ready endpoints, a failing one, or no external IP"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalRouteBroken
        expr: max by (namespace, subject) (shoal_condition{name="ShoalRouteBroken"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.namespace }} cannot serve requests"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalClaimUnbound
        expr: max by (namespace, subject) (shoal_condition{name="ShoalClaimUnbound"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.namespace }} has no volume"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalVolumeResizeFailed
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeResizeFailed"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} in {{ $labels.namespace }} cannot grow to its requested size"
          description: "Run: peer why -n {{ $labels.namespace }} {{ $labels.subject }}"
      - alert: ShoalObjectStuck
        expr: max by (namespace, subject) (shoal_condition{name="ShoalObjectStuck"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.subject }} cannot scale, or is stuck in Terminating"
          description: "`peer alerts list` shows the details."
      - alert: ShoalVolumeDegraded
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeDegraded"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The volume of {{ $labels.namespace }}/{{ $labels.subject }} has fewer replicas than desired
          description: "`peer volume list` says which is missing, and why."
      - alert: ShoalVolumeUnavailable
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeUnavailable"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The volume of {{ $labels.namespace }}/{{ $labels.subject }} has no reachable in-sync replica
          description: "Start the missing hosts. If they cannot come back, `peer volume accept` says what would be lost."
      - alert: ShoalVolumeDamaged
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeDamaged"})
        labels: {severity: critical}
        annotations:
          summary: The volume of {{ $labels.namespace }}/{{ $labels.subject }} has lost blocks, or waits for a full disk
          description: "`peer volume list` says which."
      - alert: ShoalVolumeBackupBroken
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeBackupBroken"})
        labels: {severity: critical}
        annotations:
          summary: The last backup of volume {{ $labels.namespace }}/{{ $labels.subject }} cannot be restored
          description: "`peer volume list` names the file. `peer backup create` takes a full backup."
      - alert: ShoalVolumeBackupLate
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeBackupLate"})
        labels: {severity: warning}
        annotations:
          summary: The backup of volume {{ $labels.namespace }}/{{ $labels.subject }} is more than 6 hours late
          description: "Check that the volume is available and the backup location is fast enough."
      - alert: ShoalVolumeNearlyFull
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeNearlyFull"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Volume {{ $labels.namespace }}/{{ $labels.subject }} is at least 90 % full
          description: "Delete files, or raise the claim's storage request."
      - alert: ShoalVolumePassphraseInvalid
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumePassphraseInvalid"})
        labels: {severity: critical}
        annotations:
          summary: The Secret of volume {{ $labels.namespace }}/{{ $labels.subject }} no longer unlocks it
          description: "The next mount will fail. Put the old passphrase back into the Secret."
      - alert: ShoalVolumeBackupFailed
        expr: max by (namespace, subject) (shoal_condition{name="ShoalVolumeBackupFailed"})
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The volume of {{ $labels.namespace }}/{{ $labels.subject }} could not be backed up
          description: "`peer volume list` says why."
