// Package history records and checks the operations of a store's clients: pure consistency checkers over concurrent reads, writes and watches.
//
// It knows neither raft nor Kubernetes, only keys, values and revisions, so the same checkers serve real processes (e2e/robustness) and simulations.
// The checkers and their guarantees:
//
//	linearizable   every object's linearizable reads and its writes have one order that agrees with real time (porcupine)
//	ordered, unique, reliable, atomic, resumable, bookmarkable
//	               etcd's guarantees for watches (https://etcd.io/docs/v3.6/learning/api_guarantees/)
//	reads          reads at other consistencies, and lists, show a state that existed, and none older than requested
//	monotonic      no client sees a revision decrease, whichever peer it uses
//	durable        every acknowledged write is in the final state
package history

import "time"

// Kind is what an operation does.
type Kind string

// The kinds of operations. An update or a deletion with a Precondition is conditional.
const (
	Get    Kind = "get"
	List   Kind = "list"
	Create Kind = "create"
	Update Kind = "update"
	Delete Kind = "delete"
)

// Consistency is the consistency level that a read requested.
type Consistency string

const (
	// Linearizable reads show every write that was acknowledged before they began: resourceVersion "".
	Linearizable Consistency = ""
	// Any reads show some state that existed: resourceVersion "0".
	Any Consistency = "any"
	// NotOlder reads show a state at Revision or later.
	NotOlder Consistency = "not-older"
	// Exact reads show the state at Revision.
	Exact Consistency = "exact"
)

// Outcome is what a client knows after an operation.
type Outcome string

const (
	// OK means that the operation was acknowledged.
	OK Outcome = "ok"
	// Failed means that the operation was rejected and had no effect; Failure gives the reason.
	Failed Outcome = "failed"
	// Unknown means that a write may have taken effect, may still do so, or never will. For a read it means that there was no response.
	Unknown Outcome = "unknown"
)

// Failure is the reason why an operation had no effect, classified by what it reveals about the store's state.
type Failure string

const (
	// Exists means that the object to create already existed.
	Exists Failure = "exists"
	// Absent means that the object to change did not exist.
	Absent Failure = "absent"
	// Conflict means that the precondition did not hold.
	Conflict Failure = "conflict"
	// Expired means that the requested revision was compacted.
	Expired Failure = "expired"
	// Refused reveals nothing about the state: no quorum, no connection, or too many requests.
	Refused Failure = "refused"
)

// Object is one version of an object.
type Object struct {
	Key string `json:"key"`
	// UID distinguishes an object from a later one with the same key. It may be empty if the store has no UIDs.
	UID   string `json:"uid,omitempty"`
	Value string `json:"value"`
	// Revision is the revision of the object's last change.
	Revision int64 `json:"revision"`
}

// Operation is a client's request and its response.
type Operation struct {
	ID     int    `json:"id"`
	Client int    `json:"client"`
	Peer   string `json:"peer,omitempty"` // the peer that got the request
	Kind   Kind   `json:"kind"`
	// Key is the object's key or, for a list, the prefix of the listed keys.
	Key string `json:"key"`
	// Invoke and Return are times since the recording began, on one clock.
	Invoke time.Duration `json:"invoke"`
	Return time.Duration `json:"return"`

	// Consistency and Revision are what a read requested.
	Consistency Consistency `json:"consistency,omitempty"`
	Revision    int64       `json:"revision,omitempty"`
	// Precondition is the revision that a conditional write requires, or 0.
	Precondition int64 `json:"precondition,omitempty"`
	// Value is what a create or update writes. Each write in a history has a unique value.
	Value string `json:"value,omitempty"`
	// Final marks the reads at the very end, after all faults and all other operations.
	Final bool `json:"final,omitempty"`

	Outcome Outcome `json:"outcome"`
	Failure Failure `json:"failure,omitempty"`
	Error   string  `json:"error,omitempty"`
	// Object is the result of a create, an update or a get; nil if the get found nothing.
	Object *Object `json:"object,omitempty"`
	// Deleted is the UID of the deleted object, if the store returned it.
	Deleted string `json:"deleted,omitempty"`
	// Items and ListRevision are the response to a list.
	Items        []Object `json:"items,omitempty"`
	ListRevision int64    `json:"listRevision,omitempty"`
}

func (o *Operation) writes() bool { return o.Kind == Create || o.Kind == Update || o.Kind == Delete }

// EventKind is the kind of a watch's event.
type EventKind string

const (
	// Initial is an object that existed when a watch with initial state began.
	Initial EventKind = "initial"
	// InitialEnd ends the initial state and carries its revision.
	InitialEnd EventKind = "initial-end"
	// Added is a creation. For Added, Modified and Deleted, Object.Revision is the revision of the change.
	Added EventKind = "added"
	// Modified is an update of an existing object.
	Modified EventKind = "modified"
	// Deleted is a deletion; its Value is not compared.
	Deleted EventKind = "deleted"
	// Bookmark means that every change up to its revision was delivered.
	Bookmark EventKind = "bookmark"
	// Error ends a watch; Event.Error gives the reason.
	Error EventKind = "error"
)

// Event is something that a watch delivered.
type Event struct {
	Kind   EventKind     `json:"kind"`
	At     time.Duration `json:"at"`
	Object Object        `json:"object,omitzero"`
	Error  string        `json:"error,omitempty"`
}

func (e *Event) change() bool { return e.Kind == Added || e.Kind == Modified || e.Kind == Deleted }

// Watch is one watch from its opening to its end.
type Watch struct {
	ID     int    `json:"id"`
	Client int    `json:"client"`
	Peer   string `json:"peer,omitempty"`
	// Key is the prefix of the watched keys.
	Key string `json:"key"`
	// After is the revision after which changes were requested. 0 requests the current objects first, and then their changes.
	After int64 `json:"after"`
	// Invoke is the time of the request, Opened that of the response (0 if there was none), and Closed that of the watch's end.
	Invoke time.Duration `json:"invoke"`
	Opened time.Duration `json:"opened,omitempty"`
	Closed time.Duration `json:"closed,omitempty"`
	// Failure is Expired if the watch ended because After or a later revision was compacted.
	Failure Failure `json:"failure,omitempty"`
	Error   string  `json:"error,omitempty"`
	Events  []Event `json:"events,omitempty"`
}

// Fault is a fault that was injected into the cluster.
type Fault struct {
	Kind  string        `json:"kind"`
	What  string        `json:"what"` // a description, with the affected peers
	Peers []string      `json:"peers,omitempty"`
	Begin time.Duration `json:"begin"`
	End   time.Duration `json:"end"`
	// Minority means that every shard keeps a quorum that clients can reach.
	Minority bool `json:"minority,omitempty"`
}

// Meta describes the origin of a history.
type Meta struct {
	Seed int64 `json:"seed"`
	// Note is free text that helps to reproduce the run.
	Note string `json:"note,omitempty"`
	// Began is the wall time at which the recording started.
	Began time.Time `json:"began,omitzero"`
}

// History is a recording. The checkers do not change it.
type History struct {
	Meta       Meta
	Operations []Operation
	Watches    []Watch
	Faults     []Fault
	// Transactions lists the revisions of each known transaction, in ascending order.
	Transactions [][]int64
}
