package scheduler

import "shoal/peer/wire/backupplan"

// isAdoptableUnmarked decides about a location that 0.4 or earlier has set, and that has therefore never had a marker. It may be empty only
// before its first backup.
//
// No migration can write the marker instead: the share may not be mounted at that time.
func isAdoptableUnmarked(to string, state backupplan.State, own []backupplan.File) bool {
	return len(own) > 0 || state.Last.To != to
}
