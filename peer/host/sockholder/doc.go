// Package sockholder keeps a peer's services available while its process is down: the peer port, cluster DNS, and the userspace tunnel.
//
// The holder is part of peer-containerd, which outlives the peer and is rarely replaced. While the peer runs, the holder only keeps duplicates of
// the peer's sockets and runs the userspace tunnel. A socket exists as long as any process has it open, so no connection is lost when either process
// exits, and both can be killed in turn.
//
//	StandIn   the holder, in peer-containerd
//	Client    the peer's connection to the holder
//
// # While the peer is down
//
// The holder notices the peer's exit when their connection closes. It then
//
//   - reports to other peers that the host is alive (package vouch), until a new peer process renews its lease;
//   - serves DNS from the records that the peer saved (mesh/dns);
//   - accepts connections to the peer port, and keeps those of API clients, unread, for the next peer process. Connections from other peers are
//     refused, because those can fail over faster than they could wait. After StandIn.Limit the port is closed.
//
// # Protocol
//
// Messages are JSON packets on a Unix socket, with descriptors attached. Unknown fields are ignored, so either side may be older. There is no holder
// while peer-containerd starts, or with the system's containerd; the peer then works without one.
package sockholder
