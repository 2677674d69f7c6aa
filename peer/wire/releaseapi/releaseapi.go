// Package releaseapi has the requests and responses of the API group release.shoal.io. It builds on every operating system.
//
// A release is a named set of manifests in one namespace. Each commit creates a revision of it:
//
//	POST /apis/release.shoal.io/v1/namespaces/NS/releases/NAME[?dryRun=All]   Request → Result
//	GET  /apis/release.shoal.io/v1/namespaces/NS/releases/NAME[?revision=N]   Release
//	GET  /apis/release.shoal.io/v1/namespaces/NS/releases/NAME?storage=true   Storage
//	GET  /apis/release.shoal.io/v1/namespaces/NS/releases/NAME?cluster=true   Cluster
//	GET  /apis/release.shoal.io/v1/namespaces/NS/releases/NAME?variables=true Variables
//	GET  /apis/release.shoal.io/v1/namespaces/NS/releases[?changes=NAME]      List
//	POST /apis/release.shoal.io/v1/namespaces/NS/undos[?dryRun=All]           UndoRequest → Result
//
// Errors are Kubernetes Status objects. A refused request has the code 422, or 403 if only permissions are missing, and one cause per problem.
package releaseapi

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	batchv1 "k8s.io/api/batch/v1"

	"shoal/internal/rules/cronjobs"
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

// ControllerName is the author of rollbacks and of pruning in the history.
const ControllerName = "system:shoal:releases"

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

// ClaimSourceAnnotation says what the claim of a Compose project stores.
const ClaimSourceAnnotation = "compose.shoal.io/source"

// IsVolumeSource reports whether a value of ClaimSourceAnnotation is that of a named or an anonymous volume, or of a claim from a manifest.
// Other claims stand for directories of the user, which Docker never deletes.
func IsVolumeSource(source string) bool {
	return source == "" || strings.HasPrefix(source, "volume ") || strings.HasPrefix(source, "service ")
}

// VolumeName returns what the Compose file calls a claim with a value of ClaimSourceAnnotation: "./uploads", "rows" or "/data of db".
func VolumeName(claim, source string) string {
	kind, name, _ := strings.Cut(source, " ")
	if service, target, anonymous := strings.Cut(name, " at "); kind == "service" && anonymous {
		return target + " of " + service
	}
	return cmp.Or(name, claim)
}

// Marks of `peer compose`.
const (
	// StoppedAnnotation is "true" on a workload that `peer stop` has stopped. Such a Deployment has no replicas, and such a DaemonSet has the
	// same key in its node selector. A new revision starts the workload again, but a rollback and an undo do not.
	StoppedAnnotation = "shoal.io/stopped"
	// ReplicasAnnotation has the number of replicas on a Deployment whose manifest is stopped, and so has none.
	ReplicasAnnotation = "compose.shoal.io/replicas"
	// OneOffPrefix begins the names of the objects of `peer compose` that no release owns: those of one-off pods, and the pins of images.
	OneOffPrefix = "shoal.run."
)

// StopPatch returns the merge patch that sets or removes the marks of StoppedAnnotation. replicas does not apply to a DaemonSet.
func StopPatch(isDaemonSet, stopped bool, replicas int32) []byte {
	mark := fmt.Sprintf(`{%q:null}`, StoppedAnnotation)
	if stopped {
		mark = fmt.Sprintf(`{%q:"true"}`, StoppedAnnotation)
	}
	if isDaemonSet {
		return fmt.Appendf(nil, `{"metadata":{"annotations":%s},"spec":{"template":{"spec":{"nodeSelector":%[1]s}}}}`, mark)
	}
	return fmt.Appendf(nil, `{"metadata":{"annotations":%s},"spec":{"replicas":%d}}`, mark, replicas)
}

// SuspendPatch is StopPatch for the CronJob of a scheduled service. interrupted are the runs that the caller deletes next; the last one starts
// again when the schedule is resumed.
func SuspendPatch(stopped bool, interrupted ...*batchv1.Job) []byte {
	if !stopped {
		return fmt.Appendf(nil, `{"metadata":{"annotations":{%q:null}},"spec":{"suspend":false}}`, StoppedAnnotation)
	}
	marks := fmt.Sprintf(`%q:"true"`, StoppedAnnotation)
	if len(interrupted) > 0 {
		last := slices.MaxFunc(interrupted, func(a, b *batchv1.Job) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
		marks += fmt.Sprintf(`,%q:%q`, cronjobs.InterruptedAnnotation, cronjobs.FormatMark(last.CreationTimestamp.Time))
	}
	return fmt.Appendf(nil, `{"metadata":{"annotations":{%s}},"spec":{"suspend":true}}`, marks)
}

// DefaultTimeout is how long workloads have to become ready, unless the request sets a timeout.
const DefaultTimeout = 10 * time.Minute

// StopMargin is how long after its grace period a pod may still exist. A pod on a dead node stays longer.
const StopMargin = 20 * time.Second

// Manifest is one object as JSON.
type Manifest struct {
	// Source locates the object in messages, such as "app.yaml:12" or "service web". It may be empty.
	Source string          `json:"source,omitempty"`
	Object json.RawMessage `json:"object"`
}

// Request asks for a new revision. It sets either Manifests, Remove or Variables.
type Request struct {
	// Manifests are objects of the release's namespace. The Namespace itself and CustomResourceDefinitions may be among them; those are applied
	// before the transaction and are never pruned or rolled back. A missing namespace is created even without a manifest.
	Manifests []Manifest `json:"manifests,omitempty"`
	// Untouched are objects whose manifests are as the release last applied them. If they exist, they stay as they are, also if they were
	// stopped or edited since.
	Untouched []Ref `json:"untouched,omitempty"`
	// Remove deletes the objects of the release, except for PersistentVolumeClaims. RemoveClaims also deletes the history, and the
	// claims of the last manifests that are not bind mounts.
	Remove       bool `json:"remove,omitempty"`
	RemoveClaims bool `json:"removeClaims,omitempty"`
	// RemoveAllClaims extends RemoveClaims to all claims that the release ever had, and DeclaredClaims to some of those. KeepClaims names exceptions.
	RemoveAllClaims bool     `json:"removeAllClaims,omitempty"`
	DeclaredClaims  []string `json:"declaredClaims,omitempty"`
	KeepClaims      []string `json:"keepClaims,omitempty"`

	// Variables changes the stored variables, instead of sending manifests.
	Variables *VariablesRequest `json:"variables,omitempty"`

	// NoRollback leaves a failed revision in place. NoRollbackFor leaves only these workloads in place.
	NoRollback    bool  `json:"noRollback,omitempty"`
	NoRollbackFor []Ref `json:"noRollbackFor,omitempty"`
	// TimeoutSeconds replaces DefaultTimeout if it is positive.
	TimeoutSeconds int `json:"timeoutSeconds,omitempty"`

	// Base is Result.Base of the plan. The commit fails with 409 if another revision was committed since, or if it would do anything that
	// the plan did not show. A dry run ignores Base.
	Base string `json:"base,omitempty"`
	// ID makes a commit idempotent: a repeated request returns the revision that the first request created.
	ID string `json:"id,omitempty"`
}

// ReasonJobRunning is the reason of the conflict for a commit that would interrupt a running Job of the release. The same request succeeds once
// the Job has ended, or with InterruptParameter set to "true".
const (
	ReasonJobRunning   = "JobRunning"
	InterruptParameter = "interruptJobs"
)

// AllowEmptyParameter lets an undo put workloads on claims that lack their former data, if it is "true". A plan says in Result.EmptyClaims
// whether its commit needs that.
const AllowEmptyParameter = "allowEmpty"

// LevelParameter has the protocol level of the client that sends a POST. Manifests and removals are refused without it.
const LevelParameter = "level"

// OriginParameter is the query parameter that carries the Origin of a Request, as JSON. Without it, a revision has the origin of the previous
// one.
const OriginParameter = "origin"

// Origin says where the files of a revision came from. The cluster only stores it; clients compare it.
type Origin struct {
	// Repositories are the Git remotes as HOST/PATH, without user and password. Path is the project's directory in the repository.
	Repositories []string `json:"repositories,omitempty"`
	Path         string   `json:"path,omitempty"`
	// Directory is the project's directory on the sender's machine.
	Directory string `json:"directory,omitempty"`
}

// UndoRequest asks to revert something in a namespace.
type UndoRequest struct {
	// Namespace restores the deleted namespace. Release names the release that returns to its previous good revision. With neither, the server
	// chooses the caller's last release or change in the namespace.
	Namespace bool   `json:"namespace,omitempty"`
	Release   string `json:"release,omitempty"`
	// ToRevision, if positive, is the good revision to return to. Release may be empty then, if the namespace has only one.
	ToRevision int `json:"toRevision,omitempty"`
	// Change is the revision of one change in the history, by any user. For a change that a release made, the release returns to the good
	// revision before that change.
	Change string `json:"change,omitempty"`
	// Merge lets Namespace restore into a namespace that was created again by something other than an undo.
	Merge bool `json:"merge,omitempty"`
	// DeletedAt makes Namespace undo the deletion that began in this second, instead of the last one.
	DeletedAt time.Time `json:"deletedAt,omitzero"`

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
	// Keep is for an object that is no longer in the manifests: a PersistentVolumeClaim, a Secret or ConfigMap that a ReplicaSet names, or an
	// object that now belongs to somebody else.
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
	// Reason says why an object is kept, or why a workload starts, or stops before the revision is ready.
	Reason string `json:"reason,omitempty"`
	// Images are those that the object did not name before. They are set only in Release.Changes.
	Images []string `json:"images,omitempty"`

	// The remaining fields are set for the objects of a Compose project, in plans and in Release.Changes.

	// Subject names a workload or a claim as the Compose file does, such as "service web" or "volume ./uploads".
	Subject string `json:"subject,omitempty"`
	// Details say what Fields say, in the terms of the Compose file: "web: ./site/index.html changed".
	Details []string `json:"details,omitempty"`
	// Generated marks an object that only supports a service, and whose change follows from another one.
	Generated bool `json:"generated,omitempty"`
}

// Result is the plan of a dry run, or what a commit did.
type Result struct {
	// Summary says what an undo reverts.
	Summary string `json:"summary,omitempty"`
	// Base identifies the state that the plan was made from.
	Base     string   `json:"base"`
	Changes  []Change `json:"changes"`
	Warnings []string `json:"warnings,omitempty"`
	// EmptyClaims are the names of the claims to which an undo cannot give their data back.
	EmptyClaims []string `json:"emptyClaims,omitempty"`
	// Unrestored counts the objects of a deleted namespace that the API refuses. Warnings have the causes.
	Unrestored int `json:"unrestored,omitempty"`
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
	// Good: all workloads became ready, and objects that left the manifests were pruned. If there is a Message, it names unchanged workloads
	// that were not ready before the revision and still are not.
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
	// Advice is the diagnosis of Pod with the key to change, if the workload is a Compose service.
	Advice string `json:"advice,omitempty"`
}

// Release is one revision of a release.
type Release struct {
	Namespace string    `json:"namespace"`
	Name      string    `json:"name"`
	Revision  int       `json:"revision"`
	Sender    string    `json:"sender"`
	Committed time.Time `json:"committed"`
	Objects   []Ref     `json:"objects,omitempty"`
	// Commit is set if the revision was deployed from a Git checkout, or returns to such a revision.
	Commit *GitCommit `json:"commit,omitempty"`
	// Origin is returned for the latest revision, unless the release has left nothing behind.
	Origin *Origin `json:"origin,omitempty"`
	// Manifests are returned for ?current=true, which selects the revision that is applied now. Objects that the reader may not get are omitted.
	Manifests []json.RawMessage `json:"manifests,omitempty"`
	// Changes are returned for ?changes=NAME, which lists only that release. They compare the manifests with those that were applied before.
	// Compared is false if the record of those has expired.
	Changes  []Change `json:"changes,omitempty"`
	Compared bool     `json:"compared,omitempty"`

	State State `json:"state"`
	// Message explains the state, for example why there was no rollback.
	Message string   `json:"message,omitempty"`
	Failure *Failure `json:"failure,omitempty"`
	// RollbackTo is the revision that a failure returns to; 0 if there is none.
	RollbackTo int `json:"rollbackTo,omitempty"`
	// Waiting has a line for each workload that is not ready, while the state is not final, and in a plan that is UpToDate. After a
	// removal it names the pods and claims that are not gone yet.
	Waiting []string `json:"waiting,omitempty"`
	// Serving names the changed workloads that have a ready new pod, such as "deployment/web", while the state is Progressing. The revision
	// may still fail.
	Serving []string `json:"serving,omitempty"`
	// Warnings name objects that could not be pruned or rolled back.
	Warnings []string `json:"warnings,omitempty"`
}

// List has the recorded revisions of all releases in a namespace, by name and then oldest first.
type List struct {
	Items []Release `json:"items"`
}
