package setup

import "time"

// reconnectPause is the pause before an attempt, counted from 1, to log in to a rebooting host.
//
// `ufw limit ssh` rejects the sixth connection within 30 s. It also counts the rejected ones, so quick attempts would keep the block up. The usual
// pause leaves one connection to the user, and the long one ends a block that other connections from this address have caused.
func reconnectPause(attempt int) time.Duration {
	if attempt%8 == 0 {
		return 35 * time.Second
	}
	return 8 * time.Second
}
