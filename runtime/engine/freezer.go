package engine

import "time"

// Freezer fences pods with an identity reversibly, on behalf of the node lease. A pod can also be frozen for other reasons, such as a volume lease;
// it runs when no reason is left. Freezes outlive the caller. All methods are idempotent, and ignore a pod without a sandbox.
type Freezer interface {
	// SetFreezable says whether the watchdog freezes the pod when the node lease expires. By default it kills the pod.
	SetFreezable(podUID string, freezable bool) error
	// Freeze stops all processes of the pod, including those that start later, and returns since when the pod is frozen.
	Freeze(podUID string) (since time.Time, err error)
	// Thaw undoes Freeze. It returns ErrUnavailable while the node lease is expired.
	Thaw(podUID string) error
	// KillPod sends SIGKILL to all processes of the pod, and only then undoes Freeze.
	KillPod(podUID string) error
	// Frozen lists the frozen pods, once for each reason, whichever process froze them.
	Frozen() []Frozen
}

// Frozen is one reason for which one pod is frozen.
type Frozen struct {
	PodUID string
	Reason string // FrozenByNodeLease, "volume-lease" or FrozenByBackup
	Since  time.Time
}

// FrozenByNodeLease is the reason of Freezer.Freeze and of the watchdog.
const FrozenByNodeLease = "node-lease"

// FrozenByBackup is the reason while a local volume is captured.
const FrozenByBackup = "backup"
