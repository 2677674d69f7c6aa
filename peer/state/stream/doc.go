// Package stream carries the cluster's state from a full peer, the feeder, to a guest.
//
// A [Server] follows each topic in the store once, projects each change once, and sends a guest only the changes that the guest can see. A [Client]
// holds that state and implements feed.Source, so the node agent and the data plane run on a guest as they do on a full peer.
//
// A feeder keeps nothing about a guest between connections. A guest subscribes with digests of what it holds, and receives the buckets that differ.
// So a stream resumes on any feeder. A feeder queues keys, not values, so a slow guest receives the current state.
//
// A topic is consistent in itself: a guest only ever holds a state that the topic had, and never an older one than before. There is no order
// between topics, as between feeds.
package stream
