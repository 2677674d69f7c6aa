package protocol

import (
	"fmt"
	"strconv"
)

// ParseLevel reads a level that a client or a peer has stated in decimal. It returns 0 for any other text.
func ParseLevel(text string) Level {
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return Level(number)
}

// Decimal is the form that ParseLevel reads.
func (l Level) Decimal() string { return strconv.Itoa(int(l)) }

// RefuseApart returns an error if a client and a peer are more than one release apart. The error says which side to upgrade, to what, and how.
// The level 0 stands for a release before [Oldest].
func RefuseApart(client, peer Level) error {
	switch distance := int(client) - int(peer); {
	case distance < -1:
		return fmt.Errorf("this client is %s, and the peer runs %s, which needs a client of %s or later. Upgrade the client to %[2]s: "+
			"replace its binary, and check it with `peer version` (see `peer help setup install-the-client`). Nothing was changed",
			client, peer, peer-1)
	case distance > 1:
		next := peer + 1 // an upgrade skips no release
		if peer == 0 {
			next = Oldest
		}
		return fmt.Errorf("the peer runs %s, and this client is %s, which needs a peer of %s or later. Upgrade the cluster to %s first: "+
			"run `peer upgrade` with the binary of %[4]s. Nothing was changed", peer, client, client-1, next)
	}
	return nil
}
