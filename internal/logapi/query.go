// Package logapi defines the log search API: its route, the query, and the stream of records that answers it. It compiles for every operating
// system.
//
// A client posts a Query as JSON to Path(namespace). The body, unlike the URL, stays out of the audit log. A refusal is a metav1.Status.
// Otherwise the response is 200, with one Record of JSON per line:
//
//  1. the matching lines, exits and gaps of all nodes, merged by time;
//  2. one Trailer per node;
//  3. End, or with Query.Follow one Checkpoint per node, then Following, then records in the order of their arrival.
//
// A stream that stops before End was cut. An empty record is a heartbeat. Clients ignore fields that they do not know.
//
// The receiving peer posts the same Query to NodePath of each node, whose stream has summaries, and ends with its Trailer.
package logapi

import (
	"errors"
	"fmt"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/validation"

	"shoal/internal/saferegexp"
)

// The routes.
const (
	Group    = "logs.shoal.io"
	Resource = "queries"
	Prefix   = "/apis/" + Group + "/v1/"
	// NodePath is part of the kubelet API.
	NodePath = "/logQueries"
	// ContentType is that of the response.
	ContentType = "application/x-ndjson"
)

// Path is the route for a namespace, or for all namespaces if namespace is empty.
func Path(namespace string) string {
	if namespace == "" {
		return Prefix + Resource
	}
	return Prefix + "namespaces/" + url.PathEscape(namespace) + "/" + Resource
}

// Command prints all that is left of the logs of a pod, which may be gone. container may be empty.
func Command(namespace, pod, container string) string {
	if container != "" {
		pod += " -c " + container
	}
	return "peer logs -n " + namespace + " pod/" + pod + " --tail all"
}

// Parameters is the query string of a request. It marks a followed query as a stream, which a peer that stops ends at once.
func (q *Query) Parameters() string {
	if q.Follow {
		return "?follow=true"
	}
	return ""
}

// The limits of a query.
const (
	MaxPattern = 1 << 10 // bytes of Query.Grep
	MaxTail    = 100_000 // lines
	MaxTargets = 200
	MaxQuery   = 4 << 20 // bytes of JSON, with the cursor
	MaxLine    = 1 << 20 // bytes; the rest of a longer line is dropped
)

// Kinds are the values of Target.Kind for the logs of containers. Those for access logs are RouteKinds and AnyRoute.
var Kinds = []string{"Pod", "Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController", "Job", "CronJob"}

// Target selects pods by their own name or by that of an owner. Without Kind it matches any kind, and the name of a Compose service.
type Target struct {
	Kind string `json:"kind,omitempty"`
	Name string `json:"name"`
	// Service is the label of the Compose service called Name, if that label differs from the name.
	Service string `json:"service,omitempty"`
}

// IsService reports whether the target names the Compose service with a label.
func (t Target) IsService(label string) bool {
	return t.Kind == "" && label != "" && (label == t.Name || label == t.Service)
}

// String is the form that the command line accepts.
func (t Target) String() string {
	if t.Kind == "" {
		return t.Name
	}
	return strings.ToLower(t.Kind) + "/" + t.Name
}

// Query selects log lines of existing and deleted pods. The zero value selects all lines.
type Query struct {
	// Targets are alternatives. One that names nothing is refused with 404.
	Targets []Target `json:"targets,omitempty"`
	// Selector is a label selector for the pods.
	Selector  string `json:"selector,omitempty"`
	Container string `json:"container,omitempty"`
	// Since and Until are inclusive.
	Since time.Time `json:"since,omitzero"`
	Until time.Time `json:"until,omitzero"`
	// Grep is a regular expression in RE2 syntax. With Literal it is plain text.
	Grep       string `json:"grep,omitempty"`
	Literal    bool   `json:"literal,omitempty"`
	IgnoreCase bool   `json:"ignoreCase,omitempty"`
	// Tail keeps only the last lines that match: in all, or with TailEach for each workload. Nil keeps all lines.
	Tail     *int `json:"tail,omitempty"`
	TailEach bool `json:"tailEach,omitempty"`
	// Exits adds a record for each container that has exited. A query with Grep has none.
	Exits bool `json:"exits,omitempty"`
	// LastFailure selects only the container that failed last: its code is not 0, and its pod was not being deleted. It implies Exits.
	LastFailure bool `json:"lastFailure,omitempty"`
	Follow      bool `json:"follow,omitempty"`
	// Cursor resumes a followed query, through any peer. The other fields must not change.
	Cursor *Cursor `json:"cursor,omitempty"`
	// Scope is set by the receiving peer for the nodes. A client's value is ignored.
	Scope *Scope `json:"scope,omitempty"`
}

// Scope is what a node may return.
type Scope struct {
	// All allows every namespace. Otherwise Namespaces maps the allowed names to their UIDs; an empty UID also allows predecessors of that name.
	All        bool              `json:"all,omitempty"`
	Namespaces map[string]string `json:"namespaces,omitempty"`
	// Pods, if not empty, are the only pod names that the user may read.
	Pods []string `json:"pods,omitempty"`
}

// Allows reports whether a pod is in the scope.
func (s *Scope) Allows(namespace, namespaceUID, pod string) bool {
	uid, listed := s.Namespaces[namespace]
	return (s.All || listed && (uid == "" || uid == namespaceUID)) && (len(s.Pods) == 0 || slices.Contains(s.Pods, pod))
}

// Validate returns an error for the user.
func (q *Query) Validate() error {
	switch {
	case q.Follow && !q.Until.IsZero():
		return errors.New("--until cannot be combined with --follow")
	case q.Follow && q.LastFailure:
		return errors.New("the last failure cannot be followed")
	case !q.Until.IsZero() && q.Until.Before(q.Since):
		return errors.New("--until is before --since")
	case q.Tail != nil && (*q.Tail < 0 || *q.Tail > MaxTail):
		return fmt.Errorf("--tail %d: use 0 to %d lines, or all", *q.Tail, MaxTail)
	case q.Cursor != nil && !q.Follow:
		return errors.New("a cursor resumes only a followed query")
	case q.Cursor != nil && (q.Cursor.Since.IsZero() || slices.Contains(slices.Collect(maps.Values(q.Cursor.Nodes)), nil)):
		return errors.New("the cursor is incomplete")
	case len(q.Targets) > MaxTargets:
		return fmt.Errorf("a query may have at most %d names", MaxTargets)
	case q.Container != "" && len(validation.IsDNS1123Label(q.Container)) > 0:
		return fmt.Errorf("%.100q is not a valid container name", q.Container)
	}
	if err := q.validateAccess(); err != nil {
		return err
	}
	for _, target := range q.Targets {
		if target.Kind != "" && !slices.Contains(Kinds, target.Kind) && !target.IsRoute() {
			return fmt.Errorf("the kind %.100q has no logs: use one of %s", target.Kind, strings.Join(slices.Concat(Kinds, RouteKinds), ", "))
		}
		if len(validation.IsDNS1123Subdomain(target.Name)) > 0 && target != (Target{Kind: AnyRoute}) {
			return fmt.Errorf("%.100q is not a valid name of a pod, workload or service", target.Name)
		}
	}
	if _, err := labels.Parse(q.Selector); err != nil {
		return fmt.Errorf("--selector: %w", err)
	}
	_, err := q.Pattern()
	return err
}

// Pattern compiles Grep. It returns nil if every line matches.
func (q *Query) Pattern() (*regexp.Regexp, error) {
	if q.Grep == "" {
		return nil, nil
	}
	if len(q.Grep) > MaxPattern {
		return nil, fmt.Errorf("--grep: the pattern has %d bytes, and the limit is %d", len(q.Grep), MaxPattern)
	}
	expression := q.Grep
	if q.Literal {
		expression = regexp.QuoteMeta(expression)
	}
	if err := saferegexp.Check(expression); err != nil {
		return nil, fmt.Errorf("--grep: %w", err)
	}
	if q.IgnoreCase {
		expression = "(?i)" + expression
	}
	return regexp.Compile(expression)
}
