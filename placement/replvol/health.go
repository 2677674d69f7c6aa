package replvol

import (
	"fmt"
	"strings"
	"time"

	"shoal/internal/bytesize"
)

// State summarizes a volume's health in one word.
type State string

// The states, the worst first.
const (
	Unsure      State = "Unsure"      // its record may be outdated
	Unavailable State = "Unavailable" // no in-sync replica is reachable
	Damaged     State = "Damaged"     // blocks are lost, or a disk is full
	Filling     State = "Filling"     // being populated from a snapshot or another volume
	Degraded    State = "Degraded"    // it has fewer replicas in sync than it should
	Healthy     State = "Healthy"
	Deleting    State = "Deleting"
)

// Health is a volume's state, with details.
type Health struct {
	State  State
	InSync int // in-sync replicas on live hosts
	// Message says how many replicas are in sync, and what is wrong with the others.
	Message string
}

// Health evaluates a volume. alive reports whether a replica's host is up.
func (r *Record) Health(alive func(*Member) bool) Health {
	var good, troubles []string
	damaged := false
	for i := range r.Members {
		m := &r.Members[i]
		if m.Dropped {
			continue
		}
		if m.InSync && m.Usable() && alive(m) {
			good = append(good, m.Node)
		}
		if trouble := m.trouble(alive(m)); trouble != "" {
			troubles = append(troubles, "the replica on "+m.Node+" "+trouble)
		}
		damaged = damaged || m.InSync && (m.Full || m.Hung || m.Unlinked || m.Lost > 0)
	}
	h := Health{State: Healthy, InSync: len(good), Message: fmt.Sprintf("%d of %d replicas in sync", len(good), r.Want)}
	switch {
	case r.Deleted:
		return Health{State: Deleting, Message: "deleted; replicas remain on " + nodes(r.Members)}
	case r.Unsure:
		return Health{State: Unsure, Message: r.doubts()}
	case r.Source != "":
		return Health{State: Filling, Message: "being populated from " + r.Source}
	case len(good) == 0:
		h.State = Unavailable
	case len(good) < r.MinCopies:
		h.State, troubles = Unavailable, append(troubles, r.belowMinCopies(len(good)))
	case damaged:
		h.State = Damaged
	case len(good) < r.Want:
		h.State = Degraded
	}
	if len(good) > 0 {
		h.Message += ", on " + strings.Join(good, ", ")
	}
	if r.Lacking > 0 && len(good) > 0 && r.NeedsRepair(alive) { // Lacking outlasts a resync while another replica is down
		troubles = append(troubles, bytesize.Format(int64(r.Lacking)<<20)+" are still to be sent")
	}
	if r.Short != "" && len(good) > 0 {
		troubles = append(troubles, r.Short)
	}
	h.Message = strings.Join(append([]string{h.Message}, troubles...), "; ")
	return h
}

const lacksWrites = "lacks what was written since "

// OnlyLags reports whether a [Health.Message] is about a replica that is out of sync, while the nodes of all replicas are reachable.
func OnlyLags(message string) bool {
	return strings.Contains(message, lacksWrites) && !strings.Contains(message, "its node is unreachable")
}

func (m *Member) trouble(alive bool) string {
	lacks := lacksWrites + m.Behind.UTC().Format(time.DateTime+" UTC")
	switch {
	case m.Failed != "":
		return "has failed: " + m.Failed
	case !alive && m.InSync:
		return "is in sync, but its node is unreachable"
	case !alive && m.Behind.IsZero():
		return "is incomplete, and its node is unreachable"
	case !alive:
		return lacks + ", and its node is unreachable"
	case m.Unlinked:
		return "was deleted from its disk, and is lost when peer-volumes restarts: back the volume up now"
	case m.Hung:
		return "is on a disk that does not respond"
	case m.Full:
		return "waits for free space on its node's disk"
	case !m.InSync && m.Behind.IsZero():
		return "is being rebuilt"
	case !m.InSync:
		return lacks
	case m.Lost > 0:
		return "has damaged blocks that no other replica has intact"
	default:
		return ""
	}
}

func (r *Record) doubts() string {
	if silent := r.Silent(); len(silent) > 0 {
		return "its record was restored and may be outdated; waiting for " + strings.Join(silent, ", ")
	}
	return "its record was restored, and no node has a replica"
}

func nodes(members []Member) string {
	names := make([]string, len(members))
	for i, m := range members {
		names[i] = m.Node
	}
	return strings.Join(names, ", ")
}
