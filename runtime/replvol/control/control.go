// Package control is the API between a peer and its volume server, peer-volumes: JSON messages over a Unix socket, some with file descriptors.
// Fields are only added, so that different versions work together.
package control

import (
	"slices"
	"time"

	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

// Order is a command from the peer to the volume server. It sets one of the fields after Volume; Group only accompanies Export.
type Order struct {
	Volume string `json:"volume,omitempty"`

	Want       *Want       `json:"want,omitempty"`
	Answer     *Answer     `json:"answer,omitempty"`
	Connection *Connection `json:"line,omitempty"`
	// Attach is sent with a mounted /dev/fuse descriptor. The attachment lasts as long as that FUSE file system.
	Attach *Attach `json:"attach,omitempty"`
	// Detach forcibly removes the attachment with this device name, even if the device is still in use.
	Detach string `json:"detach,omitempty"`
	// Enter registers a pod that starts to use the volume. Leave unregisters a pod, identified by its Target.
	Enter *Pod   `json:"enter,omitempty"`
	Leave string `json:"leave,omitempty"`

	// Export is sent with a socket, to which the server writes the volume's changes. On failure the server closes the socket before
	// the end of the stream.
	Export *disk.Since `json:"export,omitempty"`
	// Group makes the export capture the same point in time as the exports of other volumes.
	Group *ExportGroup `json:"group,omitempty"`

	// Become is the path of a binary that replaces the running volume server.
	Become string `json:"become,omitempty"`
	// End makes the volume server exit, unless it has an attachment.
	End bool `json:"end,omitempty"`
	// QueryIO requests a [Report.IO] for each attached volume, followed by [Report.IOReported] with this number.
	QueryIO uint64 `json:"queryIO,omitempty"`
}

// ExportGroup identifies exports that capture one point in time. The export orders of all its volumes carry the same value.
type ExportGroup struct {
	ID      string `json:"id"`
	Members int    `json:"members"`
}

// Want is the complete desired state of this node's replica.
type Want struct {
	Copy   protocol.CopyID `json:"copy"`
	Size   int64           `json:"size"`
	Record protocol.Record `json:"record"`
	// Blank means that the volume was never written, so an empty replica may be created even though the record lists it as in sync.
	Blank bool `json:"blank,omitempty"`
	// Source names a volume on this node from which the replica is cloned.
	Source string `json:"source,omitempty"`
	// Used allows pods on this node to attach the volume. Repair makes the replica the primary without any pod, to resync the other
	// replicas.
	Used   bool `json:"used,omitempty"`
	Repair bool `json:"repair,omitempty"`
	// Heir, if set, is the replica that takes over from a lost node. This replica then follows no other, so the lost node's lease expires.
	Heir protocol.CopyID `json:"heir,omitempty"`
	// Scrub requests a scrub that starts after this Unix time, in seconds.
	Scrub int64 `json:"scrub,omitempty"`
	// Closed keeps the replica closed and clears its failure. Delete removes the replica from the disk.
	Closed bool `json:"closed,omitempty"`
	Delete bool `json:"delete,omitempty"`
}

// Ask is a replica's request to raft: a compare-and-swap of the volume's record, or a read if Swap is nil. Run differs each time
// the replica is opened.
type Ask struct {
	Copy protocol.CopyID  `json:"copy"`
	Run  uint64           `json:"run"`
	ID   uint64           `json:"id"`
	Swap *protocol.Record `json:"swap,omitempty"`
}

// Answer is the response to an Ask: the record as it was after the request. It is sent only to the server process that made the request.
type Answer struct {
	Run    uint64          `json:"run"`
	ID     uint64          `json:"id"`
	Record protocol.Record `json:"record"`
}

// Connection is sent with a socket that is connected to another replica's node. Dialed without a socket means that the dial failed.
type Connection struct {
	Copy   protocol.CopyID `json:"copy"`
	Dialed bool            `json:"dialed,omitempty"`
	Secret []byte          `json:"secret,omitempty"`
}

// Attach describes a new attachment.
type Attach struct {
	// Device is the attachment's name, which must never be reused.
	Device string `json:"device"`
	// Revision is the revision of the record that assigned the volume to this node. Older records do not revoke the attachment.
	Revision int64 `json:"revision"`
	// Key encrypts the blocks with AES-256 in XTS mode. Without a key they are stored unencrypted.
	Key []byte `json:"key,omitempty"`
}

// Pod identifies a pod that uses a volume.
type Pod struct {
	UID       string `json:"uid"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Target    string `json:"target"`
}

// Report is a message from the volume server to the peer. It sets one of the fields after Volume.
type Report struct {
	Volume string `json:"volume,omitempty"`

	Status *Status `json:"status,omitempty"`
	Ask    *Ask    `json:"ask,omitempty"`
	// Dial requests a [Connection] to this replica.
	Dial protocol.CopyID `json:"dial,omitempty"`

	// IO and IOReported are the responses to [Order.QueryIO].
	IO         *IOStats `json:"io,omitempty"`
	IOReported uint64   `json:"ioReported,omitempty"`

	// Hello is sent to a peer that has just connected, after the status of every replica.
	Hello *Hello `json:"hello,omitempty"`
}

// Hello describes the volume server process.
type Hello struct {
	Program string `json:"program"`
	PID     int    `json:"pid"`
	// For 0.7: after a rollback, its peer sends [Order.QueryIO] only to a server that sets CountsIO.
	CountsIO bool `json:"countsIO,omitempty"`
}

// IOStats count the successful requests to a volume's device since the server opened the replica.
type IOStats struct {
	Reads    IOCount `json:"reads"`
	Writes   IOCount `json:"writes"`
	Discards IOCount `json:"discards"`
	// Flushes took FlushSeconds in total. FlushBuckets is their cumulative histogram.
	Flushes      uint64   `json:"flushes"`
	FlushSeconds float64  `json:"flushSeconds"`
	FlushBuckets []Bucket `json:"flushBuckets"`
}

// IOCount counts one kind of request.
type IOCount struct {
	Operations uint64 `json:"operations"`
	Bytes      uint64 `json:"bytes"`
}

// Bucket counts the requests that took at most UpTo seconds.
type Bucket struct {
	UpTo  float64 `json:"upTo"`
	Count uint64  `json:"count"`
}

// Status is the observed state of a replica. The server sends it on every change.
type Status struct {
	Copy protocol.CopyID `json:"copy"`
	Open bool            `json:"open,omitempty"`
	Gone bool            `json:"gone,omitempty"`
	Size int64           `json:"size,omitempty"`
	// Marked is the point in time of the source volume from which the replica was cloned.
	Marked time.Time `json:"marked,omitzero"`

	// Device is the attachment's name, and Running is set while the attachment is not frozen. Handing means that the attachment is
	// gone, but the hand-over of the volume has not finished.
	Device  string `json:"device,omitempty"`
	Running bool   `json:"running,omitempty"`
	Handing bool   `json:"handing,omitempty"`
	Pods    []Pod  `json:"pods,omitempty"`
	// Killed lists the pods of the last attachment, if that attachment lost the volume.
	Killed []Pod `json:"killed,omitempty"`

	// Lacking is how many MiB are still to be sent to replicas that are not in sync.
	Lacking int `json:"lacking,omitempty"`
	// Failed is the reason why the replica is unusable.
	Failed string `json:"failed,omitempty"`
	// Full means that writes are waiting for free space on the node's disk.
	Full bool `json:"full,omitempty"`
	// Stalled is why another replica should take over: one of the constants below. A closed replica reports it until it can be used again.
	Stalled string `json:"stalled,omitempty"`
	// Mended, Lost and Scrubbed mirror the fields of disk.Saved.
	Mended   int   `json:"mended,omitempty"`
	Lost     int   `json:"lost,omitempty"`
	Scrubbed int64 `json:"scrubbed,omitempty"`
}

// The values of [Status.Stalled]. They are stored in volume records as the reason of a failure, so they must not change.
const (
	DiskFull = "the disk is full"
	DiskHung = "the disk does not respond"
	// FilesDeleted does not block the replica, which serves until it is closed.
	FilesDeleted = "its files were deleted"
)

// Equal reports whether all fields of s and o are equal.
func (s *Status) Equal(o *Status) bool {
	return s.Copy == o.Copy && s.Open == o.Open && s.Gone == o.Gone && s.Size == o.Size && s.Marked.Equal(o.Marked) && s.Device == o.Device &&
		s.Running == o.Running && s.Handing == o.Handing && slices.Equal(s.Pods, o.Pods) && slices.Equal(s.Killed, o.Killed) &&
		s.Lacking == o.Lacking && s.Failed == o.Failed && s.Full == o.Full && s.Mended == o.Mended && s.Lost == o.Lost &&
		s.Scrubbed == o.Scrubbed && s.Stalled == o.Stalled
}
