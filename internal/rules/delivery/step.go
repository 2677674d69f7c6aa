// Package delivery orders the deliveries of local files to the claims of a Compose project, and decides which files they delete. It is pure.
//
// A claim's annotation has the last [Delivery] to each of its paths. A release that brings other files derives the next one from it, and gives the
// pods its [Step]. The node records the step's order in the volume, and from then on ignores the files of older pods.
package delivery

import (
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shoal/internal/rules/annotations"
)

// Annotations of a pod. Both extend [annotations.Sync].
const (
	// StepsAnnotation is a JSON object with the [Step] of each rule, by "VOLUME/PATH".
	StepsAnnotation = "compose.shoal.io/sync-order"
	// WritersAnnotation lists user IDs, separated by commas. With it, a delivered file that a program would reject as world-writable, such as
	// my.cnf, is writable only for WritersGroup, the group 0, these users and those of the image.
	WritersAnnotation = "compose.shoal.io/writers"
)

const (
	// WritersGroup is a supplemental group of the pods that have WritersAnnotation. Neither Debian nor systemd assigns this ID.
	WritersGroup = 61000
	// MaxWriters is the most users that a file's access control list names. On ext4, the list must fit into one block.
	MaxWriters = 400
	// SyncKept is the reason of the event that names files that left the source and stay in the volume.
	SyncKept = "SyncKept"
)

// Step says when a rule applies, and what it deletes. With the zero value, a rule applies until the path has had an ordered delivery, and
// deletes all files that left the source.
type Step struct {
	// Order grows with each delivery to a claim.
	Order int64 `json:"order,omitempty"`
	// Initial applies the rule only to a path that has had no delivery.
	Initial bool `json:"initial,omitempty"`
	// Revert is set for an undo and a rollback. They leave alone what containers have written or deleted, and start even on a full volume.
	Revert bool `json:"revert,omitempty"`
	// RevertTo is the order of the delivery to which they return, if it had one. They delete no file that the volume had by then.
	RevertTo int64 `json:"revertTo,omitempty"`
	// Delete applies only to files that left the source and that no container has changed. DeleteUnlessWritten also needs a path below which no
	// container has written any file.
	Delete              Names `json:"delete,omitempty"`
	DeleteUnlessWritten Names `json:"deleteUnlessWritten,omitempty"`
}

// Names are relative to a rule's path. One that ends in a slash stands for the files below a directory, and "./" for all.
type Names []string

const wholeTree = "./"

// Cover reports whether a file is among the names, or below one of them.
func (n Names) Cover(file string) bool {
	return slices.ContainsFunc(n, func(name string) bool { return covers(name, file) })
}

func covers(name, other string) bool {
	return name == other || name == wholeTree || strings.HasSuffix(name, "/") && strings.HasPrefix(other, name)
}

// Steps are the value of StepsAnnotation.
type Steps map[string]Step

func keyOf(rule annotations.SyncRule) string { return rule.Volume + "/" + rule.Path }

// Of returns the step of a rule.
func (s Steps) Of(rule annotations.SyncRule) Step { return s[keyOf(rule)] }

// ReadSteps reads StepsAnnotation of a pod or a pod template.
func ReadSteps(annotations map[string]string) (Steps, error) {
	steps := Steps{}
	if value := annotations[StepsAnnotation]; value != "" {
		if err := json.Unmarshal([]byte(value), &steps); err != nil {
			return nil, fmt.Errorf("%s: %w", StepsAnnotation, err)
		}
	}
	return steps, nil
}

// ReadWriters reads WritersAnnotation of a pod. The result is nil without the annotation.
func ReadWriters(annotations map[string]string) (users []uint32, err error) {
	value := annotations[WritersAnnotation]
	if value == "" {
		return nil, nil
	}
	for text := range strings.SplitSeq(value, ",") {
		id, err := strconv.ParseUint(text, 10, 31)
		if err != nil || len(users) == MaxWriters {
			return nil, fmt.Errorf("%s: write at most %d user IDs, separated by commas", WritersAnnotation, MaxWriters)
		}
		users = append(users, uint32(id))
	}
	return users, nil
}
