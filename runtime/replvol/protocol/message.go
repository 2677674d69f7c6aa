package protocol

import (
	"errors"
	"fmt"
	"time"
)

// Kind is the type of a message. It determines which fields are valid.
type Kind uint8

// Requests from a candidate or primary. MsgPrepare starts a session, and the others are frames of that session.
const (
	MsgPrepare Kind = iota + 1 // promise Epoch, and report where you may differ from a replica that has Version
	MsgFetch                   // send Extent, unless it has the digest in Data
	MsgExtent                  // Data is all of Extent at Version, which may be Dirty
	MsgWrite                   // the attachment's write of Data at Offset in Extent, which results in Version
	MsgFlush                   // sync, set Has to Version, and save the state if Firm is set
	MsgClean                   // all in-sync replicas have Version, so extents up to it are clean
	MsgPing                    // grant a lease; see IsUrgent
	MsgRelease                 // the attachment is gone, and its lease is void
)

// Responses from a replica.
const (
	MsgPromise Kind = iota + MsgRelease + 1 // it has Version, and may differ in Extents; Data is its Checkpoint or position, if any
	MsgFetched                              // as MsgExtent
	MsgStored                               // an extent is written
	MsgFlushed                              // Version is durable
	MsgPong                                 // the lease is granted; Version.Written counts the frames received, unless the disk is busy
	MsgOutbid                               // it has promised Version.Epoch, which is higher
	MsgReset                                // no session: a frame is missing, or a lease forbids the promise
)

// Kinds for digests and checkpoints.
const (
	MsgMatched    Kind = iota + MsgReset + 1 // response: Extent has the digest. For a fetch it is MsgFetched without the data
	MsgDiffers                               // response: Extent does not have the digest of a MsgCompare
	MsgCompare                               // as MsgExtent, with the digest in place of the data
	MsgCheckpoint                            // all extents below Extent are equal at Version: make that durable

	lastKind = MsgCheckpoint
)

// IsResponse reports whether a replica sends this kind to a candidate or primary.
func (k Kind) IsResponse() bool { return k >= MsgPromise && k <= MsgDiffers }

// Message is sent from one replica to another. It may be lost, delayed or reordered, but must not be duplicated. Its slices are immutable.
type Message struct {
	Kind Kind
	// Dirty, in MsgPromise, says that the sender has lost its lazy saves, and has only dirty extents beyond the Version of MsgPrepare.
	Dirty    bool
	Firm     bool
	From, To CopyID
	Extent   Extent
	Offset   uint32
	Epoch    Epoch  // of the candidate or primary, also in responses
	Session  uint64 // grows within an epoch
	Seq      uint64 // counts the messages of a session in each direction; a gap ends the session
	Version  Version
	Asked    time.Duration // when a ping or flush was sent, by the sender's clock; the response echoes it
	Extents  []Extent
	Data     []byte
}

// IsUrgent reports whether the message is exempt from its session's ordering. A connection should send it ahead of queued data.
func (m *Message) IsUrgent() bool { return m.Kind == MsgPing }

// ErrMalformed is returned for a message or write that no correct sender produces. The Volume's state is unchanged.
var ErrMalformed = errors.New("malformed")

// Step processes a message from another replica.
func (v *Volume) Step(now time.Duration, m *Message) error {
	if err := v.validate(m); err != nil {
		return err
	}
	v.now = now
	switch {
	case m.Kind.IsResponse():
		v.stepAnswer(m)
	case m.Epoch < v.state.Promised: // rule 5
		v.refuse(m, MsgOutbid)
	case m.Kind == MsgPrepare:
		v.stepPrepare(m)
	default:
		v.stepFrame(m)
	}
	return nil
}

func (v *Volume) validate(m *Message) error {
	switch {
	case m.Kind < MsgPrepare || m.Kind > lastKind:
		return fmt.Errorf("%w: message of kind %d", ErrMalformed, m.Kind)
	case m.To != v.id || m.From == v.id || m.From == 0:
		return fmt.Errorf("%w: message from replica %d to %d at replica %d", ErrMalformed, m.From, m.To, v.id)
	case !m.Kind.IsResponse() && m.Epoch.Owner() != m.From:
		return fmt.Errorf("%w: replica %d uses an epoch of replica %d", ErrMalformed, m.From, m.Epoch.Owner())
	case !v.hasValidLength(m):
		return fmt.Errorf("%w: message of kind %d with %d bytes", ErrMalformed, m.Kind, len(m.Data))
	}
	for _, x := range m.Extents {
		if err := v.within(x, 0, nil); err != nil {
			return err
		}
	}
	if m.Kind != MsgWrite {
		return v.within(m.Extent, 0, nil)
	}
	return v.within(m.Extent, m.Offset, m.Data)
}

func (v *Volume) hasValidLength(m *Message) bool {
	switch n := len(m.Data); m.Kind {
	case MsgWrite:
		return true
	case MsgExtent, MsgFetched:
		return n == v.config.ExtentSize || n == v.config.ExtentSize+TrailerSize
	case MsgCompare:
		return n == DigestSize
	case MsgFetch:
		return n == 0 || n == DigestSize
	case MsgPromise:
		return n == 0 || n == checkpointSize
	default:
		return n == 0
	}
}

func (v *Volume) within(x Extent, offset uint32, data []byte) error {
	if uint64(x) >= uint64(len(v.versions)) || int64(offset)+int64(len(data)) > int64(v.config.ExtentSize) {
		return fmt.Errorf("%w: %d bytes at %d in extent %d of %d", ErrMalformed, len(data), offset, x, len(v.versions))
	}
	return nil
}

// post appends a message to the next Ready. The pointer is valid only until the next call.
func (v *Volume) post(kind Kind, to CopyID, epoch Epoch, session, seq uint64) *Message {
	v.out.Messages = append(v.out.Messages, Message{})
	m := &v.out.Messages[len(v.out.Messages)-1]
	m.Kind, m.From, m.To, m.Epoch, m.Session, m.Seq = kind, v.id, to, epoch, session, seq
	return m
}
