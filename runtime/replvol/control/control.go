// Package control is the API between a peer and its volume server, peer-volumes: JSON messages over a Unix socket, some with file descriptors.
// Fields are only added, so that different versions work together.
package control

import (
	"slices"
	"time"

	"shoal/runtime/replvol/disk"
	"shoal/runtime/replvol/protocol"
)

// Order is what a peer says about a volume: one of the fields below its name.
type Order struct {
	Volume string `json:"volume,omitempty"`

	Want       *Want       `json:"want,omitempty"`
	Answer     *Answer     `json:"answer,omitempty"`
	Connection *Connection `json:"line,omitempty"`
	// Attach comes with a mounted descriptor of /dev/fuse. The attachment lasts as long as that file system.
	Attach *Attach `json:"attach,omitempty"`
	// Detach ends the attachment with this device although somebody holds on to it.
	Detach string `json:"detach,omitempty"`
	// Enter names a pod that uses the volume from now on; Leave one that has, by its Target.
	Enter *Pod   `json:"enter,omitempty"`
	Leave string `json:"leave,omitempty"`

	// Export comes with a socket, to which the changes of the volume are written. If that fails it is closed before their end.
	Export *disk.Since `json:"export,omitempty"`
	// Group makes the export show the same instant as those of other volumes.
	Group *ExportGroup `json:"group,omitempty"`

	// Become is the path of a program that takes the place of this one.
	Become string `json:"become,omitempty"`
	// End ends the program, unless it has an attachment.
	End bool `json:"end,omitempty"`
	// QueryIO asks for a [Report.IO] of each attached volume, and then for [Report.IOReported] with this number. See [Hello.CountsIO].
	QueryIO uint64 `json:"queryIO,omitempty"`
}

// ExportGroup is the same in the export orders of all volumes that are marked together.
type ExportGroup struct {
	ID      string `json:"id"`
	Members int    `json:"members"`
}

// Want is all that this host's replica is to be.
type Want struct {
	Copy   protocol.CopyID `json:"copy"`
	Size   int64           `json:"size"`
	Record protocol.Record `json:"record"`
	// Blank says that nothing was ever written to the volume: a replica may be made although it is in sync.
	Blank bool `json:"blank,omitempty"`
	// Source is a volume on this host whose content the replica begins with.
	Source string `json:"source,omitempty"`
	// Used says that pods here may have the volume. Repair has the replica take it without them, to bring the others up to date.
	Used   bool `json:"used,omitempty"`
	Repair bool `json:"repair,omitempty"`
	// Heir, if there is one, takes the volume from a host that is lost. No other replica is followed, so that host's lease ends.
	Heir protocol.CopyID `json:"heir,omitempty"`
	// Scrub asks for one that begins after this time, in seconds since 1970.
	Scrub int64 `json:"scrub,omitempty"`
	// Closed leaves the replica alone, and forgets that it has failed. Delete removes it.
	Closed bool `json:"closed,omitempty"`
	Delete bool `json:"delete,omitempty"`
}

// Ask is a request of a replica for raft. Run tells its openings apart.
type Ask struct {
	Copy protocol.CopyID  `json:"copy"`
	Run  uint64           `json:"run"`
	ID   uint64           `json:"id"`
	Swap *protocol.Record `json:"swap,omitempty"`
}

// Answer is the record as it was after an Ask. It goes only to the program that asked.
type Answer struct {
	Run    uint64          `json:"run"`
	ID     uint64          `json:"id"`
	Record protocol.Record `json:"record"`
}

// Connection comes with a connection to another replica's host. One that was dialed comes without if there is none.
type Connection struct {
	Copy   protocol.CopyID `json:"copy"`
	Dialed bool            `json:"dialed,omitempty"`
	Secret []byte          `json:"secret,omitempty"`
}

// Attach begins an attachment.
type Attach struct {
	// Device is a name that no other attachment has had.
	Device string `json:"device"`
	// Revision is that of the record which gave the volume to this host. Older ones do not take it away.
	Revision int64 `json:"revision"`
	// Key encrypts the blocks, with AES-256 in XTS mode; none leaves them as they are.
	Key []byte `json:"key,omitempty"`
}

// Pod is one that has a volume.
type Pod struct {
	UID       string `json:"uid"`
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	Target    string `json:"target"`
}

// Report is what the program says: one of the fields below the volume's name.
type Report struct {
	Volume string `json:"volume,omitempty"`

	Status *Status `json:"status,omitempty"`
	Ask    *Ask    `json:"ask,omitempty"`
	// Dial asks for a Connection.
	Dial protocol.CopyID `json:"dial,omitempty"`

	// IO and IOReported answer [Order.QueryIO].
	IO         *IOStats `json:"io,omitempty"`
	IOReported uint64   `json:"ioReported,omitempty"`

	// Hello follows the status of every replica that the program has, when a peer connects.
	Hello *Hello `json:"hello,omitempty"`
}

// Hello describes the program.
type Hello struct {
	Program string `json:"program"`
	PID     int    `json:"pid"`
	// CountsIO says that it answers [Order.QueryIO]. Version 0.4 does not.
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

// Status is that of a replica. It is sent when it changes.
type Status struct {
	Copy protocol.CopyID `json:"copy"`
	Open bool            `json:"open,omitempty"`
	Gone bool            `json:"gone,omitempty"`
	Size int64           `json:"size,omitempty"`
	// Marked is the moment of its source that the replica was filled with.
	Marked time.Time `json:"marked,omitzero"`

	// Device is that of the attachment, which may run if it is Running. Handing says that one has gone, and its volume is not handed over yet.
	Device  string `json:"device,omitempty"`
	Running bool   `json:"running,omitempty"`
	Handing bool   `json:"handing,omitempty"`
	Pods    []Pod  `json:"pods,omitempty"`
	// Killed are the pods of the last attachment, if the volume was taken from them.
	Killed []Pod `json:"killed,omitempty"`

	// Lacking is how many MiB are still to be sent to replicas that are not in sync.
	Lacking int `json:"lacking,omitempty"`
	// Failed says why the replica cannot be used.
	Failed string `json:"failed,omitempty"`
	// Full says that writes wait for room on the host's disk.
	Full bool `json:"full,omitempty"`
	// Stalled is why another replica should take over: one of the constants below. A closed replica reports it until it can be used again.
	Stalled string `json:"stalled,omitempty"`
	// These are those of disk.Saved.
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

// Equal reports whether two say the same.
func (s *Status) Equal(o *Status) bool {
	return s.Copy == o.Copy && s.Open == o.Open && s.Gone == o.Gone && s.Size == o.Size && s.Marked.Equal(o.Marked) && s.Device == o.Device &&
		s.Running == o.Running && s.Handing == o.Handing && slices.Equal(s.Pods, o.Pods) && slices.Equal(s.Killed, o.Killed) &&
		s.Lacking == o.Lacking && s.Failed == o.Failed && s.Full == o.Full && s.Mended == o.Mended && s.Lost == o.Lost &&
		s.Scrubbed == o.Scrubbed && s.Stalled == o.Stalled
}
