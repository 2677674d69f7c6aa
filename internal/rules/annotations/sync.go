package annotations

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Sync is a JSON list of [SyncRule]. The node applies the rules once, before the pod's first container starts.
const Sync = "shoal.io/sync"

// SyncEntry is the file or directory of a source volume that a [SyncRule] copies.
const SyncEntry = "content"

// Reasons of the events about a pod that report the result of [Sync].
const (
	// SyncConflict names the files that changed in both the source and the volume. The volume's versions stay.
	SyncConflict = "SyncConflict"
	// SyncRemoved names the files that were deleted from the volume because they left the source.
	SyncRemoved = "SyncRemoved"
)

// MaxSyncRules bounds the work that one pod causes.
const MaxSyncRules = 256

// SyncRule merges the changes of a source into a path of a claim or an emptyDir, and keeps what containers have written there.
type SyncRule struct {
	Volume string `json:"volume"`
	// Path is relative to the root of Volume.
	Path string `json:"path"`
	// From is an image or Secret volume with the entry SyncEntry. Without it, the rule only creates the directory Path.
	From string `json:"from,omitempty"`
	// Owner replaces the owner and mode of the source's top entry.
	Owner *Owner `json:"owner,omitempty"`
}

// Owner is the owner and the permission bits of a file.
type Owner struct {
	UID  uint32 `json:"uid"`
	GID  uint32 `json:"gid"`
	Mode uint32 `json:"mode"`
}

// SyncRules reads [Sync] of a pod or a pod template. It returns no rule if any is invalid: a container must not start on a part of its files.
func SyncRules(annotations map[string]string, spec *corev1.PodSpec) ([]SyncRule, error) {
	value, set := annotations[Sync]
	if !set {
		return nil, nil
	}
	var rules []SyncRule
	if err := json.Unmarshal([]byte(value), &rules); err != nil {
		return nil, fmt.Errorf("%s: %w", Sync, err)
	}
	if len(rules) > MaxSyncRules {
		return nil, fmt.Errorf("%s: %d rules are more than %d", Sync, len(rules), MaxSyncRules)
	}
	for _, rule := range rules {
		isSource := func(v corev1.Volume) bool { return v.Name == rule.From && (v.Image != nil || v.Secret != nil) }
		switch {
		case !Seedable(spec, rule.Volume):
			return nil, fmt.Errorf("%s: the pod has no writable claim or emptyDir named %q", Sync, rule.Volume)
		case !fs.ValidPath(rule.Path) || rule.Path == ".":
			return nil, fmt.Errorf("%s: %q is not a path below the volume's root", Sync, rule.Path)
		case rule.From != "" && !slices.ContainsFunc(spec.Volumes, isSource):
			return nil, fmt.Errorf("%s: the pod has no image or Secret volume named %q", Sync, rule.From)
		}
	}
	return rules, nil
}

// FormatSyncRules returns the value of [Sync].
func FormatSyncRules(rules []SyncRule) string {
	text, _ := json.Marshal(rules) // strings and numbers
	return string(text)
}

// CheckSync says why [Sync] will keep the pod's containers from starting, or has no effect.
func CheckSync(object runtime.Object) error {
	w, ok := workloadOf(object)
	if !ok {
		return nil
	}
	_, err := SyncRules(w.pod.Annotations, w.spec)
	return errors.Join(err, w.misplaced(Sync))
}
