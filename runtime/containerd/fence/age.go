//go:build linux

package fence

import (
	"strconv"
	"time"

	"shoal/internal/boottime"
)

// LeaseAge is the time since the last renewal, as the watchdog sees it. It is negative while an extension lasts. known is false if there is no
// heartbeat, or it cannot be read.
func (d Dir) LeaseAge() (age time.Duration, known bool) {
	text, found, err := d.read()
	if err != nil || !found {
		return 0, false
	}
	renewed, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return 0, false
	}
	now, err := boottime.Now()
	age = now - time.Duration(renewed)
	return age, err == nil && age >= -aheadMax
}
