// Package backupfile is the file format of cluster backups: the whole cluster at one revision, as a stream that needs no more memory than its
// largest object.
//
// A file is a magic string followed by frames. A frame is its kind (1 byte), the length of its body (4 bytes, big endian), the body, and the CRC-32C
// of all three (4 bytes). In order, the frames are the header (JSON), the cluster's secrets (JSON), each shard's number and keys, and the trailer
// (JSON) with counts and the SHA-256 of everything before it. A file without a trailer is truncated; bytes after the trailer are corruption.
//
// With a passphrase or a public key, the whole stream is encrypted with age (https://age-encryption.org/v1).
package backupfile

import (
	"encoding/json"
	"errors"
	"hash/crc32"
	"time"

	"shoal/consensus/store"
)

const (
	magic = "SHOALBAK"
	// Format is the newest format that this version reads. It differs from FirstFormat in that the cluster's keys have been rotated.
	Format = 2
	// FirstFormat is the format of a cluster that still has its original keys.
	FirstFormat = 1
	// frameBytes is the size at which a frame of keys is full. A single key can exceed it.
	frameBytes = 1 << 20
	// maxFrame is the largest frame length that a reader accepts.
	maxFrame = store.MaxValue + store.MaxKey + frameBytes
)

// The kinds of frames.
const (
	kindHead    = 'H'
	kindSecrets = 'S'
	kindShard   = 'N'
	kindKeys    = 'K'
	kindEnd     = 'E'
)

var (
	// ErrDamaged reports a file that is corrupt, truncated or not a backup.
	ErrDamaged = errors.New("the backup is damaged")
	// ErrNewer reports a file that a newer version wrote.
	ErrNewer = errors.New("the backup was written by a newer version")
	// ErrPassphrase reports a missing or wrong passphrase.
	ErrPassphrase = errors.New("the backup is encrypted")
	// ErrKey reports a missing or wrong secret key.
	ErrKey = errors.New("the backup is encrypted for a key")
)

// Head is the header of a backup.
type Head struct {
	Format  int    `json:"format"`  // a writer treats 0 as FirstFormat
	Cluster string `json:"cluster"` // cluster ID
	Version string `json:"version"` // of the binary that wrote the file
	// At is the revision at which every shard is saved, and Time is its point in time.
	At   store.Revision `json:"at"`
	Time time.Time      `json:"time"`
	// Shards are the shards in the file, in their order.
	Shards []uint64 `json:"shards"`
	// WithData says that the writer's scheduled backups include local volumes and images.
	WithData bool `json:"withData,omitempty"`
}

// Totals is the trailer of a backup.
type Totals struct {
	Shards int    `json:"shards"`
	Keys   int64  `json:"keys"`
	Sum    []byte `json:"sha256"`
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

func mustJSON(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic("a backup's own records always encode: " + err.Error())
	}
	return b
}
