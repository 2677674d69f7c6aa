package membership

import "shoal/internal/rules/protocol"

// Levels returns the protocol levels of the members that belong to the cluster, also of those that are down. It leaves guests out, because
// they have no tags: their Nodes have their levels.
func Levels(members []Member) protocol.Peers {
	peers := protocol.Peers{}
	for _, m := range members {
		// A replaced host can leave a member with the same name behind.
		namesake, seen := peers[m.Name]
		if m.Belongs() && !m.Guest && (!seen || m.Tags.Level < namesake) {
			peers[m.Name] = m.Tags.Level
		}
	}
	return peers
}
