package sysmon

import "time"

// Together is the pause until the next of the moments that lie so far apart, which are the same for all periodic work, in this process and in others.
// What is idle wakes once for all of it, and a peer that answers idle ones wakes once for them.
func Together(every time.Duration) time.Duration {
	return every - time.Duration(time.Now().UnixNano())%every
}
