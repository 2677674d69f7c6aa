// Package backups tests a year of backups under virtual time, on a location that fails.
//
// The scheduler, the runner, the uploader, the retention, the check and the restore are the real ones, and so are the files. The nodes are
// stand-ins: a volume holds the time at which its pod wrote last, so restored data shows which point in time it is from.
//
//	go test ./sim/backups -run TestYear -for 10m -timeout 0  fresh seeds
//	go test ./sim/backups -run TestYear -seed 7 -v           one seed, with its events
//
// A seed fixes the events, the location's faults, all delays and the keys, and so a run repeats to the millisecond. It does not fix where the
// runtime preempts a goroutine: rarely, two that are ready at the same instant swap, and the run differs from there on.
package backups
