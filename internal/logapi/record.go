package logapi

import (
	"strconv"
	"time"
	"unicode/utf8"
)

// Heartbeat is the longest pause between two records. A reader gives up after Silence.
const (
	Heartbeat = 2 * time.Second
	Silence   = 15 * time.Second
)

// Record is one line of a response. At most one field is set.
type Record struct {
	Line       *Line       `json:"line,omitempty"`
	Exit       *Exit       `json:"exit,omitempty"`
	Gap        *Gap        `json:"gap,omitempty"`
	Trailer    *Trailer    `json:"trailer,omitempty"`
	Checkpoint *Checkpoint `json:"checkpoint,omitempty"`
	Following  *Following  `json:"following,omitempty"`
	End        *End        `json:"end,omitempty"`
	Summary    *Summary    `json:"summary,omitempty"`
}

// Source is one run of a container.
type Source struct {
	// Node is set by the receiving peer.
	Node      string `json:"node,omitempty"`
	Namespace string `json:"namespace"`
	Pod       string `json:"pod"`
	// UID tells apart pods of one name, as those of a StatefulSet.
	UID       string `json:"uid"`
	Container string `json:"container"`
	// Attempt is the container's restart count.
	Attempt int `json:"attempt"`
	// Workload is the pod's Compose service, or else the name of its topmost owner, or else its own name.
	Workload string `json:"workload"`
}

// Key identifies the source in Checkpoint.Positions: UID/CONTAINER/ATTEMPT.
func (s Source) Key() string { return s.UID + "/" + s.Container + "/" + strconv.Itoa(s.Attempt) }

// Line is one line of a container's output.
type Line struct {
	// Time is when the line ended, by the node's clock.
	Time time.Time `json:"time"`
	Source
	// Stream is stdout or stderr.
	Stream string `json:"stream"`
	// Text has no newline. It is untrusted, and may contain control characters.
	Text string `json:"text"`
	// Raw has the bytes if they are not UTF-8. Text has replacement characters then.
	Raw []byte `json:"raw,omitempty"`
	// Truncated means that the line was longer than MaxLine.
	Truncated bool `json:"truncated,omitempty"`
	// Position is set after Following. It is opaque.
	Position string `json:"position,omitempty"`
}

// SetText sets Text, and Raw if it is needed.
func (l *Line) SetText(text []byte) {
	l.Text = string(text)
	if !utf8.Valid(text) {
		l.Raw = []byte(l.Text)
	}
}

// Exit is the end of a container. It follows the container's last line.
type Exit struct {
	Time time.Time `json:"time"`
	Source
	Code int32 `json:"code"`
	// Reason is as in a container's status: Completed, Error, OOMKilled.
	Reason string `json:"reason,omitempty"`
	// Position is as in Line.
	Position string `json:"position,omitempty"`
}

// Gap says that lines of a container may be missing between two times. From is zero at the beginning of a log.
type Gap struct {
	Source
	From   time.Time `json:"from,omitzero"`
	To     time.Time `json:"to,omitzero"`
	Reason string    `json:"reason"`
}

// State says how much of a node's logs a response has.
type State string

// The states. Only Complete means that nothing is missing, apart from reported gaps.
const (
	Complete    State = "complete"
	Cut         State = "cut"
	Unreachable State = "unreachable"
)

// Trailer ends a node's part of a response. After Following it reports that a node was lost, or with Complete that it is back.
type Trailer struct {
	Node   string `json:"node"`
	State  State  `json:"state"`
	Reason string `json:"reason,omitempty"`
	// Begins is the time since which the node has all logs of the queried namespaces. Older lines were deleted, or predate the archive.
	Begins time.Time `json:"begins,omitzero"`
}

// End is the last record.
type End struct {
	// More means that Query.Tail left out older lines that may match.
	More bool `json:"more,omitempty"`
	// Error is set if the peer ended a followed query for good, for example because the user lost the permission.
	Error string `json:"error,omitempty"`
}

// Following separates the stored lines from the new ones.
type Following struct {
	// Since is when following began, by the peer's clock.
	Since time.Time `json:"since"`
	// More is as in End.
	More bool `json:"more,omitempty"`
}

// Summary begins a node's stream twice: at once with Matched and Names, and before the first line with the rest. Clients never see it.
type Summary struct {
	// Matched has the indexes of the targets for which the node has pods. Names are those of its workloads, if some target has none.
	Matched []int    `json:"matched,omitempty"`
	Names   []string `json:"names,omitempty"`
	// Counts has the numbers of lines that follow for a query with Tail, by TailGroup.
	Counts map[string]int `json:"counts,omitempty"`
	More   bool           `json:"more,omitempty"`
	// Failed is the time of the exit that Query.LastFailure selects on this node.
	Failed time.Time `json:"failed,omitzero"`
}

// TailGroup names the lines that share one Tail.
func (q *Query) TailGroup(source Source) string {
	if q.TailEach {
		return source.Namespace + "/" + source.Workload
	}
	return ""
}

// Checkpoint says how far a node's logs were sent. It replaces the node's previous checkpoint.
type Checkpoint struct {
	Node string    `json:"node"`
	Time time.Time `json:"time"`
	// Positions are by Source.Key. A container that is not listed has been sent whole, unless it started after Time.
	Positions map[string]string `json:"positions"`
}

// Cursor is where a followed query resumes. It is usable once Since is set.
type Cursor struct {
	Since time.Time              `json:"since"`
	Nodes map[string]*Checkpoint `json:"nodes,omitempty"`
}

// Advance must be called for every record of a followed query.
func (c *Cursor) Advance(r *Record) {
	switch {
	case r.Following != nil:
		c.Since = r.Following.Since
	case r.Checkpoint != nil:
		if c.Nodes == nil {
			c.Nodes = map[string]*Checkpoint{}
		}
		c.Nodes[r.Checkpoint.Node] = r.Checkpoint
	case r.Line != nil:
		c.move(r.Line.Source, r.Line.Position)
	case r.Exit != nil:
		c.move(r.Exit.Source, r.Exit.Position)
	}
}

func (c *Cursor) move(source Source, position string) {
	node := c.Nodes[source.Node]
	if node == nil || position == "" {
		return
	}
	if node.Positions == nil {
		node.Positions = map[string]string{}
	}
	node.Positions[source.Key()] = position
}
