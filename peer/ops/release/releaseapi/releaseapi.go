// Package releaseapi has the requests and responses of the API group release.shoal.io. It builds on every operating system.
//
// A release is a named set of manifests in one namespace. Each commit creates a revision of it:
//
//	POST /apis/release.shoal.io/v1/namespaces/NS/releases/NAME[?dryRun=All]   Request → Result
//	GET  /apis/release.shoal.io/v1/namespaces/NS/releases/NAME[?revision=N]   Release
//	GET  /apis/release.shoal.io/v1/namespaces/NS/releases                     List
//	POST /apis/release.shoal.io/v1/namespaces/NS/undos[?dryRun=All]           UndoRequest → Result
//
// Errors are Kubernetes Status objects. A refused request has the code 422, or 403 if only permissions are missing, and one cause per problem.
package releaseapi

import (
	"encoding/json"
	"strings"
	"time"
)

// The API group and its resources.
const (
	Group    = "release.shoal.io"
	Version  = "v1"
	Prefix   = "/apis/" + Group + "/" + Version
	Releases = "releases"
	Undos    = "undos"
)

// FieldManager owns the fields that releases apply.
const FieldManager = "shoal-release"

// Each revision is recorded in a Secret of the release's namespace.
const (
	// RecordType is the type of these Secrets.
	RecordType = "shoal.io/release"
	// NameLabel has the name of the release.
	NameLabel = "shoal.io/release"
	// StateLabel has the State of the revision.
	StateLabel = "shoal.io/release-state"
	// ImagesAnnotation lists the images that the revision's manifests name, separated by commas.
	ImagesAnnotation = "shoal.io/release-images"
)

// DefaultTimeout is how long workloads have to become ready, unless the request sets a timeout.
const DefaultTimeout = 10 * time.Minute

// Manifest is one object as JSON.
type Manifest struct {
	// Source locates the object in messages, such as "app.yaml:12" or "service web". It may be empty.
	Source string          `json:"source,omitempty"`
	Object json.RawMessage `json:"object"`
}

// Request asks for a new revision. It sets either Manifests or Remove.
type Request struct {
	// Manifests are objects of the release's namespace. The Namespace itself and CustomResourceDefinitions may be among them; those are applied
	// before the transaction and are never pruned or rolled back. A missing namespace is created even without a manifest.
	Manifests []Manifest `json:"manifests,omitempty"`
	// Remove deletes the objects of the release, except for PersistentVolumeClaims. RemoveClaims deletes the claims and the history too.
	Remove       bool `json:"remove,omitempty"`
	RemoveClaims bool `json:"removeClaims,omitempty"`

	// NoRollback leaves a failed revision in place.
	NoRollback bool `json:"noRollback,omitempty"`
	// TimeoutSeconds replaces DefaultTimeout if it is positive.
	TimeoutSeconds int `json:"timeoutSeconds,omitempty"`

	// Base is Result.Base of the plan. The commit fails with 409 if another revision was committed since. A dry run ignores Base.
	Base string `json:"base,omitempty"`
	// ID makes a commit idempotent: a repeated request returns the revision that the first request created.
	ID string `json:"id,omitempty"`
}

// UndoRequest asks to revert something in a namespace.
type UndoRequest struct {
	// Namespace restores the deleted namespace. Release names the release that returns to its previous good revision. With neither, the server
	// chooses the caller's last release or change in the namespace.
	Namespace bool   `json:"namespace,omitempty"`
	Release   string `json:"release,omitempty"`
	// ToRevision, if positive, is the good revision to return to. Release may be empty then, if the namespace has only one.
	ToRevision int `json:"toRevision,omitempty"`

	// Base and ID are as in Request.
	Base string `json:"base,omitempty"`
	ID   string `json:"id,omitempty"`
}

// Ref names an object in the release's namespace.
type Ref struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Name       string `json:"name"`
}

// String is the form that kubectl accepts, such as "deployment/web".
func (r Ref) String() string { return strings.ToLower(r.Kind) + "/" + r.Name }

// Action is what a revision does with an object.
type Action string

// The actions.
const (
	Create    Action = "create"
	Update    Action = "update"
	Unchanged Action = "unchanged"
	// Replace deletes a finished Job and creates it again.
	Replace Action = "replace"
	// Delete happens in the transaction; Prune happens when the revision is good.
	Delete Action = "delete"
	Prune  Action = "prune"
	// Keep is for a PersistentVolumeClaim that is no longer in the manifests.
	Keep Action = "keep"
)

// Change is one line of a plan.
type Change struct {
	Ref
	Action Action `json:"action"`
	// Fields are the paths that an update changes, such as "spec.template.spec.containers[web].image" or "data.PASSWORD". Values are never included.
	Fields []string `json:"fields,omitempty"`
	// Restarts is set if the workload's pods are replaced, and Downtime if the old pods stop before new ones are ready.
	Restarts bool `json:"restarts,omitempty"`
	Downtime bool `json:"downtime,omitempty"`
	// NotAtomic is set for cluster-scoped objects, which are written outside the transaction.
	NotAtomic bool `json:"notAtomic,omitempty"`
}

// Result is the plan of a dry run, or what a commit did.
type Result struct {
	// Summary says what an undo reverts.
	Summary string `json:"summary,omitempty"`
	// Base identifies the state that the plan was made from.
	Base     string   `json:"base"`
	Changes  []Change `json:"changes"`
	Warnings []string `json:"warnings,omitempty"`
	// UpToDate is set if there is nothing to write, not even a record. Release is the current revision then, which may still be Progressing.
	UpToDate bool `json:"upToDate,omitempty"`
	// Release is the committed revision. It is nil in other plans, and after an undo that concerns no release.
	Release *Release `json:"release,omitempty"`
}

// State is the progress of a revision.
type State string

// The states. All but Progressing and RollingBack are final.
const (
	// Progressing: committed, and the workloads are not ready yet.
	Progressing State = "Progressing"
	// Good: all workloads became ready, and objects that left the manifests were pruned.
	Good State = "Good"
	// Failed: a workload failed, and the revision stays in place, because there is no good revision or because of NoRollback.
	Failed State = "Failed"
	// RollingBack: a workload failed, the last good revision was applied again, and its workloads are not ready yet.
	RollingBack State = "RollingBack"
	// RolledBack: the workloads of the last good revision are ready again.
	RolledBack State = "RolledBack"
	// RollbackFailed: the rollback was refused, or its workloads failed too.
	RollbackFailed State = "RollbackFailed"
	// Superseded: another revision was committed before this one was ready.
	Superseded State = "Superseded"
	// Removed: the revision deleted the release's objects.
	Removed State = "Removed"
)

// Final reports whether the cluster has finished with a revision in this state.
func (s State) Final() bool { return s != Progressing && s != RollingBack }

// Failure is why a revision failed.
type Failure struct {
	Workload Ref    `json:"workload"`
	Message  string `json:"message"`
	// Pod and Container are set if one container is the cause. Log has its last lines, if both the sender and the reader may read pod logs.
	Pod       string   `json:"pod,omitempty"`
	Container string   `json:"container,omitempty"`
	Log       []string `json:"log,omitempty"`
}

// Release is one revision of a release.
type Release struct {
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	Revision  int       `json:"revision"`
	Sender    string    `json:"sender"`
	Committed time.Time `json:"committed"`
	Objects   []Ref     `json:"objects,omitempty"`
	// Manifests are returned for ?current=true, which selects the revision that is applied now. Objects that the reader may not get are omitted.
	Manifests []json.RawMessage `json:"manifests,omitempty"`

	State State `json:"state"`
	// Message explains the state, for example why there was no rollback.
	Message string   `json:"message,omitempty"`
	Failure *Failure `json:"failure,omitempty"`
	// RollbackTo is the revision that a failure returns to; 0 if there is none.
	RollbackTo int `json:"rollbackTo,omitempty"`
	// Waiting has a line for each workload that is not ready, while the state is not final, and in a plan that is UpToDate.
	Waiting []string `json:"waiting,omitempty"`
	// Warnings name objects that could not be pruned or rolled back.
	Warnings []string `json:"warnings,omitempty"`
}

// List has the recorded revisions of all releases in a namespace, by name and then oldest first.
type List struct {
	Items []Release `json:"items"`
}
