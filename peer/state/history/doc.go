// Package history stores the history of API objects on disk, and reads the state at a point in time or the changes between two.
//
// The store itself keeps only a few minutes. An [Archive] copies each local replica's changes into segments: a shard's state at one revision,
// followed by its changes. So every voter has the history of its shards, and a point-in-time read opens one file. A [Reader] tries the store first,
// then this peer's archive, then other peers' archives.
//
// Above its size limit, the archive thins old segments: they lose the objects of the namespace that has written most, and stay exact for the others.
//
// The history is expendable: nothing is synced, a corrupt segment is reported and skipped, and the archive is deleted first when disk space is low.
// Leases are omitted, and only the existence of a Secret is recorded.
package history
