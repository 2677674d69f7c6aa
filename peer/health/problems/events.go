package problems

// Events are the reasons of all warnings that peers write as events, by what they are about. Those of upstream's controllers are Kubernetes' own.
// A test looks for reasons in the source that are not here, and another one for those that docs/troubleshooting.md does not have.
var Events = map[string][]string{
	"hosts and the cluster": {
		"BackupFailed", "EvictionsHeldBack", "FolderFailed", "ForeignNetwork", "HostNetworkRestored", "LabelsIgnored", "NotRead",
	},
	"from outside to pods": {
		"AddressConflict", "AnnotationIgnored", "BackendNotFound", "CanaryAlone", "CertificateFailed", "CertificateMismatch", "CertificateNotFound",
		"GatewayOverloaded", "LoginFailed", "PageClosed", "PasswordNotRead", "Conflict", "NotServed", "ParentNotFound", "PortUnavailable",
		"RequestedAddressNotAssigned", "SyncLoadBalancerFailed", "UnsupportedBackend",
	},
	"pods that do not start": {
		"BackOff", "ErrImageNeverPull", "Failed", "FailedCreate", "FailedCreatePodSandBox", "FailedMount", "FailedPrepareDynamicResources",
		"FailedScheduling", "FailedRebalance",
		"FailedToRetrieveImageCredentials", "FailedToRetrieveImagePullSecret", "HostPortUnavailable", "InspectFailed", "NodeAffinity", "NodePorts",
		"NodeShutdown", "OutOf", "PodOSNotSupported", "ProvisioningFailed",
		"StartStuck", "SysctlForbidden", "TaintToleration",
	},
	"pods that run": {
		"Evicted", "EvictionPostponed", "FailedKillPod", "FailedPostStartHook", "FailedPreStopHook", "Frozen", "ProbeWarning", "Resize",
		"ResizeDeferred", "ResizeError", "ResizeInfeasible", "SyncConflict", "SyncDiscarded", "SyncPostponed", "Terminated", "UlimitLowered",
		"Unhealthy", "VolumeResizeFailed", "DeviceIgnored", "MTURestored", "NotListening", "PausedForDiskSpace", "ProcessOOMKilled",
		"VolumeHidden",
	},
	"undo":               {"KeptVolumeOverBudget"},
	"releases":           {"ReleaseFailed", "RollbackFailed"},
	"replicated volumes": {"ParameterIgnored", "VolumeDamaged", "VolumeDataLost", "VolumeDegraded", "VolumeLost", "VolumeModifyFailed", "VolumeUnavailable"},
	"workloads": {
		"BackoffLimitExceeded", "DeadlineExceeded", "FailedDaemonPod", "FailedIndexes", "FailedSync", "InvalidSchedule", "MaxFailedIndexesExceeded",
		"InvalidAnnotation", "MissSchedule", "ReloadFailed", "RolloutFailed",
		"PersistentConflict", "PodFailurePolicy", "SelectingAll", "TooManyMissedTimes", "TooManySucceededPods", "UnknownCompletionMode", "UnknownTimeZone",
		"UnparseableSchedule",
	},
	"Services and policies": {
		"InvalidIPAddress", "PortNotFound", "TargetPortNotFound", "TooManyAddressesToMirror", "TopologyAwareHintsDisabled",
	},
}
