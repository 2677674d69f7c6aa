// Package scheduled has the switch with which the labs of tests stop scheduled work. That is background work which only the clock starts, and
// whose effects a test could take for those of its own steps:
//
//   - the routine collection of unused images
//   - backups by the schedule, except the first one in a location
//   - scrubs of volumes and of the registry's blobs
//   - the registry's hourly collection
//   - a guest's return to its first choice of feeder
//
// The same work still runs when a command or a full disk asks for it.
package scheduled

import "os"

// Variable is the environment variable with the [Mode]. It is no flag, because a lab also starts released peers, which refuse unknown flags.
const Variable = "SHOAL_SCHEDULED_WORK"

// Mode says whether scheduled work runs. The zero value means that it does.
type Mode string

// The modes.
const (
	On  Mode = "on"
	Off Mode = "off"
)

// Enabled reports whether this process does scheduled work.
func Enabled() bool { return Mode(os.Getenv(Variable)) != Off }
