package diagnose

import (
	"cmp"
	"strings"

	"shoal/internal/rules/localvolume"
	"shoal/internal/rules/nodehealth"
	"shoal/peer/health/alerts"
)

// Sections of the manual, as TOPIC#ANCHOR, that the table below does not name.
const (
	allAlerts  = "monitoring#alerts"
	badGateway = "troubleshooting#502-bad-gateway"
	lostData   = "storage#if-the-data-is-lost"
)

// sections say how to fix the problems of each alert.
var sections = map[string]string{
	alerts.NoMajority:   "disaster-recovery",
	alerts.LastMajority: "high-availability",
	alerts.PeerLost:     "node-maintenance#remove-a-failed-node",
	alerts.DiskFills:    "disk-space#free-space-now",
	alerts.DiskFull:     "disk-space#free-space-now",
	alerts.DiskSlow:     "requirements#cpu-memory-and-disk",
	alerts.NodeFlapping: "requirements#network",
	alerts.BackupFailed: "backup-restore",
	alerts.BackupLate:   "backup-restore",
	alerts.OwnEnds:      "key-rotation#lifetimes",
	alerts.SiteEnds:     "tls#renewal-and-expiry",
	alerts.ClockOff:     "requirements#clocks",
	alerts.Folder:       "auto-deploy",
	alerts.CrashLoop:    "troubleshooting#pod-status",
	alerts.Undelivered:  "notifications#failed-deliveries",
	alerts.PeerProblem:  "troubleshooting#peer-status",

	alerts.NodeUnhealthy:       "monitoring#cluster",
	alerts.WorkloadUnavailable: "troubleshooting#pod-status",
	alerts.WorkloadDegraded:    "troubleshooting#pod-status",
	alerts.RolloutFailed:       "rollouts#automatic-rollback",
	alerts.ReleaseFailed:       "releases#states",
	alerts.JobFailed:           "troubleshooting#pod-status",
	alerts.ServiceUnavailable:  "troubleshooting#services-and-ingresses",
	alerts.RouteBroken:         "troubleshooting#services-and-ingresses",
	alerts.VolumeResizeFailed:  "replicated-volumes",
	alerts.ClaimUnbound:        "storage",
	alerts.ObjectStuck:         "monitoring#applications",
	alerts.DNSRecordStale:      "rented-servers#dns",
	alerts.DNSUpdateFailed:     "rented-servers#dns",
	alerts.Notice:              "troubleshooting#events",

	alerts.VolumeDegraded:     "replicated-volumes#failures-and-failover",
	alerts.VolumeUnavailable:  "replicated-volumes#recover-from-an-outdated-replica",
	alerts.VolumeDamaged:      "replicated-volumes#failures-and-failover",
	alerts.VolumeNotBackedUp:  "backup-restore",
	alerts.BackupUnchecked:    "backup-restore#what-the-cluster-checks",
	alerts.VolumeBackupBroken: "backup-restore#what-the-cluster-checks",
	alerts.VolumeBackupLate:   "backup-restore",
	alerts.VolumeNearlyFull:   "replicated-volumes#status-and-usage",
	alerts.VolumePassphrase:   "replicated-volumes#encryption",
}

// sectionOf returns the section of the manual for a problem.
func sectionOf(c alerts.Condition) string {
	switch {
	case c.Reason == localvolume.DataLost:
		return lostData
	case nodehealth.Cause(c.Reason).Symptom() != "":
		return "node-health"
	case strings.HasPrefix(c.Reason, "Backend"): // the reasons of backendFaults
		return badGateway
	}
	return cmp.Or(sections[c.Alert], allAlerts)
}
